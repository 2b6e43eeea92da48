//! Decides when the records of all blocks are selected and written again. A log is trimmed only at its start, so one
//! needed record keeps all later blocks.
//!
//! Each rule needs a factor of two since the last rewrite, so the bytes of all rewrites are proportional to those that
//! were moved.

use super::MovedBlocks;
use super::block::MovedBlock;
use crate::queue::backlog::Tally;

/// What a block costs apart from its records. With it, many small blocks are merged.
const BLOCK_COST: u64 = 4 << 10;

/// The most that the queues below the boundary have had since the last rewrite.
#[derive(Debug, Clone, Copy, Default)]
pub struct Peak(Tally);

impl Peak {
    /// For a new owner. Each record was needed by at least one queue.
    #[must_use]
    pub fn of(moved: &MovedBlocks) -> Self {
        let sum = |sum: Tally, size: Tally| Tally {
            messages: sum.messages + size.messages,
            bytes: sum.bytes + size.bytes,
        };
        Self(moved.since(0).map(|block| block.size).fold(Tally::default(), sum))
    }

    /// A block was removed without a rewrite.
    pub fn subtract(&mut self, block: &MovedBlock) {
        self.0.messages = self.0.messages.saturating_sub(block.size.messages);
        self.0.bytes = self.0.bytes.saturating_sub(block.size.bytes);
    }

    pub fn raise(&mut self, owed: Tally) {
        self.0 = Tally { messages: self.0.messages.max(owed.messages), bytes: self.0.bytes.max(owed.bytes) };
    }

    /// Whether the blocks have doubled, or what the queues are `owed` has halved.
    pub fn is_rewrite_due(&mut self, moved: &MovedBlocks, owed: Tally) -> bool {
        self.raise(owed);
        let cost = |is_base| -> u64 {
            let blocks = moved.since(0).filter(|block| block.is_base == is_base);
            blocks.map(|block| block.size.bytes + BLOCK_COST).sum()
        };
        let (base, added) = (cost(true), cost(false));
        let has_halved = owed.messages * 2 < self.0.messages || owed.bytes * 2 < self.0.bytes;
        base + added > 0 && (added >= base || has_halved)
    }
}
