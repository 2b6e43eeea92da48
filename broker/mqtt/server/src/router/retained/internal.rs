//! The values in the retained log that are not messages: bans, kept values, users and tenants.
//! Their topic is `$SYS/bans/ID`.

use super::bans::internal_message;
use super::{KeptValues, Retained, Router, kept, tenants, users};
use bytes::Bytes;
use std::sync::Arc;
use tidemill_auth::access::bans::Bans;
use tidemill_auth::access::tenants::Tenants;
use tidemill_auth::access::users::UserTable;
use tidemill_core::retained::stored;
use tidemill_store::AppendError;
use tokio::sync::oneshot;

/// The local copies.
#[derive(Clone)]
pub(super) struct Internal {
    pub(super) bans: Arc<Bans>,
    pub(super) kept: Arc<KeptValues>,
    pub(super) users: Arc<UserTable>,
    pub(super) tenants: Arc<Tenants>,
}

impl Internal {
    /// An empty payload deletes the value.
    pub(super) fn apply(&self, id: &str, payload: &[u8], version: u64) {
        if let Some(name) = id.strip_prefix(tenants::ID_PREFIX) {
            return self.tenants.apply(name, payload);
        }
        match (id.strip_prefix(kept::ID_PREFIX), users::name_of(id)) {
            (Some(key), _) => self.kept.apply(key, payload),
            (None, Some(name)) => self.users.apply(&name, payload),
            (None, None) => self.bans.apply(id, payload, version),
        }
    }

    /// Empty if the value does not exist.
    pub(super) fn payload(&self, id: &str) -> Bytes {
        if let Some(name) = id.strip_prefix(tenants::ID_PREFIX) {
            return tenants::encode(self.tenants.record(name).as_ref());
        }
        let payload = match (id.strip_prefix(kept::ID_PREFIX), users::name_of(id)) {
            (Some(key), _) => self.kept.get(key),
            (None, Some(name)) => self.users.record(&name).map(|record| record.encode().into()),
            (None, None) => self.bans.stored(id).map(|ban| ban.encode()),
        };
        payload.unwrap_or_default()
    }
}

impl Router {
    /// Starts to store the payload of each ID. The future succeeds when all changes are durable and in the local copy. It
    /// returns the offset after the last change.
    pub(super) fn store_internal(
        self: &Arc<Self>,
        changes: Vec<(String, Bytes)>,
    ) -> impl Future<Output = Result<u64, AppendError>> + use<> {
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

    pub(super) fn append_internal(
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
