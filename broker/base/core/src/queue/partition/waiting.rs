//! Counts and limits the backlogs of a partition's queues.

use super::{PartitionQueues, QueueSlot};
use crate::attach::QueueId;
use crate::message::Message;
use crate::partition::Offset;
use crate::queue::backlog::{CountedMessage, Tally};
use crate::queue::limits::{DropReason, Drops, QueuePolicy};
use std::hash::BuildHasher;

/// The state of one queue, for an administrator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct QueueStatus {
    /// Messages that were not handed out yet, without dropped ones.
    pub waiting: Tally,
    /// A lower bound of the publish time of the oldest waiting message, milliseconds since the Unix epoch.
    pub oldest_ms: Option<u64>,
    /// Number of messages at the receivers.
    pub in_flight: usize,
    /// Number of messages that were handed out and are not acknowledged, in flight or not.
    pub open: usize,
    /// How many of them were moved to the backlog log.
    pub parked: usize,
    /// Number of repeated deliveries since the queue was loaded.
    pub redelivered: u64,
    /// Time of the last acknowledgement since the queue was loaded, milliseconds since the Unix epoch.
    pub acked_ms: Option<u64>,
    /// Messages dropped since the queue was loaded.
    pub drops: Drops,
}

impl<S: BuildHasher + Clone> PartitionQueues<S> {
    /// The state of a queue.
    #[must_use]
    pub fn status(&self, slot: QueueSlot) -> Option<QueueStatus> {
        let queue = self.queue(slot)?;
        let progress = &queue.progress;
        Some(QueueStatus {
            waiting: progress.waiting(),
            oldest_ms: progress.oldest_waiting_ms(),
            in_flight: progress.receivers().in_flight_count(),
            open: progress.open_count() - progress.dead_count(),
            parked: progress.open_below(self.moved_to),
            redelivered: queue.redelivered,
            acked_ms: (queue.acked_ms > 0).then_some(queue.acked_ms),
            drops: queue.drops.total(),
        })
    }

    /// Counts a record that arrived at the head for a queue that is behind.
    pub(super) fn count(&mut self, slot: QueueSlot, offset: Offset, message: &Message, now_ms: u64) {
        let Some(queue) = self.queues.get_mut(slot) else { return };
        let bytes = message.queue_bytes() as u64;
        let passing = CountedMessage { offset, bytes, publish_ms: message.publish_time_ms };
        let limits = queue.drop_limits(self.limits.of(&queue.id), bytes, now_ms);
        let dropped_now = queue.progress.count(passing, &limits);
        let is_refused = dropped_now.is_some() && self.limits.default.policy == QueuePolicy::DropNewest;
        if !is_refused {
            self.note_in_index(offset, slot);
        }
        self.counted.insert(slot);
        if let Some((reason, messages)) = dropped_now {
            self.drop_message(slot, reason, messages);
            self.note_lag(slot);
        }
        self.note_near_limit(slot);
    }

    pub(super) fn drop_message(&mut self, slot: QueueSlot, reason: DropReason, messages: u64) {
        if let Some(queue) = self.queues.get_mut(slot) {
            self.reports.note_drop(slot, queue, reason, messages);
        }
    }

    /// Queues that have dropped their first message at a limit since last asked, and at which limit. A queue is
    /// reported again after it has drained to 3/5.
    pub fn take_at_limit(&mut self) -> Vec<(QueueId, DropReason)> {
        let at_limit = self.reports.take_at_limit();
        at_limit.into_iter().filter_map(|(slot, reason)| Some((self.id(slot)?.clone(), reason))).collect()
    }

    /// Drops what has waited too long, as far as that is known without reading the log; the rest is found when it is
    /// read. A queue of which nothing is left goes to the head. Visits the active queues.
    pub fn drop_old(&mut self, now_ms: u64) {
        if !self.limits.can_limit_age() {
            return;
        }
        for slot in self.queues.active_slots() {
            let Some(limits) = self.queue(slot).map(|queue| *self.limits.of(&queue.id)) else { continue };
            let head = self.head;
            let Some(queue) = self.queue_mut(slot) else { continue };
            let messages = queue.progress.drop_old(&limits, now_ms);
            if messages > 0 {
                let is_at_head = queue.progress.waiting().messages == 0
                    && !queue.progress.is_next_dropped()
                    && queue.progress.reach_head(head).is_some();
                if is_at_head {
                    self.dirty.insert(slot);
                }
                self.counted.insert(slot);
                self.drop_message(slot, DropReason::Age, messages);
                self.note_near_limit(slot);
                self.note_lag(slot);
            }
        }
    }

    /// Call it after the backlog of a queue has changed.
    pub(super) fn note_near_limit(&mut self, slot: QueueSlot) {
        self.note_level(slot);
        let Some(queue) = self.queues.get_mut(slot) else { return };
        let limits = self.limits.of(&queue.id);
        self.reports.note_backlog(slot, queue, limits);
    }

    /// Compares the restored backlogs with the limits. Call it after all limits are set.
    pub fn note_restored_backlogs(&mut self) {
        for slot in self.queues.active_slots() {
            self.note_near_limit(slot);
        }
        // The previous owner has reported these queues.
        self.reports.take_near_limit();
    }

    /// Queues that have passed 4/5 of a limit since last asked, with what waits in them.
    pub fn take_near_limit(&mut self) -> Vec<(QueueId, Tally)> {
        let near = self.reports.take_near_limit();
        let status = |slot: QueueSlot| {
            let queue = self.queue(slot)?;
            Some((queue.id.clone(), queue.progress.waiting()))
        };
        near.into_iter().filter_map(status).collect()
    }

    /// Number of queues that have passed 4/5 of a limit and have not drained since.
    #[must_use]
    pub fn near_limit_count(&self) -> usize {
        self.reports.near_limit_count()
    }

    /// The numbers of waiting messages of the `count` fullest queues, largest first. Visits the active queues.
    #[must_use]
    pub fn largest(&self, count: usize) -> Vec<u64> {
        self.largest_backlogs(None, count).iter().map(|(_, queue)| queue.waiting.messages).collect()
    }
}
