//! Reports the backlogs that flow control must observe.

use super::{PartitionQueues, Queue, QueueSlot};
use crate::flow::Level;
use crate::queue::backlog::Tally;
use crate::queue::limits::QueueLimits;
use std::hash::BuildHasher;

impl Queue {
    /// `None` without a receiver, because an offline session never delays a publisher.
    fn level(&self, limits: &QueueLimits) -> Option<Level> {
        let limits = Tally { messages: limits.messages, bytes: limits.bytes };
        self.progress.is_attached().then(|| Level { backlog: self.progress.waiting(), limits })
    }
}

impl<S: BuildHasher + Clone> PartitionQueues<S> {
    /// Call it after the backlog or the receivers of a queue have changed.
    pub(super) fn note_level(&mut self, slot: QueueSlot) {
        let Some(queue) = self.queues.get(slot) else { return };
        if queue.is_observed
            || queue.level(self.tenants.of(&queue.id, &self.limits)).is_some_and(Level::is_high)
        {
            self.changed_levels.insert(slot);
        }
    }

    /// The next changed queue that is high or observed. It has no level if it is offline or deleted.
    pub fn poll_level(&mut self) -> Option<(QueueSlot, Option<Level>)> {
        let slot = self.changed_levels.pop_first()?;
        Some((slot, self.queue(slot).and_then(|queue| queue.level(self.tenants.of(&queue.id, &self.limits)))))
    }

    /// Sets whether [`Self::poll_level`] reports every change of a queue.
    pub fn set_observed(&mut self, slot: QueueSlot, is_observed: bool) {
        if let Some(queue) = self.queue_mut(slot) {
            queue.is_observed = is_observed;
        }
    }
}
