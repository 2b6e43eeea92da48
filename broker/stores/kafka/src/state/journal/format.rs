//! The bytes of journal records and checkpoints. See "State journal in Kafka" in `docs/internals/formats.md`.

use bytes::Bytes;
use tidemill_core::binary::{FormatError, Reader, Writer};
use tidemill_core::partition::Partition;
use tidemill_store::state::StateWrite;

/// Its value is the [`CommitId`] of the partition's last checkpoint. The first byte is a reserved version of state keys.
/// A fenced owner therefore detects a successor's checkpoint, and older releases do not serve the partition.
pub(super) const CHECKPOINT_KEY: &[u8] = b"\x02\x00checkpoint";
/// No state key starts with 0, and markers have other lengths. The last byte is the version.
const ID_PREFIX: &[u8] = b"\x00J\x01";

/// The partitions of a group, with one bit for each. A store has at most 64 partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) struct PartitionSet(u64);

impl PartitionSet {
    pub(super) fn of(partitions: &[Partition]) -> Self {
        Self(partitions.iter().fold(0, |bits, partition| bits | (1 << partition.0)))
    }

    pub(super) fn iter(self) -> impl Iterator<Item = Partition> {
        (0..64).filter(move |bit| self.0 & (1 << bit) != 0).map(Partition)
    }

    pub(super) fn first(self) -> Partition {
        Partition(self.0.trailing_zeros() as u16)
    }

    pub(super) fn includes(self, other: Self) -> bool {
        other.0 & !self.0 == 0
    }
}

/// Identifies a journal record or a checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CommitId {
    pub(super) partitions: PartitionSet,
    pub(super) owner: u64,
    pub(super) sequence: u64,
}

impl CommitId {
    pub(super) fn encode(self) -> Bytes {
        let numbers = [self.partitions.0, self.owner, self.sequence].map(u64::to_le_bytes);
        [ID_PREFIX, numbers.as_flattened()].concat().into()
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (partitions, rest) = bytes.strip_prefix(ID_PREFIX)?.split_first_chunk()?;
        let (owner, sequence) = rest.split_first_chunk()?;
        let [partitions, owner, sequence] =
            [*partitions, *owner, sequence.try_into().ok()?].map(u64::from_le_bytes);
        (partitions != 0).then_some(Self { partitions: PartitionSet(partitions), owner, sequence })
    }
}

/// A journal record.
#[derive(Debug, Clone)]
pub(in crate::state) struct Record {
    pub(in crate::state) key: Bytes,
    pub(in crate::state) value: Bytes,
}

impl Record {
    pub(super) fn encode(id: CommitId, known_to: i64, writes: &[StateWrite]) -> Self {
        let mut writer = Writer::with_capacity(256);
        writer.u64(known_to.cast_unsigned());
        for StateWrite { partition, key, value } in writes {
            writer.number(partition.0.into());
            writer.bytes(key);
            writer.u8(value.is_some().into());
            if let Some(value) = value {
                writer.bytes(value);
            }
        }
        Self { key: id.encode(), value: writer.finish() }
    }
}

/// Returns the last offset that the record's owner knew, and the writes.
pub(super) fn decode_value(value: Bytes) -> Result<(i64, Vec<StateWrite>), FormatError> {
    let mut reader = Reader::new(value);
    let known_to = reader.u64("journal offset")?.cast_signed();
    let mut writes = Vec::new();
    while !reader.is_empty() {
        let partition = Partition(reader.number_u16("journal partition")?);
        let key = reader.bytes("journal key")?;
        let value = match reader.u8("journal tag")? {
            0 => None,
            1 => Some(reader.bytes("journal value")?),
            tag => return Err(FormatError::Unknown { field: "journal tag", value: tag.into() }),
        };
        writes.push(StateWrite { partition, key, value });
    }
    Ok((known_to, writes))
}
