//! Handles lost and duplicate records. The queues continue, and each queue counts its lost messages.

use super::{PartitionQueues, QueueSlot};
use crate::attach::QueueId;
use crate::message::Message;
use crate::partition::Offset;
use crate::queue::limits::DropReason;
use std::hash::BuildHasher;

impl<S: BuildHasher + Clone> PartitionQueues<S> {
    /// The log starts at `start`, because somebody has deleted what was below. Queues that needed it lose it and go on
    /// from there. Looks at all queues.
    pub fn handle_log_start(&mut self, start: Offset) {
        if start <= self.log_start {
            return;
        }
        self.log_start = start;
        if !self.is_empty() {
            self.reports.note_unread_loss(start.saturating_sub(self.head));
        }
        self.head = self.head.max(start);
        for slot in self.queues.range() {
            self.lose_below_start(slot);
            self.note_lag(slot);
        }
    }

    /// The log has lost the offsets `from..to`, and does not reuse them. Counts the backlog that each queue had there.
    /// Unacknowledged messages are counted at their redelivery.
    pub fn handle_skipped(&mut self, from: Offset, to: Offset) {
        for slot in self.queues.range().take_while(|_| from < to) {
            let Some(queue) = self.queue_mut(slot) else { continue };
            let waiting = queue.progress.lose_skipped(from, to);
            self.note_lost(slot, &[], waiting);
            self.note_lag(slot);
        }
    }

    /// A queue loses what it would read below the start of the log.
    pub(super) fn lose_below_start(&mut self, slot: QueueSlot) {
        let start = self.log_start;
        let Some(queue) = self.queue_mut(slot) else { return };
        let open = queue.progress.lose_between(0, start);
        let waiting = queue.progress.lose_waiting(start);
        self.note_lost(slot, &open, waiting);
    }

    /// Lets disconnected sessions go of messages that they have not acknowledged and that the log does not have any
    /// more, so that these do not keep the log from being trimmed. Visits the active queues.
    pub fn forget_lost(&mut self) {
        let start = self.log_start;
        if start == 0 {
            return;
        }
        for slot in self.queues.active_slots() {
            let Some(queue) = self.queue_mut(slot) else { continue };
            let open = queue.progress.lose_open(start);
            self.note_lost(slot, &open, 0);
        }
    }

    /// The log has lost everything from `from` on, and other records get these offsets. All queues are set back: they lose
    /// what they knew of these offsets, and are offered what is there. Nobody receives from them, and all cursors are to be
    /// stored.
    pub fn lose_from(&mut self, from: Offset) {
        self.head = self.head.min(from);
        self.log_start = self.log_start.min(from);
        self.qos_0_from = self.qos_0_from.min(from);
        self.first_ends.values_mut().for_each(|end| *end = from.min(*end));
        self.hand_outs.clear();
        self.dead_letters.clear();
        self.dropped.clear();
        for slot in self.queues.range() {
            let Some(queue) = self.queue_mut(slot) else { continue };
            let lost = queue.progress.lose_from(from);
            queue.subscriptions.lose_from(from);
            queue.is_idle_stored = false;
            self.note_lost(slot, &[], lost);
            self.dirty.insert(slot);
            self.note_near_limit(slot);
            self.note_lag(slot);
        }
    }

    /// Counts what a queue has lost: open messages by their offsets, and a number of others.
    pub(super) fn note_lost(&mut self, slot: QueueSlot, open: &[Offset], waiting: u64) {
        let lost = open.len() as u64 + waiting;
        if lost == 0 {
            return;
        }
        // Their exchanges are over.
        self.dropped.extend(open.iter().map(|offset| (slot, *offset)));
        self.reports.note_loss(slot, lost);
        self.drop_message(slot, DropReason::Lost, lost);
        self.dirty.insert(slot);
        self.note_near_limit(slot);
    }

    /// One past the highest offset that a queue or a subscription names. Looks at all of them.
    #[must_use]
    pub fn known_end(&self) -> Offset {
        let queues = || self.queues.iter();
        let subscriptions = queues().flat_map(|queue| queue.subscriptions.iter());
        let named = subscriptions.map(|(_, one)| one.last_offset());
        named.chain(queues().map(|queue| queue.progress.new_from())).fold(self.head, Offset::max)
    }

    /// Number of messages, since last asked, that queues needed and the log did not have any more.
    pub fn take_lost(&mut self) -> u64 {
        self.reports.take_lost()
    }

    /// How many messages each queue has lost since last asked.
    pub fn take_losses(&mut self) -> Vec<(QueueId, u64)> {
        let losses = self.reports.take_losses();
        losses.into_iter().filter_map(|(slot, lost)| Some((self.id(slot)?.clone(), lost))).collect()
    }

    /// The record at the head repeats an earlier one, which every queue was offered. No queue gets it, also none that
    /// reads it behind the head. Returns whether all of them could be told; the others deliver it twice.
    pub fn handle_repeat(&mut self, offset: Offset, message: &Message) -> bool {
        if offset < self.head {
            return true;
        }
        self.head = offset + 1;
        let mut matching = Vec::new();
        self.for_each_match(&message.topic, |(slot, _)| matching.push(*slot));
        matching.sort_unstable();
        matching.dedup();
        let mut is_noted = true;
        for slot in matching {
            if let Some(queue) = self.queues.get_mut(slot) {
                is_noted &= queue.progress.skip(offset);
                self.counted.insert(slot);
            }
        }
        self.end_full_block();
        is_noted
    }
}
