//! Converts the undeliverable messages of a partition's queues to dead letters.

use super::offer::ReadBehind;
use super::{DeadLetter, PartitionQueues, QueueSlot};
use crate::message::Message;
use crate::partition::Offset;
use crate::queue::limits::{DropReason, QueuePolicy};
use crate::session::exactly_once::NO_RECORD;
use std::hash::BuildHasher;
use std::sync::Arc;

/// User property by which a dead letter is recognised. It never becomes another one.
pub const DEAD_LETTER_REASON: &str = "dead-letter-reason";

/// Whether `message` is a dead letter.
#[must_use]
pub fn has_dead_letter_reason(message: &Message) -> bool {
    let properties = message.properties.as_deref();
    properties.is_some_and(|one| one.user_properties.iter().any(|(name, _)| name == DEAD_LETTER_REASON))
}

impl<S: BuildHasher + Clone> PartitionQueues<S> {
    /// Whether a dead letter is made of a message that is dropped.
    pub(super) fn is_dead_letter(&self, message: &Message) -> bool {
        self.limits.default.policy == QueuePolicy::DeadLetter && !has_dead_letter_reason(message)
    }

    /// The next dead letter to publish.
    pub fn poll_dead_letter(&mut self) -> Option<DeadLetter> {
        self.dead_letters.pop_front()
    }

    /// The dead letter at `offset` is durable, or can never be published: the queue is done with it.
    pub fn handle_dead_letter_stored(&mut self, slot: QueueSlot, offset: Offset) {
        if self.queue_mut(slot).is_some_and(|queue| queue.progress.dead_letters_stored(offset)) {
            self.dirty.insert(slot);
            self.note_lag(slot);
        }
    }

    /// The dead letter at `offset` was not published: its record is to be read and offered again.
    pub fn handle_dead_letter_failed(&mut self, slot: QueueSlot, offset: Offset) {
        if self.queue_mut(slot).is_some_and(|queue| queue.progress.exhume(offset)) {
            self.note_lag(slot);
        }
    }

    pub(super) fn dead_letter_open(
        &mut self,
        slot: QueueSlot,
        read: ReadBehind<'_>,
        reason: DropReason,
    ) -> bool {
        let ReadBehind { offset, message, .. } = read;
        let Some(queue) = self.queue_mut(slot).filter(|queue| queue.progress.can_add_dead_letter()) else {
            return false;
        };
        queue.progress.add_dead_letter(offset, message.queue_bytes(), reason);
        self.dirty.insert(slot);
        let message = Arc::clone(message);
        self.dead_letters.push_back(DeadLetter { slot, offset, reason, message });
        true
    }

    /// Drops a message that was delivered too often. Returns whether the queue is past it.
    pub(super) fn drop_open(&mut self, slot: QueueSlot, read: ReadBehind<'_>) -> bool {
        self.end_deliveries(slot, read, self.is_dead_letter(read.message))
    }

    /// As [`Self::drop_open`], for a message on which receivers disconnect. It becomes a dead letter with every policy.
    pub(super) fn drop_rejected(&mut self, slot: QueueSlot, read: ReadBehind<'_>) -> bool {
        let message = &Arc::new(read.message.with_acceptable_properties());
        self.end_deliveries(slot, ReadBehind { message, ..read }, !has_dead_letter_reason(message))
    }

    /// As [`Self::drop_rejected`], for a message from memory. A failed dead letter is not retried.
    pub(crate) fn drop_rejected_live(&mut self, slot: QueueSlot, message: &Message) {
        let reason = DropReason::MaxDeliveries;
        self.drop_message(slot, reason, 1);
        if !has_dead_letter_reason(message) {
            let message = Arc::new(message.with_acceptable_properties());
            self.dead_letters.push_back(DeadLetter { slot, offset: NO_RECORD, reason, message });
        }
    }

    fn end_deliveries(&mut self, slot: QueueSlot, read: ReadBehind<'_>, is_letter: bool) -> bool {
        let reason = DropReason::MaxDeliveries;
        if is_letter {
            if !self.dead_letter_open(slot, read, reason) {
                return false;
            }
        } else {
            if let Some(queue) = self.queue_mut(slot) {
                queue.progress.drop_oldest(read.offset);
            }
            self.dirty.insert(slot);
        }
        self.dropped.push((slot, read.offset));
        self.drop_message(slot, reason, 1);
        true
    }

    /// Messages dropped since last asked after they had been handed out. No receiver gets them again.
    pub fn take_dropped(&mut self) -> Vec<(QueueSlot, Offset)> {
        std::mem::take(&mut self.dropped)
    }

    /// Forgets what a queue that goes has dropped.
    pub(super) fn forget_dropped(&mut self, slot: QueueSlot) {
        self.dead_letters.retain(|letter| letter.slot != slot);
        self.dropped.retain(|(of, _)| *of != slot);
    }
}
