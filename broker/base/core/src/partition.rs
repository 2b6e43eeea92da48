//! Partitions of the log, partition groups, and the partition of each queue.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

/// A durable route has one bit per partition in a `u64`.
pub const PARTITIONS_MAX: u16 = 64;

/// An ordered part of the log, numbered from 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Partition(pub u16);

/// The unit that a broker owns: all partitions `p` with `p % group_count == group`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PartitionGroup(pub u16);

/// Position of a record in its partition. Offsets increase and may have gaps.
pub type Offset = u64;

/// The kind of a queue. The numbers are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum QueueKind {
    /// Of a persistent session. Its name is the client id.
    Session = 1,
    /// Of a durable shared subscription. Its name is `$share/<ShareName>/<filter>`; the ShareName alone gives its partition.
    SharedGroup = 2,
    /// Of a consumer of a stream.
    StreamConsumer = 3,
}

impl QueueKind {
    #[must_use]
    pub fn from_number(number: u8) -> Option<Self> {
        match number {
            1 => Some(Self::Session),
            2 => Some(Self::SharedGroup),
            3 => Some(Self::StreamConsumer),
            _ => None,
        }
    }
}

/// The numbers of partitions and groups of a cluster. They never change after the log is created.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Partitioning {
    partitions: u16,
    groups: u16,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "{partitions} partitions in {groups} groups: expected 1 to 64 partitions and 1 to that many partition groups"
)]
pub struct PartitioningError {
    pub partitions: u16,
    pub groups: u16,
}

impl Partitioning {
    /// `partitions` in `1..=64`, `groups` in `1..=partitions`.
    ///
    /// # Errors
    ///
    /// [`PartitioningError`] outside these bounds.
    pub fn new(partitions: u16, groups: u16) -> Result<Self, PartitioningError> {
        if (1..=PARTITIONS_MAX).contains(&partitions) && (1..=partitions).contains(&groups) {
            Ok(Self { partitions, groups })
        } else {
            Err(PartitioningError { partitions, groups })
        }
    }

    #[must_use]
    pub fn partition_count(self) -> u16 {
        self.partitions
    }

    #[must_use]
    pub fn group_count(self) -> u16 {
        self.groups
    }

    pub fn partitions(self) -> impl Iterator<Item = Partition> {
        (0..self.partitions).map(Partition)
    }

    pub fn groups(self) -> impl Iterator<Item = PartitionGroup> {
        (0..self.groups).map(PartitionGroup)
    }

    /// The partition of a queue: XXH3-64 with seed 0 over the number of the kind and the name, modulo the number of
    /// partitions. It must never change, because stored queues are found by it.
    #[must_use]
    pub fn partition_of(self, kind: QueueKind, name: &str) -> Partition {
        let mut hash = Xxh3::new();
        hash.update(&[kind as u8]);
        hash.update(name.as_bytes());
        let partition = hash.digest() % u64::from(self.partitions);
        Partition(u16::try_from(partition).expect("a remainder is below the u16 it was divided by"))
    }

    #[must_use]
    pub fn group_of(self, partition: Partition) -> PartitionGroup {
        PartitionGroup(partition.0 % self.groups)
    }

    /// The group whose owner has the session of `client_id`.
    #[must_use]
    pub fn group_of_client(self, client_id: &str) -> PartitionGroup {
        self.group_of(self.partition_of(QueueKind::Session, client_id))
    }

    pub fn partitions_of(self, group: PartitionGroup) -> impl Iterator<Item = Partition> {
        (group.0..self.partitions).step_by(usize::from(self.groups)).map(Partition)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placement_never_changes_golden_vectors() {
        let partitioning = Partitioning::new(32, 16).unwrap();
        let place = |kind, name| partitioning.partition_of(kind, name).0;

        let placed = [
            place(QueueKind::Session, ""),
            place(QueueKind::Session, "sensor-1"),
            place(QueueKind::Session, "sensor-2"),
            place(QueueKind::Session, "Zürich"),
            place(QueueKind::SharedGroup, "sensor-1"),
            place(QueueKind::StreamConsumer, "sensor-1"),
        ];

        assert_eq!(placed, [11, 2, 2, 10, 3, 10]);
    }
    #[test]
    fn every_partition_is_in_exactly_one_group() {
        let partitioning = Partitioning::new(33, 16).unwrap();
        let mut seen: Vec<_> =
            partitioning.groups().flat_map(|group| partitioning.partitions_of(group)).collect();
        seen.sort();

        assert_eq!(seen, partitioning.partitions().collect::<Vec<_>>());
    }
}
