//! Selects the journal records that a load applies. Pure.

use super::Changes;
use super::format::{CHECKPOINT_KEY, CommitId, PartitionSet, decode_value};
use crate::state::marker;
use bytes::Bytes;
use std::collections::BTreeMap;
use tidemill_core::binary::FormatError;
use tidemill_core::partition::Partition;

/// The last checkpoint and the undeleted journal records in one partition of the state topic.
#[derive(Default)]
pub(in crate::state) struct Scan {
    checkpoint: Option<Bytes>,
    records: BTreeMap<CommitId, Found>,
    /// The offset of the last marker with which an owner opened the group.
    opened_at: Option<i64>,
}

struct Found {
    value: Bytes,
    stored_ms: u64,
    /// [`Scan::opened_at`] when the record was read.
    opened_at: Option<i64>,
}

impl Scan {
    /// Takes the next record of the partition. Returns false if it is an entry of the state.
    pub(in crate::state) fn take(
        &mut self,
        offset: i64,
        key: &[u8],
        value: Option<&[u8]>,
        stored_ms: u64,
    ) -> bool {
        if key == CHECKPOINT_KEY {
            self.checkpoint = value.map(Bytes::copy_from_slice);
        } else if let Some(id) = CommitId::decode(key) {
            if let Some(value) = value.map(Bytes::copy_from_slice) {
                self.records.entry(id).or_insert(Found { value, stored_ms, opened_at: self.opened_at });
            } else {
                self.records.remove(&id);
            }
        } else if let (Some(since), None) = (marker::owner_since(key, offset), value) {
            if since == offset {
                self.opened_at = Some(offset);
            }
        } else {
            return false;
        }
        true
    }

    /// The partition of the journal that continues this partition's checkpoint. After an increase of `partitionGroups`,
    /// it can belong to another group.
    pub(in crate::state) fn journal_partition(&self) -> Option<Partition> {
        Some(self.checkpoint().ok()??.partitions.first())
    }

    fn checkpoint(&self) -> Result<Option<CommitId>, FormatError> {
        let decode = |bytes| CommitId::decode(bytes).ok_or(FormatError::Truncated { field: "checkpoint" });
        self.checkpoint.as_deref().map(decode).transpose()
    }
}

/// What the journal adds to the entries of a group.
#[derive(Default)]
pub(in crate::state) struct Replay {
    pub(super) partitions: PartitionSet,
    pub(in crate::state) changes: Changes,
    /// When the newest applied value of each partition was stored.
    pub(in crate::state) stored_ms: BTreeMap<Partition, u64>,
    /// The records that no other group needs.
    pub(super) records: Vec<CommitId>,
    /// A checkpoint or a journal record is missing. This proves a loss only if the owner can commit afterward. Otherwise
    /// compaction may have removed the record after a successor's checkpoint.
    pub(in crate::state) has_gap: bool,
}

impl Replay {
    /// `scans` has each of the group's `partitions`, and the [`Scan::journal_partition`] of each.
    pub(in crate::state) fn of(
        partitions: &[Partition],
        scans: &BTreeMap<Partition, Scan>,
    ) -> Result<Self, FormatError> {
        let own = PartitionSet::of(partitions);
        let mut replay = Self { partitions: own, ..Self::default() };
        let mut checkpoints = Vec::new();
        for partition in partitions {
            let scan = &scans[partition];
            replay.records.extend(scan.records.keys().filter(|id| own.includes(id.partitions)));
            let checkpoint = scan.checkpoint()?;
            if let Some(checkpoint) = checkpoint {
                replay.apply(*partition, checkpoint, &scans[&checkpoint.partitions.first()])?;
            }
            if checkpoint.is_none_or(|id| id.partitions == own) {
                checkpoints.push(checkpoint);
            }
        }
        replay.has_gap |= checkpoints.windows(2).any(|pair| pair[0] != pair[1]);
        Ok(replay)
    }

    /// Each partition continues from its own checkpoint. A truncated partition thus gets a complete earlier state.
    fn apply(
        &mut self,
        partition: Partition,
        checkpoint: CommitId,
        journal: &Scan,
    ) -> Result<(), FormatError> {
        let records = journal.records.range(checkpoint..=CommitId { sequence: u64::MAX, ..checkpoint });
        for (distance, (id, found)) in (1..).zip(records) {
            if id.sequence - checkpoint.sequence != distance {
                self.has_gap = true;
                break;
            }
            let (known_to, writes) = decode_value(found.value.clone())?;
            if found.opened_at > Some(known_to) {
                // The record follows the marker of a successor, so its owner did not confirm it.
                break;
            }
            for write in writes.into_iter().filter(|write| write.partition == partition) {
                if write.value.is_some() {
                    let newest = self.stored_ms.entry(partition).or_default();
                    *newest = found.stored_ms.max(*newest);
                }
                self.changes.insert((partition, write.key), write.value);
            }
        }
        Ok(())
    }
}
