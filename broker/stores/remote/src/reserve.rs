//! Selects the appends that may use the reserve of a full store, because they free space or administer the broker.

use crate::adapter::Append;
use crate::entry::{self, RetainedKey};
use crate::log_state::LogState;
use bytes::Bytes;
use tidemill_core::queue::partition::dead_letters::DEAD_LETTER_REASON;
use tidemill_core::record::Record;
use tidemill_core::retained::USERS_PREFIX;

/// True for the deletion of a retained message, a ban, and a dead letter.
pub(crate) fn may_use(log: &LogState, bytes: &Bytes) -> bool {
    let record = if log.is_retained() { bytes.slice_ref(RetainedKey::split(bytes).1) } else { bytes.clone() };
    Record::decode(record).is_ok_and(|Record { message, .. }| {
        let mut properties = message.properties.iter().flat_map(|all| &all.user_properties);
        let is_dead_letter = properties.any(|(name, _)| name == DEAD_LETTER_REASON);
        let is_internal =
            || message.topic.is_of_broker() && !message.topic.as_str().starts_with(USERS_PREFIX);
        (message.retain && (message.payload.is_empty() || is_internal()))
            || (is_dead_letter && !log.is_retained())
    })
}

pub(crate) fn is_needed_by(log: &LogState, append: &Append) -> bool {
    append.entries.iter().any(|new| {
        entry::unpack(&new.bytes)
            .into_iter()
            .flatten()
            .any(|record| may_use(log, &new.bytes.slice_ref(record)))
    })
}
