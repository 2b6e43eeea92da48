//! What an owner needs from its queues to [move](crate::moved) their old records.

use super::{PartitionQueues, QueueSlot};
use crate::moved::selection::Expired;
use crate::partition::Offset;
use crate::queue::backlog::Tally;
use crate::queue::limits::DropReason;
use crate::transfer::SourceQueue;
use std::hash::BuildHasher;

/// The slots that one call of [`PartitionQueues::copy_below`] visits.
const COPIED_MAX: QueueSlot = 2_048;

impl<S: BuildHasher + Clone> PartitionQueues<S> {
    /// The records below `boundary` were moved.
    pub(crate) fn set_moved_to(&mut self, boundary: Offset) {
        self.moved_to = boundary;
    }

    /// An estimate of the moved messages of all queues. Unacknowledged ones have no size. Visits the active queues.
    #[must_use]
    pub fn moved_backlog(&self) -> Tally {
        let mut sum = Tally::default();
        for (_, queue) in self.queues.active() {
            let backlog = queue.progress.counted().filter(|_| queue.progress.new_from() < self.moved_to);
            let waiting = backlog.map(|backlog| backlog.unread_below(self.moved_to)).unwrap_or_default();
            sum.messages += waiting.messages + queue.progress.open_below(self.moved_to) as u64;
            sum.bytes += waiting.bytes;
        }
        sum
    }

    /// Copies some of the queues that need records below `end`, starting at the slot `from`. Returns the slot at which to
    /// continue, or `None` after the last one.
    pub fn copy_below(
        &self,
        end: Offset,
        from: QueueSlot,
        copies: &mut Vec<SourceQueue>,
    ) -> Option<QueueSlot> {
        let next = from.saturating_add(COPIED_MAX);
        let queues = (from..next).filter_map(|slot| self.queue(slot));
        copies.extend(queues.filter(|queue| queue.progress.floor(self.head) < end).map(|queue| {
            SourceQueue::of(queue.id.clone(), queue.progress.stored(), &queue.subscriptions, self.head)
        }));
        self.queues.range().contains(&next).then_some(next)
    }

    /// Drops the expired messages at the start of a backlog, unless the queue has moved since they were found.
    pub fn drop_expired(&mut self, Expired { queue, offsets, size }: Expired) {
        let Some(slot) = self.slot(&queue) else { return };
        if self.queue_mut(slot).is_some_and(|queue| queue.progress.pass_expired(offsets, size)) {
            self.dirty.insert(slot);
            self.drop_message(slot, DropReason::Expired, size.messages);
            self.note_near_limit(slot);
            self.note_lag(slot);
        }
    }
}
