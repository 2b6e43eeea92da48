//! Stores bans in the log of the retained messages. They never enter the in-memory store that subscribers and
//! `/v1/retained` read, and they are never routed.

use super::{Retained, Router};
use bytes::Bytes;
use std::sync::Arc;
use tidemill_auth::access::bans::StoredBan;
use tidemill_core::message::Message;
use tidemill_core::record::Record;
use tidemill_core::topic::TopicName;
use tidemill_runtime::clock::unix_ms;
use tidemill_store::AppendError;

/// No released version accepts a publish below this prefix.
const TOPIC_PREFIX: &str = "$SYS/bans/";
/// The maximum number of expired bans that one change deletes.
const PURGED_MAX: usize = 1_024;

/// The ID of the ban that is stored under `topic`.
pub(super) fn ban_id(topic: &TopicName) -> Option<&str> {
    topic.as_str().strip_prefix(TOPIC_PREFIX)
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
        let payload = if is_deleted { Bytes::new() } else { ban.encode() };
        let outcome = self.append_internal(retained, &ban.target.id(), &payload);
        let offset = outcome.await.unwrap_or(Err(AppendError::Closed))?;
        self.catch_up_retained().await;
        if retained.internal.bans.version() <= Some(offset) {
            let reason = "the broker was fenced, or another broker has stored a newer change".into();
            return Err(AppendError::ProducerFailed { reason });
        }
        Ok(())
    }

    fn purge_bans(&self, retained: &Retained) {
        let read_to = retained.shared.as_ref().map(|shared| shared.read_to().into());
        for id in retained.internal.bans.expired_ids(PURGED_MAX) {
            let Some(shared) = &retained.shared else {
                drop(self.append_internal(retained, &id, &Bytes::new()));
                continue;
            };
            // With `retry`, the deletion is ignored if another broker has renewed the ban since `read_to`.
            let message = internal_message(&id, Bytes::new());
            let record = |place| Record { retry: true, ..self.record(&message, read_to, place) };
            shared.append(&message, record, Box::new(drop));
        }
    }
}
