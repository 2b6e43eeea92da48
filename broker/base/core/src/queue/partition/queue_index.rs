//! Builds the queue index while records are offered. A queue skips the records that the index does not list for it.

use super::{PartitionQueues, QueueSlot};
use crate::partition::Offset;
use crate::queue::progress::Mode;
use crate::queue::queue_index::{Block, OpenBlock};
use std::hash::BuildHasher;

/// Size of the finished blocks that wait to be stored. Beyond it the oldest is dropped, and its offsets are read one by
/// one.
const ENDED_BYTES_MAX: usize = 1 << 20;

#[derive(Debug)]
pub(super) struct Index {
    open: OpenBlock,
    ended: Vec<Block>,
}

impl<S: BuildHasher + Clone> PartitionQueues<S> {
    /// Starts an index at the head, in blocks of at most `block_offsets`.
    pub fn keep_index(&mut self, block_offsets: Offset) {
        self.index = Some(Index { open: OpenBlock::new(self.head, block_offsets), ended: Vec::new() });
    }

    /// Lists the record at the head for a queue that is behind.
    pub(super) fn note_in_index(&mut self, offset: Offset, slot: QueueSlot) {
        if let Some(index) = &mut self.index {
            index.open.note(offset, slot);
        }
    }

    /// Finishes the open block if it is full.
    pub(super) fn end_full_block(&mut self) {
        if self.index.as_ref().is_some_and(|index| index.open.is_full(self.head)) {
            self.end_block();
        }
    }

    /// Finishes the open block at the head. It is dropped if it is empty and no queue is behind the head.
    pub fn end_block(&mut self) {
        let Some(mut index) = self.index.take() else { return };
        let is_of_use = !index.open.is_empty()
            || self.queues.active().any(|(_, queue)| queue.progress.mode() == Mode::Behind);
        let block = index.open.end(self.head, |slot| self.id(slot));
        index.ended.extend(block.filter(|_| is_of_use));
        while index.ended.iter().map(|block| block.bytes.len()).sum::<usize>() > ENDED_BYTES_MAX {
            index.ended.remove(0);
        }
        self.index = Some(index);
    }

    /// Takes the blocks that were finished since last asked. Store them together with the head, or a later offset, as
    /// the place from which the next owner goes on. An owner that went on from below would hand out records that the
    /// block does not list.
    pub fn take_blocks(&mut self) -> Vec<Block> {
        self.index.as_mut().map(|index| std::mem::take(&mut index.ended)).unwrap_or_default()
    }

    /// Moves a queue behind the head to `to`, because the index lists nothing for it before.
    pub fn pass_to(&mut self, slot: QueueSlot, to: Offset) {
        let to = to.min(self.head);
        if let Some(queue) = self.queue_mut(slot) {
            queue.progress.pass_to(to);
        }
    }
}
