//! The [moved records](crate::moved) of a partition.

use super::OwnedPartition;
use crate::moved::MovedBlocks;
use crate::partition::Offset;
use std::hash::BuildHasher;

impl<S: BuildHasher + Clone> OwnedPartition<S> {
    #[must_use]
    pub fn moved(&self) -> &MovedBlocks {
        &self.moved
    }

    pub fn change_moved<T>(&mut self, change: impl FnOnce(&mut MovedBlocks) -> T) -> T {
        let result = change(&mut self.moved);
        self.queues.set_moved_to(self.moved.boundary());
        result
    }

    /// The message log starts at `start`. If that is above the moved records, the queues lose all messages below it.
    pub fn handle_log_start(&mut self, start: Offset) {
        if start > self.moved.boundary() {
            self.queues.handle_log_start(start);
        }
    }
}
