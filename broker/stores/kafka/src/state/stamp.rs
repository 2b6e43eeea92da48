//! Identifies the partition count and the message log that a partition's state belongs to. The stamp is a header of the
//! partition's owner record, which every commit includes. Releases without stamps neither read nor write it.
//!
//! The text is `1 0 <storage format> <partitions> <id of the log's topic>`. The ID is empty if Kafka does not provide one.
//! Storage format 1 has `1 <partitions> <id of the log's topic>`, so its releases read the zero as a wrong partition count.

use bytes::Bytes;
use rdkafka::message::{BorrowedMessage, Header, Headers as _, Message as _, OwnedHeaders};
use tidemill_contract::topics::TopicId;
use tidemill_core::partition::Partition;
use tidemill_core::state::key::StateKey;
use tidemill_kafka::state_writer::STAMP_HEADER as HEADER;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Stamp {
    /// The storage format, which may be of a later release.
    pub(super) format: u16,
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
        let Self { format, partitions, log } = self;
        let log = log.as_ref().map_or("", |id| &id.0);
        format!("1 0 {format} {partitions} {log}")
    }

    fn decode(text: &str) -> Option<Self> {
        let (format, rest) = match text.strip_prefix("1 0 ") {
            Some(rest) => rest.split_once(' ')?,
            None => ("1", text.strip_prefix("1 ")?),
        };
        let (partitions, log) = rest.split_once(' ')?;
        Some(Self {
            format: format.parse().ok()?,
            partitions: partitions.parse().ok()?,
            log: (!log.is_empty()).then(|| TopicId(log.to_owned())),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_is_read() {
        for (log, text) in [(Some("7Tm1bqXqTVmJv0u6oUQ2sA"), "1 32 7Tm1bqXqTVmJv0u6oUQ2sA"), (None, "1 32 ")]
        {
            let stamp = Stamp { format: 1, partitions: 32, log: log.map(|id| TopicId(id.to_owned())) };

            assert_eq!(Stamp::decode(text), Some(stamp));
        }
    }

    #[test]
    fn later_formats_keep_their_bytes() {
        for (log, text) in [(Some("7Tm1bq"), "1 0 2 32 7Tm1bq"), (None, "1 0 2 32 ")] {
            let stamp = Stamp { format: 2, partitions: 32, log: log.map(|id| TopicId(id.to_owned())) };

            assert_eq!(stamp.encode(), text);
            assert_eq!(Stamp::decode(text), Some(stamp));
        }
    }
}
