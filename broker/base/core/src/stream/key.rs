//! The keys of a stream partition in the state of its home partition: version, kind 14, stream, partition, part.

use super::field::{Field, fields, variants};
use super::segment::SegmentName;
use crate::binary::FormatError;
use crate::partition::{Offset, Partition, Partitioning, QueueKind};
use crate::state::STATE_VERSION;
use bytes::Bytes;
use bytestring::ByteString;
use serde::{Deserialize, Serialize};

const KIND: u8 = 14;

/// One partition of one stream.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Address {
    /// Its name, and its generation if that is not the first.
    pub stream: ByteString,
    pub partition: Partition,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    Head,
    /// By its first offset, as the next two.
    Block(Offset),
    Segment(Offset),
    RecentIds(Offset),
    Consumer(ByteString),
    /// The offset from which every upload is recorded. This part and the following ones need storage format V2.
    TrackedFrom,
    /// A file that this state uploaded and that is not in the manifest.
    Unlisted(SegmentName),
    /// By its first offset, as the next one.
    Gap(Offset),
    Shift(Offset),
    /// By the name of its consumer.
    Notice(ByteString),
    /// In the buffer of a bridge: the offset of the first unsent message.
    Sent,
    /// A value that a bridge encodes: its remote session, or its positions in a Kafka topic.
    Bridge,
    /// A Bloom filter of the topic index, by its first offset.
    Topics(Offset),
    /// An entry of the filter index, by its ID.
    Filter(u64),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamKey {
    pub address: Address,
    pub part: Part,
}

fields!(Address { stream, partition });
fields!(StreamKey { address, part });
variants!(Part {
    1 => Head, 2 => Block(first), 3 => Segment(first), 4 => RecentIds(first), 5 => Consumer(name),
    6 => TrackedFrom, 7 => Unlisted(name), 8 => Gap(first), 9 => Shift(first), 10 => Notice(name),
    11 => Sent,
    12 => Bridge,
    13 => Topics(first),
    20 => Filter(id),
});

impl Address {
    /// The partition of the cluster whose owner it has, and in whose state it is. This must never change.
    #[must_use]
    pub fn home(&self, partitioning: Partitioning) -> Partition {
        let first = partitioning.partition_of(QueueKind::StreamConsumer, &self.stream);
        Partition(first.0.wrapping_add(self.partition.0) % partitioning.partition_count())
    }
}

impl StreamKey {
    #[must_use]
    pub fn encode(self) -> Bytes {
        (u16::from(KIND), self).to_bytes()
    }

    /// Whether a key of the state is one of these.
    #[must_use]
    pub fn is_one(bytes: &[u8]) -> bool {
        bytes.starts_with(&[STATE_VERSION, KIND])
    }

    /// # Errors
    ///
    /// [`FormatError`]: damaged, or of a newer version.
    pub fn decode(bytes: Bytes) -> Result<Self, FormatError> {
        <(u16, Self)>::from_bytes(bytes).map(|(_, key)| key)
    }
}
