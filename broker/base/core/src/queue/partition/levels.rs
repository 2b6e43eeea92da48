//! Reports the backlogs that flow control must observe, and raises the limits of a queue that can pause its publishers.

use super::{PartitionQueues, Queue, QueueSlot};
use crate::flow::Level;
use crate::queue::backlog::Tally;
use crate::queue::limits::QueueLimits;
use std::hash::BuildHasher;

/// A queue that can pause its publishers holds up to this many times its limits. A pause cannot stop the records that are
/// already in the log, and the owner can be far behind their acknowledgements. A full queue must also grow to start a pause.
const LIMIT_FACTOR_WITH_DELAY: u64 = 10;

/// The state of a queue in flow control.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pacing {
    /// The queue is reported only when its backlog is high.
    Unobserved,
    /// Every change of the backlog is reported. The queue has delay time left.
    CanPause,
    /// Every change of the backlog is reported. The queue has no delay time left.
    Exhausted,
}

impl Queue {
    /// The limits above which the queue drops messages now.
    pub(super) fn drop_limits(&self, limits: &QueueLimits) -> QueueLimits {
        let can_pause = self.pacing == Pacing::CanPause && self.progress.is_attached();
        let raise =
            |limit: u64| if can_pause { limit.saturating_mul(LIMIT_FACTOR_WITH_DELAY) } else { limit };
        QueueLimits { messages: raise(limits.messages), bytes: raise(limits.bytes), ..*limits }
    }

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
        if queue.pacing != Pacing::Unobserved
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

    /// Records the decision of flow control about a level from [`Self::poll_level`].
    pub fn set_pacing(&mut self, slot: QueueSlot, pacing: Pacing) {
        if let Some(queue) = self.queue_mut(slot) {
            queue.pacing = pacing;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixture::{Queues, filter, id, message, receiver, subscription};
    use super::*;

    #[test]
    fn only_a_connected_queue_with_delay_time_exceeds_its_limit() {
        for (pacing, is_connected, expected) in
            [(Pacing::CanPause, true, 30), (Pacing::CanPause, false, 3), (Pacing::Exhausted, true, 3)]
        {
            let limits = QueueLimits { messages: 3, ..QueueLimits::NONE };
            let mut queues = Queues::new(0, Default::default()).with_limits(limits);
            let slot = queues.create(id("c"));
            queues.subscribe(slot, filter("t"), subscription(0, None));
            if is_connected {
                queues.add_receiver(slot, receiver(1, &[]), 0);
            }
            queues.set_pacing(slot, pacing);

            for offset in 0..100 {
                queues.handle_record(offset, &message("t"), 0);
            }

            assert_eq!(queues.standing(slot).unwrap().waiting.messages, expected, "{pacing:?}");
        }
    }
}
