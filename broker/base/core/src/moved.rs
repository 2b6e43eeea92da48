//! The records that an owner has moved from the message log to the backlog log. They keep their offsets, so no cursor
//! changes. See decision 0062.
//!
//! A [block](block::MovedBlock) has the needed records of a range of offsets. The state lists the blocks of a partition,
//! and has the *boundary* below which readers use them instead of the message log.

pub mod block;
pub mod builder;
pub mod piece;
pub mod rewrite;
pub mod selection;
#[cfg(test)]
mod tests;

use crate::binary::FormatError;
use crate::partition::Offset;
use block::MovedBlock;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

/// The blocks of one partition. A clone shares them.
///
/// Invariant: blocks do not overlap, and end at or below the boundary.
#[derive(Debug, Clone, Default)]
pub struct MovedBlocks {
    boundary: Offset,
    by_end: Arc<BTreeMap<Offset, Arc<MovedBlock>>>,
    changed: BTreeSet<Offset>,
}

impl MovedBlocks {
    /// A record below this offset is in a block, or no queue needs it.
    #[must_use]
    pub fn boundary(&self) -> Offset {
        self.boundary
    }

    /// The blocks that end above `offset`, in order.
    pub fn since(&self, offset: Offset) -> impl Iterator<Item = &Arc<MovedBlock>> {
        self.by_end.range(offset.saturating_add(1)..).map(|(_, block)| block)
    }

    /// The lowest position of the backlog log that a block needs.
    #[must_use]
    pub fn first_position(&self) -> Option<Offset> {
        self.since(0).map(|block| block.positions.start).min()
    }

    /// Adds a block as it was stored. [`Self::limit_to`] must follow the last one.
    ///
    /// # Errors
    ///
    /// [`FormatError`]: the state is damaged or from a newer version; its partition must not be served.
    pub fn restore(&mut self, end: Offset, value: Bytes) -> Result<(), FormatError> {
        Arc::make_mut(&mut self.by_end).insert(end, Arc::new(MovedBlock::decode(end, value)?));
        Ok(())
    }

    /// Sets the boundary, and removes the blocks above it: after a truncation, other records get their offsets.
    pub fn limit_to(&mut self, boundary: Offset) {
        self.remove(boundary..Offset::MAX);
        self.boundary = boundary;
    }

    /// `blocks` have all needed records of `offsets`, which starts and ends between blocks.
    pub fn replace(&mut self, offsets: Range<Offset>, blocks: Vec<MovedBlock>) {
        self.boundary = self.boundary.max(offsets.end);
        self.remove(offsets);
        for block in blocks {
            self.changed.insert(block.offsets.end);
            Arc::make_mut(&mut self.by_end).insert(block.offsets.end, Arc::new(block));
        }
    }

    /// Removes and returns the blocks whose last record is in `offsets`.
    pub fn remove(&mut self, offsets: Range<Offset>) -> Vec<Arc<MovedBlock>> {
        let within = self.since(offsets.start).take_while(|block| block.offsets.end <= offsets.end);
        let removed: Vec<_> = within.cloned().collect();
        for block in &removed {
            Arc::make_mut(&mut self.by_end).remove(&block.offsets.end);
            self.changed.insert(block.offsets.end);
        }
        removed
    }

    /// The ends and the values of the blocks that have changed since the last call.
    pub fn take_changed(&mut self) -> Vec<(Offset, Option<Bytes>)> {
        let changed = std::mem::take(&mut self.changed).into_iter();
        changed.map(|end| (end, self.by_end.get(&end).map(|block| block.encode()))).collect()
    }
}
