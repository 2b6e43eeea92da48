//! Administration of a partition: the status of consumers, resetting a consumer, and purging.

use super::StreamPartition;
use crate::partition::Offset;
use crate::stream::call::{ConsumerStatus, Refusal};
use crate::stream::key::Part;
use crate::stream::manifest::is_sparse;
use crate::stream::progress::Progress;
use bytestring::ByteString;
use std::ops::{Bound, Range};

impl StreamPartition {
    /// The consumers whose name is `from` or greater, sorted by name.
    pub fn consumers_from(&self, from: &ByteString) -> impl Iterator<Item = ConsumerStatus> {
        let consumers = self.consumers.range::<ByteString, _>((Bound::Included(from), Bound::Unbounded));
        let sparse = if self.consumers.is_empty() { Vec::new() } else { self.sparse_ranges() };
        consumers.map(move |(name, progress)| {
            self.advanced(progress).status(name.clone(), self.manifest.edges.start..self.folded(), &sparse)
        })
    }

    /// The blocks and segments with many unused offsets, each with its message count.
    fn sparse_ranges(&self) -> Vec<(Range<Offset>, u64)> {
        let segments =
            self.manifest.segments.values().map(|one| (one.name.first..one.name.end, one.messages));
        let blocks = self.blocks_below(Offset::MAX).map(|one| (one.first..one.end, one.messages));
        segments.chain(blocks).filter(|(offsets, messages)| is_sparse(offsets, *messages)).collect()
    }

    /// Replaces the consumer with a new one that starts at `offset`.
    ///
    /// # Errors
    ///
    /// [`Refusal::TooManyConsumers`] if it does not exist and cannot be created.
    pub fn reset_consumer(&mut self, name: &ByteString, offset: Offset) -> Result<(), Refusal> {
        if !self.forget(name) && self.consumers.len() >= self.rules.consumers_max {
            return Err(Refusal::TooManyConsumers);
        }
        let mut progress = Progress::default();
        progress.end(0..offset);
        progress.used_ms = self.now.unix_ms;
        self.consumers.insert(name.clone(), progress);
        self.changed.insert(Part::Consumer(name.clone()));
        Ok(())
    }

    /// Deletes all folded messages in the same way as retention.
    pub fn purge(&mut self) {
        self.close_block();
        for name in self.manifest.retain(&self.rules, 0, Offset::MAX, &mut self.changed) {
            self.discard_file(name);
        }
    }
}
