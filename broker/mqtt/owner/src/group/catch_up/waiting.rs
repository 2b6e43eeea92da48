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
    by_slot: BTreeMap<QueueSlot, Offset>,
}

impl Waiting {
    pub(super) fn insert(&mut self, slot: QueueSlot, offset: Offset, need: Need) {
        self.remove(slot);
        self.by_slot.insert(slot, offset);
        self.by_offset.insert((offset, slot), need);
    }

    pub(super) fn remove(&mut self, slot: QueueSlot) {
        if let Some(offset) = self.by_slot.remove(&slot) {
            self.by_offset.remove(&(offset, slot));
        }
    }

    /// The queues that wait in a range, in offset order.
    pub(super) fn within(&self, range: Range<Offset>) -> impl Iterator<Item = Waiter> {
        let entries = self.by_offset.range((range.start, 0)..(range.end.max(range.start), 0));
        entries.map(|(&(offset, slot), &need)| Waiter { slot, offset, need })
    }

    /// The offset of the next queue in slot order, which starts again after the last slot.
    pub(super) fn after_slot(&self, slot: QueueSlot) -> Option<(QueueSlot, Offset)> {
        let next = self.by_slot.range(slot + 1..).next().or_else(|| self.by_slot.first_key_value());
        next.map(|(slot, offset)| (*slot, *offset))
    }
}
