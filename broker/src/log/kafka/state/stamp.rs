//! What the state of a partition was written for: a number of partitions, and a log. It is a header of the partition's own
//! record, which is part of every commit. Releases that do not know it neither read nor write it.
//!
//! Format 1, as text: `1 <partitions> <id of the log's topic>`; the id is empty if Kafka gives none.

use bytes::Bytes;
use rdkafka::message::{BorrowedMessage, Header, Headers as _, Message as _, OwnedHeaders};
use tidemill_contract::topics::TopicId;
use tidemill_core::partition::Partition;
use tidemill_core::state::key::StateKey;

const HEADER: &str = "tidemill.stamp";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Stamp {
    pub(super) partitions: u16,
    pub(super) log: Option<TopicId>,
}

/// The key of the records that have a stamp.
pub(super) fn stamped_key(partition: Partition) -> Bytes {
    StateKey::Owner { partition }.encode()
}

impl Stamp {
    pub(super) fn of(record: &BorrowedMessage<'_>) -> Option<Self> {
        let header = record.headers()?.iter().find(|header| header.key == HEADER)?;
        Self::decode(std::str::from_utf8(header.value?).ok()?)
    }

    pub(super) fn headers(&self) -> OwnedHeaders {
        OwnedHeaders::new_with_capacity(1).insert(Header { key: HEADER, value: Some(&self.encode()) })
    }

    /// Whether both name a log, and not the same one.
    pub(super) fn is_of_other_log(&self, other: &Self) -> bool {
        self.log.is_some() && other.log.is_some() && self.log != other.log
    }

    fn encode(&self) -> String {
        format!("1 {} {}", self.partitions, self.log.as_ref().map_or("", |id| &id.0))
    }

    fn decode(text: &str) -> Option<Self> {
        let (partitions, log) = text.strip_prefix("1 ")?.split_once(' ')?;
        Some(Self {
            partitions: partitions.parse().ok()?,
            log: (!log.is_empty()).then(|| TopicId(log.to_owned())),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_keeps_its_bytes() {
        for (log, text) in [(Some("7Tm1bqXqTVmJv0u6oUQ2sA"), "1 32 7Tm1bqXqTVmJv0u6oUQ2sA"), (None, "1 32 ")]
        {
            let stamp = Stamp { partitions: 32, log: log.map(|id| TopicId(id.to_owned())) };

            assert_eq!(stamp.encode(), text);
            assert_eq!(Stamp::decode(text), Some(stamp));
        }
    }
}
