//! Finds the next record of a queue in memory.

use super::cached::Records;
use crate::group::partition_run::{PartitionRun, ServedPartition};
use crate::read_budget::ReadBudget;
use std::ops::Range;
use std::sync::Arc;
use tidemill_core::message::Message;
use tidemill_core::partition::Offset;
use tidemill_core::queue::partition::QueueSlot;
use tidemill_core::queue::queue_index::Fingerprint;
use tidemill_core::queue::queue_index::listing::Listing;

/// A part of the queue index.
pub(super) enum IndexPart {
    /// The block that ends at the head.
    Open,
    Listing(Arc<Listing>),
}

/// The lookups for one queue during one turn. It keeps its last results, because the next record is often near.
pub(super) struct QueueLookup {
    pub(super) slot: QueueSlot,
    fingerprint: Option<Fingerprint>,
    listed: Range<Offset>,
    records: Option<Arc<Records>>,
}

impl QueueLookup {
    pub(super) fn new(slot: QueueSlot) -> Self {
        Self { slot, fingerprint: None, listed: 0..0, records: None }
    }

    /// The first offset from `from` on that the queue may need, or the end of an index block that lists none. `None` if
    /// the index must be read.
    pub(super) fn next_listed(
        &mut self,
        served: &mut ServedPartition<'_>,
        from: Offset,
        budget: &ReadBudget,
    ) -> Option<Offset> {
        if self.listed.contains(&from) {
            return Some(from);
        }
        let part = served.index_at(from).or_else(|| served.build_index_at(from, budget))?;
        let end = served.end_of(&part);
        self.listed = self.next_run(served, &part, from).unwrap_or(end..end);
        Some(self.listed.start)
    }

    /// The first consecutive offsets from `from` on that `part` lists for the queue.
    pub(super) fn next_run(
        &mut self,
        served: &ServedPartition<'_>,
        part: &IndexPart,
        from: Offset,
    ) -> Option<Range<Offset>> {
        let queues = &served.owned.queues;
        let IndexPart::Listing(listing) = part else { return queues.open_block()?.next_run(self.slot, from) };
        self.fingerprint = self.fingerprint.or_else(|| queues.id(self.slot).map(Fingerprint::of));
        listing.next_run(self.fingerprint?, from)
    }

    /// The message at an offset below the head, or `Some(None)` if the log has none there. `None` if it must be read.
    pub(super) fn message(&mut self, run: &PartitionRun, offset: Offset) -> Option<Option<Arc<Message>>> {
        let next = if offset >= run.recent.from() {
            run.recent.since(offset).next()
        } else {
            let known = self.records.take().filter(|records| records.range.contains(&offset));
            self.records.insert(known.or_else(|| run.catch_ups.records.get(offset))?).since(offset).first()
        };
        Some(next.filter(|(at, _)| *at == offset).map(|(_, message)| Arc::clone(message)))
    }
}

impl ServedPartition<'_> {
    pub(super) fn index_at(&self, offset: Offset) -> Option<IndexPart> {
        if self.owned.queues.open_block().is_some_and(|open| open.covers(offset)) {
            return Some(IndexPart::Open);
        }
        self.run.catch_ups.listings.get(offset).map(IndexPart::Listing)
    }

    pub(super) fn end_of(&self, part: &IndexPart) -> Offset {
        match part {
            IndexPart::Open => self.owned.queues.head(),
            IndexPart::Listing(listing) => listing.range.end,
        }
    }

    /// Adds the listing for `offset` to the cache, from a block that is not stored yet or from messages in memory.
    fn build_index_at(&mut self, offset: Offset, budget: &ReadBudget) -> Option<IndexPart> {
        let (queues, recent, catch_ups) = (&self.owned.queues, &self.run.recent, &mut self.run.catch_ups);
        if let Some(listing) = queues.unstored_block(offset).and_then(|block| Listing::decode(block).ok()) {
            return Some(IndexPart::Listing(catch_ups.listings.insert(listing, budget)));
        }
        let records = if offset >= recent.from() { None } else { Some(catch_ups.records.get(offset)?) };
        let range = records.as_ref().map_or(recent.from()..queues.head(), |records| records.range.clone());
        // Other queues may need the earlier messages.
        let mut from = range.start.max(catch_ups.listings.end_below(offset));
        loop {
            let listing = match &records {
                Some(records) => queues.list(from..range.end, records.since(from).iter()),
                None => queues.list(from..range.end, recent.since(from)),
            };
            from = listing.range.end;
            let listing = catch_ups.listings.insert(listing, budget);
            if from > offset {
                return Some(IndexPart::Listing(listing));
            }
        }
    }
}
