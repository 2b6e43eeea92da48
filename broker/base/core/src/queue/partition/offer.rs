//! Offers records to queues. A record at the head goes to all matching queues. A record from a catch-up read goes to
//! one queue.

use super::{DeadLetter, HandOut, PartitionQueues, QueueSlot};
use crate::message::Message;
use crate::partition::Offset;
use crate::partition::QueueKind;
use crate::queue::backlog::CountedMessage;
use crate::queue::denials::{Denials, FilterSource};
use crate::queue::limits::DropReason;
use crate::queue::progress::{Disposition, Mode, Verdict};
use crate::queue::receivers::Sent;
use crate::queue::subscription::Interest;
use crate::topic::TopicFilter;
use std::hash::BuildHasher;
use std::sync::Arc;

/// Matches of one record for which memory is kept. A record may match the subscriptions of every queue.
const MATCHING_KEPT_MAX: usize = 1_024;

/// What came of a record that was read behind the head.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CatchUp {
    /// The queue is past the record and needs the next one.
    Continue,
    /// No receiver has room, or none is there. The record must be offered again.
    Stopped,
    /// The queue has reached the head. It has not taken a record at or above it.
    AtHead,
    /// The queue needs earlier records: read again from [`PartitionQueues::wanted_from`].
    Misplaced,
}

/// A record read behind the head.
#[derive(Debug, Clone, Copy)]
pub struct ReadBehind<'a> {
    /// The log has no record from this offset up to the record's, or none that the queue wants.
    pub from: Offset,
    /// The record's offset.
    pub offset: Offset,
    /// What was published.
    pub message: &'a Arc<Message>,
}

impl<S: BuildHasher + Clone> PartitionQueues<S> {
    /// Offers a record at the head of the partition to all queues. Records must come in offset order; one below the
    /// head was offered before and is ignored. Returns the number of matching subscriptions, as a measure of the work.
    pub fn handle_record(&mut self, offset: Offset, message: &Arc<Message>, now_ms: u64) -> usize {
        self.handle_filtered(offset, message, None, now_ms)
    }

    /// Like [`Self::handle_record`], but skips the offline sessions for which `acl` denies the message.
    pub(crate) fn handle_filtered(
        &mut self,
        offset: Offset,
        message: &Arc<Message>,
        acl: Option<FilterSource<'_>>,
        now_ms: u64,
    ) -> usize {
        if offset < self.head {
            return 0;
        }
        self.head = offset + 1;
        let mut matching = std::mem::take(&mut self.matching);
        self.for_each_match(&message.topic, |key| matching.push(key.clone()));
        matching.sort_unstable();
        for same in matching.chunk_by(|one, other| one.0 == other.0) {
            if !acl.is_some_and(|acl| self.drop_denied(same, offset, message, acl)) {
                self.offer_at_head(same, offset, message, now_ms);
            }
        }
        self.end_full_block();
        let matches = matching.len();
        matching.clear();
        if matching.capacity() <= MATCHING_KEPT_MAX {
            self.matching = matching;
        }
        matches
    }

    /// Returns whether the record is dropped for the queue of `matching`.
    fn drop_denied(
        &mut self,
        matching: &[(QueueSlot, TopicFilter)],
        offset: Offset,
        message: &Message,
        acl: FilterSource<'_>,
    ) -> bool {
        let Some(queue) = matching.first().and_then(|(slot, _)| self.queues.get_mut(*slot)) else {
            return false;
        };
        if queue.progress.is_attached() || queue.id.kind != QueueKind::Session {
            if let Some(denials) = &mut queue.denials {
                denials.close();
                queue.denials.take_if(|_| queue.progress.mode() != Mode::Behind);
            }
            return false;
        }
        let filters = matching.iter().map(|(_, filter)| filter);
        // A previous owner may have delivered or counted the record.
        offset >= queue.progress.new_from()
            && queue.progress.counted().is_none_or(|backlog| backlog.counted_to <= offset)
            && queue
                .subscriptions
                .interest_of(filters, &queue.id.name, offset, message)
                .is_some_and(|interest| interest.is_durable())
            && Denials::apply(&mut queue.denials, offset, message, || acl(&queue.id.name))
    }

    /// Offers a record to one queue, of which `matching` has the subscriptions that match.
    fn offer_at_head(
        &mut self,
        matching: &[(QueueSlot, TopicFilter)],
        offset: Offset,
        message: &Arc<Message>,
        now_ms: u64,
    ) {
        let Some(slot) = matching.first().map(|(slot, _)| *slot) else { return };
        let filters = matching.iter().map(|(_, filter)| filter);
        let Some(queue) = self.queues.get_mut(slot) else { return };
        if queue.id.kind == QueueKind::SharedGroup && message.skips_group_queues {
            return;
        }
        let interest = queue.subscriptions.interest_of(filters, &queue.id.name, offset, message);
        let Some(interest) = interest else { return };
        if !interest.is_durable() {
            // It bypasses the window and the backlog, and is not acknowledged.
            let receiver =
                queue.progress.receivers().slot_of(&queue.id.name).filter(|_| offset >= self.qos_0_from);
            let Some(receiver) = receiver else { return };
            let (redelivery, message) = (false, Arc::clone(message));
            return self.hand_outs.push_back(HandOut {
                slot,
                receiver,
                offset,
                interest,
                redelivery,
                message,
            });
        }
        if queue.progress.mode() == Mode::Behind {
            return if queue.progress.is_new(offset) && !message.is_expired(now_ms) {
                self.count(slot, offset, message, now_ms)
            };
        }
        if message.is_expired(now_ms) {
            return self.drop_message(slot, DropReason::Expired, 1);
        }
        let sent = Sent {
            bytes: message.queue_bytes(),
            at_ms: now_ms,
            key: queue.progress.receivers().key_of(message),
        };
        match queue.progress.take_at_head(offset, sent) {
            Verdict::HandOut { receiver, redelivery } => {
                self.dirty.insert(slot);
                let message = Arc::clone(message);
                self.hand_outs.push_back(HandOut { slot, receiver, offset, interest, redelivery, message });
            }
            Verdict::Wait => {
                self.dirty.insert(slot);
                self.count(slot, offset, message, now_ms);
                self.note_lag(slot);
            }
            Verdict::Pass => {}
        }
    }

    /// The log has no record between the last one and `end`.
    pub fn handle_end(&mut self, end: Offset) {
        self.head = self.head.max(end);
    }

    /// Offers a record behind the head to one queue.
    pub fn handle_behind(&mut self, slot: QueueSlot, read: ReadBehind<'_>, now_ms: u64) -> CatchUp {
        let ReadBehind { from, offset, .. } = read;
        if offset >= self.head {
            return self.handle_behind_end(slot, from, offset);
        }
        let wanted = self.wanted_from(slot);
        let Some(queue) = self.queues.get_mut(slot) else {
            return CatchUp::Stopped;
        };
        let Some(missing) = queue.progress.missing_from() else { return CatchUp::AtHead };
        if wanted.unwrap_or(missing) < from {
            return CatchUp::Misplaced;
        }
        let lost = queue.progress.lose_between(from, offset);
        let is_new = queue.progress.is_new(offset);
        self.note_lost(slot, &lost, 0);
        let is_taken =
            if is_new { self.take_new(slot, read, now_ms) } else { self.take_again(slot, read, now_ms) };
        if !is_taken {
            self.note_lag(slot);
            return CatchUp::Stopped;
        }
        if offset + 1 == self.head {
            self.handle_behind_end(slot, self.head, self.head)
        } else {
            CatchUp::Continue
        }
    }

    /// Offers a record for the first time. Returns whether the queue is past it.
    fn take_new(&mut self, slot: QueueSlot, read: ReadBehind<'_>, now_ms: u64) -> bool {
        let ReadBehind { offset, message, .. } = read;
        let is_letter = self.is_dead_letter(message);
        let interest = self.interest(slot, offset, message);
        let Some(queue) = self.queues.get_mut(slot) else { return false };
        let interest =
            interest.filter(|_| queue.id.kind != QueueKind::SharedGroup || !message.skips_group_queues);
        let interest = interest
            .filter(|_| !queue.denials.as_ref().is_some_and(|denials| denials.contains(offset, message)));
        let bytes = message.queue_bytes();
        let limits = self.limits.of(&queue.id);
        match (queue.progress.disposition(offset, message, interest.is_some(), limits, now_ms), interest) {
            (Disposition::Due, Some(interest)) => {
                let is_past = self.hand_out_behind(slot, read, interest, now_ms);
                self.note_near_limit(slot);
                is_past
            }
            (Disposition::Due | Disposition::Unwanted, _) => {
                queue.progress.pass_over(offset, None);
                true
            }
            (Disposition::Dropped(reason), _) => {
                let is_counted = queue.progress.is_next_dropped();
                if reason != DropReason::Expired && is_letter {
                    if !queue.progress.can_add_dead_letter() {
                        return false;
                    }
                    queue.progress.add_dead_letter(offset, bytes, reason);
                    let message = Arc::clone(message);
                    self.dead_letters.push_back(DeadLetter { slot, offset, reason, message });
                } else {
                    queue.progress.pass_over(offset, Some(bytes));
                }
                self.dirty.insert(slot);
                if !is_counted {
                    self.drop_message(slot, reason, 1);
                }
                self.note_near_limit(slot);
                true
            }
        }
    }

    /// Offers a record once more. Returns whether the queue is past it.
    fn take_again(&mut self, slot: QueueSlot, read: ReadBehind<'_>, now_ms: u64) -> bool {
        let ReadBehind { offset, message, .. } = read;
        let deliveries_max = self.limits.default.deliveries_max;
        let Some(queue) = self.queues.get_mut(slot) else { return false };
        if let Some(reason) = queue.progress.dead_reason(offset) {
            return self.dead_letter_open(slot, read, reason);
        }
        if !queue.progress.is_redelivery(offset) {
            return true;
        }
        if queue.progress.count_rejection(offset, message, queue.is_v5) {
            return self.drop_rejected(slot, read);
        }
        if let Some(max) = deliveries_max.filter(|_| !queue.progress.receivers().has(offset)) {
            if !queue.progress.receivers_mut().takes(message) {
                return false;
            }
            if queue.progress.count_delivery(offset) >= max {
                return self.drop_open(slot, read);
            }
        }
        // A delivery that has begun is completed even if the subscription has ended.
        let interest = self.interest(slot, offset, message).unwrap_or_else(Interest::of_ended_subscription);
        self.hand_out_behind(slot, read, interest, now_ms)
    }

    /// Hands out a record if a receiver has room. Returns whether the queue is past it.
    fn hand_out_behind(
        &mut self,
        slot: QueueSlot,
        read: ReadBehind<'_>,
        interest: Interest,
        now_ms: u64,
    ) -> bool {
        let ReadBehind { offset, message, .. } = read;
        let Some(queue) = self.queues.get_mut(slot) else { return false };
        let sent = Sent {
            bytes: message.queue_bytes(),
            at_ms: now_ms,
            key: queue.progress.receivers().key_of(message),
        };
        match queue.progress.take_behind(offset, sent) {
            Verdict::HandOut { receiver, redelivery } => {
                queue.redelivered += u64::from(redelivery);
                self.dirty.insert(slot);
                let message = Arc::clone(message);
                self.hand_outs.push_back(HandOut { slot, receiver, offset, interest, redelivery, message });
                true
            }
            Verdict::Wait => {
                let (bytes, publish_ms) = (message.queue_bytes() as u64, message.publish_time_ms);
                queue.progress.find(CountedMessage { offset, bytes, publish_ms });
                false
            }
            Verdict::Pass => true,
        }
    }

    /// The log has no record from `from` to `end`, for a queue behind the head. Returns the same as for a record there.
    pub fn handle_behind_end(&mut self, slot: QueueSlot, from: Offset, end: Offset) -> CatchUp {
        let (head, wanted) = (self.head, self.wanted_from(slot));
        let Some(queue) = self.queue_mut(slot) else { return CatchUp::Stopped };
        let Some(missing) = queue.progress.missing_from() else { return CatchUp::AtHead };
        if wanted.unwrap_or(missing) < from {
            return CatchUp::Misplaced;
        }
        let lost = queue.progress.lose_between(from, end.min(head));
        let missing = if end >= head { queue.progress.reach_head(head) } else { None };
        if missing.is_some() {
            self.dirty.insert(slot);
        }
        self.note_lost(slot, &lost, missing.unwrap_or(0));
        self.note_near_limit(slot);
        self.note_lag(slot);
        if end >= head { CatchUp::AtHead } else { CatchUp::Continue }
    }
}
