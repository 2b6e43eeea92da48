//! The queues of one partition that wait for a read.

use std::collections::BTreeMap;
use std::ops::Range;
use tidemill_core::partition::Offset;
use tidemill_core::queue::partition::QueueSlot;

/// What is not in memory at the offset of a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    /// The index block that names the next record of the queue.
    Index,
    Record,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Waiter {
    pub(super) slot: QueueSlot,
    pub(super) offset: Offset,
    pub(super) need: Need,
}

/// An entry is outdated if its queue has moved, has no room or is gone.
#[derive(Default)]
pub(super) struct Waiting {
    by_offset: BTreeMap<(Offset, QueueSlot), Need>,
    /// The offset and the number of each entry.
    by_slot: BTreeMap<QueueSlot, (Offset, u64)>,
    /// The offsets by the numbers of their entries, which increase.
    by_age: BTreeMap<u64, Offset>,
}

impl Waiting {
    pub(super) fn insert(&mut self, slot: QueueSlot, offset: Offset, need: Need) {
        if self.by_slot.get(&slot).is_none_or(|(known, _)| *known != offset) {
            self.remove(slot);
            let number = self.by_age.last_key_value().map_or(0, |(last, _)| last + 1);
            self.by_slot.insert(slot, (offset, number));
            self.by_age.insert(number, offset);
        }
        self.by_offset.insert((offset, slot), need);
    }

    pub(super) fn remove(&mut self, slot: QueueSlot) {
        if let Some((offset, number)) = self.by_slot.remove(&slot) {
            self.by_offset.remove(&(offset, slot));
            self.by_age.remove(&number);
        }
    }

    /// The queues that wait in a range, in offset order.
    pub(super) fn within(&self, range: Range<Offset>) -> impl Iterator<Item = Waiter> {
        let entries = self.by_offset.range((range.start, 0)..(range.end.max(range.start), 0));
        entries.map(|(&(offset, slot), &need)| Waiter { slot, offset, need })
    }

    /// The offset of the queue that has waited longest.
    pub(super) fn oldest(&self) -> Option<Offset> {
        self.by_age.first_key_value().map(|(_, offset)| *offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_keeps_its_turn_until_it_moves() {
        let mut waiting = Waiting::default();
        for (slot, offset) in [(7, 900), (3, 10), (5, 500)] {
            waiting.insert(slot, offset, Need::Index);
        }

        waiting.insert(7, 900, Need::Record);
        assert_eq!(waiting.oldest(), Some(900));
        waiting.insert(7, 901, Need::Record);
        assert_eq!(waiting.oldest(), Some(10));
        waiting.remove(3);
        assert_eq!(waiting.oldest(), Some(500));
        assert_eq!(Vec::from_iter(waiting.within(0..1_000).map(|waiter| waiter.offset)), [500, 901]);
    }
}
