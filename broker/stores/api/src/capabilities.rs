//! The properties in which stores differ, and what they mean for a failed read.

use crate::ReadError;
use bytes::Bytes;
use tidemill_core::partition::Offset;
use tidemill_core::record::Record;

/// The properties of a log. Code outside a store branches on these, and never on the kind of store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Capabilities {
    /// Several brokers append to the log and read it. Each record then identifies its broker, and a new owner checks the
    /// last records for duplicates.
    pub multi_writer: bool,
    /// Retention or an administrator can delete records or state. Readers count deleted records as lost and continue.
    pub external_deletion: bool,
    /// The log can be truncated while brokers run, and new records then get the offsets of the lost ones. Owners check
    /// for this when the log ends early or a producer's sequence has a gap.
    pub reuses_offsets: bool,
    /// Other programs can write to the log and to the state. Readers skip records that they cannot decode.
    pub foreign_records: bool,
}

/// What the owner of a partition does about a [`ReadError`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadFault {
    /// The records below `start` were deleted. Count them as lost and continue.
    Deleted { start: Offset },
    /// The log may have been truncated. Check it with [`crate::truncation`].
    MaybeTruncated,
    /// Records are missing, and this store never loses any. Reject the partition.
    Lost,
    /// The record at `offset` is unreadable. Count it and skip it.
    Skippable { offset: Offset },
    /// The record at `offset` is corrupt. Skip it only if an administrator has accepted the loss.
    Corrupt { offset: Offset },
    /// Retry the read.
    Unavailable,
    /// Stop reading.
    Closed,
}

impl Capabilities {
    /// One broker has exclusive access, as with the embedded log.
    pub const EXCLUSIVE: Self =
        Self { multi_writer: false, external_deletion: false, reuses_offsets: false, foreign_records: false };
    /// All brokers share the store, nothing else changes it, and it never loses a commit.
    pub const SHARED: Self = Self { multi_writer: true, ..Self::EXCLUSIVE };
    /// All brokers share the store, and it can change without them, as Kafka topics can.
    pub const EXTERNALLY_MANAGED: Self =
        Self { multi_writer: true, external_deletion: true, reuses_offsets: true, foreign_records: true };

    /// Encodes a record for this log. With one writer, the record omits the broker's name.
    #[inline]
    #[must_use]
    pub fn encode(self, record: &Record) -> Bytes {
        if self.multi_writer { record.encode() } else { record.encode_compact() }
    }

    #[must_use]
    pub fn classify(self, error: &ReadError) -> ReadFault {
        match *error {
            ReadError::OutOfRange { offset, start, .. } if offset < start && self.external_deletion => {
                ReadFault::Deleted { start }
            }
            ReadError::OutOfRange { offset, start, .. } if offset >= start && self.reuses_offsets => {
                ReadFault::MaybeTruncated
            }
            ReadError::OutOfRange { .. } => ReadFault::Lost,
            ReadError::Damaged { offset, .. } if self.foreign_records => ReadFault::Skippable { offset },
            ReadError::Damaged { offset, .. } => ReadFault::Corrupt { offset },
            ReadError::Unavailable { .. } => ReadFault::Unavailable,
            ReadError::Closed => ReadFault::Closed,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_capability_decides_one_kind_of_fault() {
        let at = |offset| ReadError::OutOfRange { partition: 0, offset, start: 10, end: 20 };
        let errors = [at(5), at(25), ReadError::Damaged { partition: 0, offset: 15, reason: String::new() }];
        let faults = |capabilities: Capabilities| errors.each_ref().map(|error| capabilities.classify(error));
        let (shared, lost, corrupt) =
            (Capabilities::SHARED, ReadFault::Lost, ReadFault::Corrupt { offset: 15 });

        assert_eq!(faults(shared), [lost, lost, corrupt]);
        assert_eq!(
            faults(Capabilities { external_deletion: true, ..shared }),
            [ReadFault::Deleted { start: 10 }, lost, corrupt]
        );
        assert_eq!(
            faults(Capabilities { reuses_offsets: true, ..shared }),
            [lost, ReadFault::MaybeTruncated, corrupt]
        );
        assert_eq!(
            faults(Capabilities { foreign_records: true, ..shared }),
            [lost, lost, ReadFault::Skippable { offset: 15 }]
        );
    }
}
