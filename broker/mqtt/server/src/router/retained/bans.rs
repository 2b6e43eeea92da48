//! Stores bans in the log of the retained messages. They never enter the in-memory store that subscribers and
//! `/v1/retained` read, and they are never routed.

use super::kept::{ID_PREFIX, KeptValues};
use super::{Retained, Router};
use crate::access::bans::{Bans, StoredBan};
use bytes::Bytes;
use std::sync::Arc;
use tidemill_core::message::Message;
use tidemill_core::record::Record;
use tidemill_core::retained::stored;
use tidemill_core::topic::TopicName;
use tidemill_runtime::clock::unix_ms;
use tidemill_store::AppendError;
use tidemill_store::retained::StoreDone;
use tokio::sync::oneshot;

/// No released version accepts a publish below this prefix.
const TOPIC_PREFIX: &str = "$SYS/bans/";
/// The maximum number of expired bans that one change deletes.
const PURGED_MAX: usize = 1_024;

/// The ID of the ban that is stored under `topic`.
pub(super) fn ban_id(topic: &TopicName) -> Option<&str> {
    topic.as_str().strip_prefix(TOPIC_PREFIX)
}

/// The stored message of a ban, or of its deletion.
pub(super) fn ban_message(id: &str, ban: Option<&StoredBan>) -> Arc<Message> {
    internal_message(id, ban.map(StoredBan::encode).unwrap_or_default())
}

/// Applies a stored change of a ban or of a kept value.
pub(super) fn apply_internal(bans: &Bans, kept: &KeptValues, id: &str, payload: &[u8], version: u64) {
    match id.strip_prefix(ID_PREFIX) {
        Some(key) => kept.apply(key, payload),
        None => bans.apply(id, payload, version),
    }
}

pub(super) fn internal_message(id: &str, payload: Bytes) -> Arc<Message> {
    let topic =
        TopicName::parse(format!("{TOPIC_PREFIX}{id}")).expect("an ID is a hash or a part of a topic");
    Arc::new(Message { payload, ..Message::clearing(topic, unix_ms()) })
}

impl Router {
    /// Stores `ban`, or deletes it if `is_deleted`. Completes when the change is durable and this broker has applied it.
    /// If the future is dropped, the change can still be stored.
    ///
    /// # Errors
    ///
    /// [`AppendError`]: the caller can retry.
    pub async fn store_ban(&self, ban: &StoredBan, is_deleted: bool) -> Result<(), AppendError> {
        let retained = self.retained.get().ok_or(AppendError::Closed)?;
        if let Some(log) = &retained.log {
            log.relieved().await;
        }
        self.purge_bans(retained);
        let (id, ban) = (ban.target.id(), (!is_deleted).then_some(ban));
        let (sender, outcome) = oneshot::channel();
        let done = Box::new(move |outcome| drop(sender.send(outcome)));
        match &retained.shared {
            Some(shared) => {
                let message = ban_message(&id, ban);
                shared.append(&message, |place| self.record(&message, None, place), done);
            }
            None => retained.store_own_ban(id.into(), ban, done),
        }
        let offset = outcome.await.unwrap_or(Err(AppendError::Closed))?;
        self.catch_up_retained().await;
        if retained.bans.version() <= Some(offset) {
            let reason = "the broker was fenced, or another broker has stored a newer change".into();
            return Err(AppendError::ProducerFailed { reason });
        }
        Ok(())
    }

    fn purge_bans(&self, retained: &Retained) {
        let read_to = retained.shared.as_ref().map(|shared| shared.read_to().into());
        for id in retained.bans.expired_ids(PURGED_MAX) {
            let Some(shared) = &retained.shared else {
                retained.store_own_ban(id, None, Box::new(drop));
                continue;
            };
            // With `retry`, the deletion is ignored if another broker has renewed the ban since `read_to`.
            let message = ban_message(&id, None);
            let record = |place| Record { retry: true, ..self.record(&message, read_to, place) };
            shared.append(&message, record, Box::new(drop));
        }
    }
}

impl Retained {
    fn store_own_ban(&self, id: Arc<str>, ban: Option<&StoredBan>, done: StoreDone) {
        let message = ban_message(&id, ban);
        let (bans, payload) = (Arc::clone(&self.bans), message.payload.clone());
        let apply: StoreDone = Box::new(move |outcome| {
            done(outcome.inspect(|version| bans.apply(&id, &payload, *version)));
        });
        match &self.log {
            Some(log) => log.store(message.topic.text(), ban.map(|_| stored::encode(&message)), Some(apply)),
            None => apply(Ok(0)),
        }
    }
}
