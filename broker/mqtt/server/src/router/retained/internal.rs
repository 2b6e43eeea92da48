//! The tables in the retained log: bans, kept values, users and tenants. The topic of a row is `$SYS/bans/ID`, and its
//! version is its offset. Rows are never routed, and never enter the store that subscribers and `/v1/retained` read.

use super::{KeptValues, Retained, Router};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use std::borrow::Cow;
use std::sync::Arc;
use tidemill_auth::access::bans::{Bans, StoredBan};
use tidemill_auth::access::tenants::Tenants;
use tidemill_auth::access::users::{UserRecord, UserTable};
use tidemill_contract::config::Selectors;
use tidemill_core::message::Message;
use tidemill_core::record::Record;
use tidemill_core::retained::stored;
use tidemill_core::topic::TopicName;
use tidemill_runtime::clock::unix_ms;
use tidemill_store::AppendError;
use tokio::sync::oneshot;

/// No client can publish below this prefix.
const TOPIC_PREFIX: &str = "$SYS/bans/";
/// The maximum number of expired bans that one change deletes.
const PURGED_MAX: usize = 1_024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Table {
    Bans,
    Kept,
    Users,
    Tenants,
}

/// The local copies.
#[derive(Clone)]
pub(super) struct Internal {
    pub(super) bans: Arc<Bans>,
    pub(super) kept: Arc<KeptValues>,
    pub(super) users: Arc<UserTable>,
    pub(super) tenants: Arc<Tenants>,
}

/// The ID of the row that is stored under `topic`.
pub(super) fn row_id(topic: &TopicName) -> Option<&str> {
    topic.as_str().strip_prefix(TOPIC_PREFIX)
}

pub(super) fn internal_message(id: &str, payload: Bytes) -> Arc<Message> {
    let topic =
        TopicName::parse(format!("{TOPIC_PREFIX}{id}")).expect("an ID is a hash or a part of a topic");
    Arc::new(Message { payload, ..Message::clearing(topic, unix_ms()) })
}

impl Table {
    /// A username is in Base64, because it can contain wildcards. The key of a ban has no slash.
    fn id(self, key: &str) -> String {
        match self {
            Self::Bans => key.to_owned(),
            Self::Kept => format!("kept/{key}"),
            Self::Users => format!("users/{}", URL_SAFE_NO_PAD.encode(key)),
            Self::Tenants => format!("tenants/{key}"),
        }
    }

    /// The table and the key of a row. An invalid ID is treated as a corrupt ban.
    fn of(id: &str) -> (Self, Cow<'_, str>) {
        let username = |text| String::from_utf8(URL_SAFE_NO_PAD.decode(text).ok()?).ok();
        let row = match id.split_once('/') {
            Some(("kept", key)) => Some((Self::Kept, key.into())),
            Some(("users", key)) => username(key).map(|name| (Self::Users, name.into())),
            Some(("tenants", key)) => Some((Self::Tenants, key.into())),
            Some(_) | None => None,
        };
        row.unwrap_or((Self::Bans, id.into()))
    }
}

impl Internal {
    /// An empty payload deletes the row.
    pub(super) fn apply(&self, id: &str, payload: &[u8], version: u64) {
        match Table::of(id) {
            (Table::Bans, id) => self.bans.apply(&id, payload, version),
            (Table::Kept, key) => self.kept.apply(&key, payload),
            (Table::Users, name) => self.users.apply(&name, payload),
            (Table::Tenants, name) => self.tenants.apply(&name, payload),
        }
    }

    /// Empty if the row does not exist.
    pub(super) fn payload(&self, id: &str) -> Bytes {
        let payload = match Table::of(id) {
            (Table::Bans, id) => self.bans.stored(&id).map(|ban| ban.encode()),
            (Table::Kept, key) => self.kept.get(&key),
            (Table::Users, name) => self.users.record(&name).map(|record| record.encode().into()),
            (Table::Tenants, name) => self.tenants.record(&name).as_ref().map(encode_tenant),
        };
        payload.unwrap_or_default()
    }
}

fn encode_tenant(record: &Selectors) -> Bytes {
    serde_json::to_vec(record).unwrap_or_default().into()
}

impl Router {
    /// Stores `ban`, or deletes it if `is_deleted`. Completes when the change is durable and this broker has applied it.
    /// If the future is dropped, the change can still be stored.
    ///
    /// # Errors
    ///
    /// [`AppendError`]: the caller can retry.
    pub async fn store_ban(self: &Arc<Self>, ban: &StoredBan, is_deleted: bool) -> Result<(), AppendError> {
        let retained = self.retained.get().ok_or(AppendError::Closed)?;
        if let Some(log) = &retained.log {
            log.until_uncongested().await;
        }
        self.purge_bans(retained);
        let row = (ban.target.id(), (!is_deleted).then(|| ban.encode()));
        self.store_rows(Table::Bans, vec![row]).await.map(drop)
    }

    /// Stores or deletes users with different names. Returns the offset after the last change.
    ///
    /// # Errors
    ///
    /// [`AppendError`]: some of the changes can be stored.
    pub async fn store_users(
        self: &Arc<Self>,
        changes: &[(String, Option<UserRecord>)],
    ) -> Result<u64, AppendError> {
        let rows = changes
            .iter()
            .map(|(name, record)| (name.clone(), record.as_ref().map(|user| user.encode().into())));
        self.store_rows(Table::Users, rows.collect()).await
    }

    /// Stores or deletes the records of tenants.
    ///
    /// # Errors
    ///
    /// [`AppendError`]: some of the changes can be stored.
    pub async fn store_tenants(
        self: &Arc<Self>,
        records: Vec<(String, Option<Selectors>)>,
    ) -> Result<(), AppendError> {
        let rows = records.into_iter().map(|(name, record)| (name, record.as_ref().map(encode_tenant)));
        self.store_rows(Table::Tenants, rows.collect()).await.map(drop)
    }

    /// Starts to store the payload of each key, or to delete a key without one. The future succeeds when all changes are
    /// durable and in the local copy. It returns the offset after the last change.
    pub(super) fn store_rows(
        self: &Arc<Self>,
        table: Table,
        rows: Vec<(String, Option<Bytes>)>,
    ) -> impl Future<Output = Result<u64, AppendError>> + use<> {
        let changes: Vec<_> =
            rows.into_iter().map(|(key, payload)| (table.id(&key), payload.unwrap_or_default())).collect();
        let append =
            |(id, payload): &(String, Bytes)| Some(self.append_internal(self.retained.get()?, id, payload));
        let (outcomes, router) = (changes.iter().map(append).collect::<Option<Vec<_>>>(), Arc::clone(self));
        async move {
            let (outcomes, retained) = outcomes.zip(router.retained.get()).ok_or(AppendError::Closed)?;
            let (outcomes, mut end) = (futures::future::join_all(outcomes).await, 0);
            router.catch_up_retained().await;
            for (outcome, (id, payload)) in outcomes.into_iter().zip(changes) {
                end = end.max(outcome.unwrap_or(Err(AppendError::Closed))? + 1);
                if retained.internal.payload(&id) != payload {
                    let reason = "the broker was fenced, or another broker has stored a newer change".into();
                    return Err(AppendError::ProducerFailed { reason });
                }
            }
            Ok(end)
        }
    }

    fn purge_bans(&self, retained: &Retained) {
        let read_to = retained.shared.as_ref().map(|shared| shared.read_to().into());
        for id in retained.internal.bans.expired_ids(PURGED_MAX) {
            let Some(shared) = &retained.shared else {
                drop(self.append_internal(retained, &id, &Bytes::new()));
                continue;
            };
            // With `mark`, the deletion is ignored if another broker has renewed the ban since `read_to`.
            let message = internal_message(&id, Bytes::new());
            let record = |place| Record { mark: true, ..self.record(&message, read_to, place) };
            shared.append(&message, record, Box::new(drop));
        }
    }

    fn append_internal(
        &self,
        retained: &Retained,
        id: &str,
        payload: &Bytes,
    ) -> oneshot::Receiver<Result<u64, AppendError>> {
        let (sender, outcome) = oneshot::channel();
        let message = internal_message(id, payload.clone());
        if let Some(shared) = &retained.shared {
            let done = Box::new(move |result| drop(sender.send(result)));
            shared.append(&message, |place| self.record(&message, None, place), done);
            return outcome;
        }
        let encoded = (!payload.is_empty()).then(|| stored::encode(&message));
        let (internal, id, payload) = (retained.internal.clone(), id.to_owned(), payload.clone());
        let done = move |result: Result<u64, _>| {
            drop(sender.send(result.inspect(|version| internal.apply(&id, &payload, *version))));
        };
        match &retained.log {
            Some(log) => log.store(message.topic.text(), encoded, Some(Box::new(done))),
            None => done(Ok(0)),
        }
        outcome
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_have_their_released_ids() {
        for (table, key, id) in [
            (Table::Bans, "0f3a", "0f3a"),
            (Table::Kept, "up/dead/1", "kept/up/dead/1"),
            (Table::Users, "a/#", "users/YS8j"),
            (Table::Tenants, "acme", "tenants/acme"),
        ] {
            assert_eq!((table.id(key), Table::of(id)), (id.to_owned(), (table, key.into())));
        }
    }
}
