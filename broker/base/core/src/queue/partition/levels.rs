//! The limits that apply to a queue now, and the backlogs that flow control must observe.

use super::{PartitionQueues, Queue, QueueSlot};
use crate::flow::Level;
use crate::queue::backlog::Tally;
use crate::queue::limits::QueueLimits;
use std::hash::BuildHasher;

/// A connected queue holds up to this many times its limits. A pause cannot stop the records that are already in the log,
/// and the owner can be far behind their acknowledgements. A full queue must also grow to start a pause.
const CONNECTED_LIMIT_FACTOR: u64 = 10;
/// How long a queue keeps these limits after an interruption, so that its client can reconnect.
const RECONNECT_MS: u64 = 30_000;

/// Whether the client of a queue is connected. It follows from stored state, so every owner derives the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Presence {
    /// Also during a takeover, and until its host has reported to a new owner.
    Connected,
    /// The connection ended without a DISCONNECT from the client, at this time in milliseconds since the Unix epoch.
    Interrupted(u64),
    /// The client sent DISCONNECT.
    Offline,
}

impl Queue {
    /// The limits above which the queue drops messages now. In a backlog that exceeds a lower limit, a new message of
    /// `bytes` replaces one old message.
    pub(super) fn drop_limits(&self, limits: &QueueLimits, bytes: u64, now_ms: u64) -> QueueLimits {
        let factor = match self.presence {
            Presence::Connected => CONNECTED_LIMIT_FACTOR,
            Presence::Interrupted(at_ms) if now_ms < at_ms.saturating_add(RECONNECT_MS) => {
                CONNECTED_LIMIT_FACTOR
            }
            Presence::Interrupted(_) | Presence::Offline => 1,
        };
        let waiting = self.progress.waiting();
        let messages = limits.messages.saturating_mul(factor).max(waiting.messages);
        let (usual, highest) =
            (limits.bytes.saturating_mul(factor), limits.bytes.saturating_mul(CONNECTED_LIMIT_FACTOR));
        let bytes = if waiting.bytes > usual {
            (waiting.bytes + bytes - 1).min(highest).max(waiting.bytes)
        } else {
            usual
        };
        QueueLimits { messages, bytes, ..*limits }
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
        if queue.is_observed || queue.level(self.limits.of(&queue.id)).is_some_and(Level::is_high) {
            self.changed_levels.insert(slot);
        }
    }

    /// The next changed queue that is high or observed. It has no level if it is offline or deleted.
    pub fn poll_level(&mut self) -> Option<(QueueSlot, Option<Level>)> {
        let slot = self.changed_levels.pop_first()?;
        Some((slot, self.queue(slot).and_then(|queue| queue.level(self.limits.of(&queue.id)))))
    }

    /// Sets whether every change of the backlog is reported to [`Self::poll_level`].
    pub fn set_observed(&mut self, slot: QueueSlot, is_observed: bool) {
        if let Some(queue) = self.queue_mut(slot) {
            queue.is_observed = is_observed;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixture::{Queues, filter, id, message, message_of, subscription};
    use super::*;
    use crate::queue::limits::QueuePolicy;

    /// The backlog of a queue with a limit of 3, after each burst of messages.
    fn backlogs(policy: QueuePolicy, bursts: &[(Presence, u64, usize)]) -> Vec<u64> {
        let limits = QueueLimits { messages: 3, policy, ..QueueLimits::NONE };
        let mut queues = Queues::new(0, Default::default()).with_limits(limits);
        let slot = queues.create(id("c"));
        queues.subscribe(slot, filter("t"), subscription(0, None));
        let publish = |&(presence, now_ms, messages)| {
            queues.set_presence(slot, presence);
            for _ in 0..messages {
                queues.handle_record(queues.head(), &message("t"), now_ms);
            }
            queues.status(slot).unwrap().waiting.messages
        };
        bursts.iter().map(publish).collect()
    }

    #[test]
    fn the_limit_is_raised_while_connected_and_for_30_seconds_after_an_interruption() {
        for (presence, now_ms, expected) in [
            (Presence::Connected, 0, 30),
            (Presence::Interrupted(5), 30_004, 30),
            (Presence::Interrupted(5), 30_005, 3),
            (Presence::Offline, 0, 3),
        ] {
            assert_eq!(
                backlogs(QueuePolicy::DropOldest, &[(presence, now_ms, 100)]),
                [expected],
                "{presence:?}"
            );
        }
    }

    #[test]
    fn a_larger_message_replaces_one_message_of_a_backlog_above_the_byte_limit() {
        let limits = QueueLimits { bytes: 5_000, ..QueueLimits::NONE };
        let mut queues = Queues::new(0, Default::default()).with_limits(limits);
        let slot = queues.create(id("c"));
        queues.subscribe(slot, filter("t"), subscription(0, None));

        for (presence, bytes) in [(Presence::Connected, 1_000), (Presence::Offline, 1_003)] {
            queues.set_presence(slot, presence);
            for _ in 0..15 {
                queues.handle_record(queues.head(), &message_of("t", bytes), 0);
            }
            assert_eq!(queues.status(slot).unwrap().waiting.messages, 15);
        }
    }

    #[test]
    fn a_falling_limit_stops_the_growth_and_evicts_no_excess() {
        for policy in [QueuePolicy::DropOldest, QueuePolicy::DropNewest, QueuePolicy::DeadLetter] {
            let bursts =
                [(Presence::Connected, 0, 15), (Presence::Offline, 0, 1), (Presence::Offline, 0, 100)];

            assert_eq!(backlogs(policy, &bursts), [15, 15, 15], "{policy:?}");
        }
    }
}
