//! Finds the records and index blocks of one partition in the broker's cache.

use crate::read_budget::ReadBudget;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Weak};
use tidemill_core::message::Message;
use tidemill_core::partition::Offset;
use tidemill_core::queue::queue_index::listing::Listing;

/// A map of this size is not searched for freed values.
const ENTRIES_MIN: usize = 64;

/// A value that describes a range of offsets.
pub(super) trait Covering: Send + Sync + 'static {
    fn range(&self) -> Range<Offset>;
    /// Passes the value to [`ReadBudget::keep`].
    fn keep(self: &Arc<Self>, budget: &ReadBudget);
}

/// All messages in a range of offsets.
pub(super) struct Records {
    pub(super) range: Range<Offset>,
    pub(super) messages: Vec<(Offset, Arc<Message>)>,
}

impl Records {
    /// The messages at `from` or later.
    pub(super) fn since(&self, from: Offset) -> &[(Offset, Arc<Message>)] {
        &self.messages[self.messages.partition_point(|(offset, _)| *offset < from)..]
    }
}

impl Covering for Records {
    fn range(&self) -> Range<Offset> {
        self.range.clone()
    }

    fn keep(self: &Arc<Self>, budget: &ReadBudget) {
        budget.keep(self.clone(), 0, self.messages.iter().map(|(_, message)| message));
    }
}

impl Covering for Listing {
    fn range(&self) -> Range<Offset> {
        self.range.clone()
    }

    fn keep(self: &Arc<Self>, budget: &ReadBudget) {
        budget.keep(self.clone(), self.memory_bytes(), [].iter());
    }
}

/// Values by offset. The [`ReadBudget`] decides how long they exist.
pub(super) struct Cached<T> {
    /// An entry applies up to the next one, or to the end of its value.
    by_start: BTreeMap<Offset, Weak<T>>,
    /// The number of entries after the last [`Self::prune`].
    live: usize,
}

impl<T> Default for Cached<T> {
    fn default() -> Self {
        Self { by_start: BTreeMap::new(), live: 0 }
    }
}

impl<T: Covering> Cached<T> {
    /// The value that covers `offset`.
    pub(super) fn get(&self, offset: Offset) -> Option<Arc<T>> {
        self.at_or_below(offset).filter(|value| value.range().contains(&offset))
    }

    /// The end of the nearest value below an offset that none covers, or 0.
    pub(super) fn end_below(&self, offset: Offset) -> Offset {
        self.at_or_below(offset).map_or(0, |value| value.range().end.min(offset))
    }

    /// Where the nearest value above `offset` starts.
    pub(super) fn start_above(&self, offset: Offset) -> Option<Offset> {
        self.by_start.range(offset + 1..).find(|(_, value)| value.strong_count() > 0).map(|(start, _)| *start)
    }

    fn at_or_below(&self, offset: Offset) -> Option<Arc<T>> {
        self.by_start.range(..=offset).next_back()?.1.upgrade()
    }

    /// Adds a value, which replaces others in its range.
    pub(super) fn insert(&mut self, value: T, budget: &ReadBudget) -> Arc<T> {
        if self.by_start.len() >= ENTRIES_MIN.max(2 * self.live) {
            self.prune();
        }
        let (range, value) = (value.range(), Arc::new(value));
        if let Some(longer) = self.get(range.end) {
            self.by_start.insert(range.end, Arc::downgrade(&longer));
        }
        self.by_start.extract_if(range.clone(), |_, _| true).for_each(drop);
        self.by_start.insert(range.start, Arc::downgrade(&value));
        value.keep(budget);
        value
    }

    /// Removes the entries whose values were freed.
    pub(super) fn prune(&mut self) {
        self.by_start.retain(|_, value| value.strong_count() > 0);
        self.live = self.by_start.len();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn overlapping_values_hide_no_offset(ranges in prop::collection::vec((0..40_u64, 1..12_u64), 0..12)) {
            let (budget, mut cached) = (ReadBudget::new(1 << 20), Cached::default());
            let ranges = Vec::from_iter(ranges.into_iter().map(|(start, length)| start..start + length));

            for range in &ranges {
                cached.insert(Records { range: range.clone(), messages: Vec::new() }, &budget);
            }

            for offset in 0..60 {
                let newest = ranges.iter().rev().find(|range| range.contains(&offset));
                prop_assert_eq!(cached.get(offset).map(|records| records.range()), newest.cloned());
            }
        }
    }
}
