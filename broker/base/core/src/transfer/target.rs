//! The offsets and the state of the store that an import fills.

use super::Write;
use crate::cursor::Cursor;
use crate::member::OwnerEpoch;
use crate::partition::{Offset, Partition, Partitioning};
use crate::queue::backlog::Skipped;
use crate::queue::queue_index::Block;
use crate::state::cursor::StoredCursor;
use crate::state::key::StateKey;
use crate::state::value::PartitionOwner;
use bytes::Bytes;
use std::ops::Range;

/// It assumes that the records get consecutive offsets. The caller checks that with [`Self::end`].
pub struct Target {
    pub(super) partitioning: Partitioning,
    pub(super) logs: Vec<Range<Offset>>,
    /// They are complete only at the end of the import. Until then they are encoded, which takes less memory.
    cursors: Vec<Write>,
    pub extremes: Extremes,
    /// The highest epoch of the source. Session numbers and connection epochs must continue above it.
    pub epoch: OwnerEpoch,
    /// The finished state entries and index blocks, which the caller takes.
    pub writes: Vec<Write>,
    pub blocks: Vec<(Partition, Block)>,
}

/// The values that the queue limits of the target must allow.
#[derive(Debug, Clone, Copy, Default)]
pub struct Extremes {
    pub messages: u64,
    pub bytes: u64,
    pub oldest_ms: Option<u64>,
}

impl Target {
    /// `ends` has the current end of each partition.
    #[must_use]
    pub fn new(partitioning: Partitioning, ends: &[Offset]) -> Self {
        let (cursors, extremes, epoch, writes, blocks) = Default::default();
        Self {
            partitioning,
            logs: ends.iter().map(|end| *end..*end).collect(),
            cursors,
            extremes,
            epoch,
            writes,
            blocks,
        }
    }

    #[must_use]
    pub fn end(&self, partition: Partition) -> Offset {
        self.logs[usize::from(partition.0)].end
    }

    pub(super) fn add_cursor(&mut self, partition: Partition, key: Bytes, stored: &StoredCursor) {
        if let Some(backlog) = &stored.backlog {
            let Extremes { messages, bytes, oldest_ms } = self.extremes;
            self.extremes = Extremes {
                messages: messages.max(backlog.waiting().messages),
                bytes: bytes.max(backlog.waiting().bytes),
                oldest_ms: oldest_ms.into_iter().chain(backlog.oldest_ms()).min(),
            };
        }
        self.cursors.push((partition, key, stored.encode()));
    }

    /// Adds the cursors and the owner entries to `writes`, after the last block.
    pub fn finish(&mut self) {
        for (partition, key, value) in std::mem::take(&mut self.cursors) {
            let mut stored = StoredCursor::decode(value).expect("`add_cursor` has encoded it");
            let end = self.end(partition);
            match &mut stored.backlog {
                Some(backlog) => {
                    let start = std::mem::replace(&mut backlog.counted_to, end);
                    backlog.skipped.extend((start < end).then_some(Skipped { start, end }));
                }
                None => stored.cursor = Cursor::restore(end, stored.cursor.open()),
            }
            self.writes.push((partition, key, stored.encode()));
        }
        for (partition, log) in self.partitioning.partitions().zip(&self.logs) {
            let owner = PartitionOwner {
                epoch: self.epoch,
                trim_floor: log.start,
                processed: log.end,
                ..PartitionOwner::default()
            };
            self.writes.push((partition, StateKey::Owner { partition }.encode(), owner.encode()));
        }
    }
}
