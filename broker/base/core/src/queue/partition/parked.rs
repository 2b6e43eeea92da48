//! The parked messages of a partition. They are kept in memory and in the state store instead of the log.

use super::offer::ReadBehind;
use super::{PartitionQueues, QueueSlot};
use crate::attach::QueueId;
use crate::message::Message;
use crate::partition::Offset;
use crate::queue::subscription::Interest;
use std::hash::BuildHasher;
use std::sync::Arc;

/// Bytes of parked messages of one partition; what is beyond it stays in the log.
pub const PARKED_BYTES_MAX: usize = 16 << 20;

impl<S: BuildHasher + Clone> PartitionQueues<S> {
    /// What receivers have had since `before_ms` or longer, at most `limit` messages. Visits the active queues.
    #[must_use]
    pub fn overdue(&self, before_ms: u64, limit: usize) -> Vec<(QueueSlot, Offset)> {
        let mut overdue = Vec::new();
        for (slot, queue) in self.queues.active() {
            let room = limit.saturating_sub(overdue.len());
            overdue.extend(queue.progress.overdue(before_ms).take(room).map(|offset| (slot, offset)));
        }
        overdue
    }

    /// Keeps a message that is at a receiver outside the log, so that the log can be trimmed. Returns the id of its
    /// queue: the message must be stored under it in the same commit as the cursor. Returns `None` if the message is
    /// acknowledged already, or if there is no room.
    pub fn park(&mut self, slot: QueueSlot, offset: Offset, message: &Arc<Message>) -> Option<QueueId> {
        let bytes = message.queue_bytes();
        if self.parked_bytes + bytes > PARKED_BYTES_MAX {
            return None;
        }
        let queue = self.queue_mut(slot).filter(|queue| queue.progress.is_open(offset))?;
        let id = queue.id.clone();
        queue.progress.park(offset).then(|| {
            self.parked.insert((slot, offset), Arc::clone(message));
            self.parked_bytes += bytes;
            self.dirty.insert(slot);
            id
        })
    }

    /// Adds a parked message as it was stored.
    pub fn restore_parked(&mut self, slot: QueueSlot, offset: Offset, message: Arc<Message>) {
        let Some(queue) = self.queue_mut(slot) else { return };
        queue.progress.restore_parked(offset);
        self.parked_bytes += message.queue_bytes();
        self.parked.insert((slot, offset), message);
    }

    /// The offsets of a queue's parked messages, in order.
    #[must_use]
    pub fn parked(&self, slot: QueueSlot) -> Vec<Offset> {
        self.parked.range((slot, 0)..=(slot, Offset::MAX)).map(|((_, offset), _)| *offset).collect()
    }

    /// Size of all parked messages.
    #[must_use]
    pub fn parked_bytes(&self) -> usize {
        self.parked_bytes
    }

    /// Parked messages that were acknowledged since last asked: their keys are to be deleted.
    pub fn take_unparked(&mut self) -> Vec<(QueueId, Offset)> {
        std::mem::take(&mut self.unparked)
    }

    pub(super) fn unpark(&mut self, slot: QueueSlot, offset: Offset) {
        let Some(message) = self.parked.remove(&(slot, offset)) else { return };
        self.parked_bytes -= message.queue_bytes();
        if let Some(id) = self.id(slot).cloned() {
            self.unparked.push((id, offset));
        }
    }

    /// Hands out the parked messages that are next, as far as there is room. They come from memory, because the log may
    /// not have them.
    pub(super) fn hand_out_parked(&mut self, slot: QueueSlot, now_ms: u64) {
        // Bounded: each round hands one out or gives one up.
        while let Some(queue) = self.queues.get_mut(slot)
            && let Some(offset) = queue.progress.next_parked()
            && let Some(message) = self.parked.get(&(slot, offset)).cloned()
            && queue.progress.receivers_mut().takes(&message)
        {
            let read = ReadBehind { from: offset, offset, message: &message };
            if queue.progress.count_rejection(offset, &message, queue.is_v5) {
                if self.drop_rejected(slot, read) {
                    continue;
                }
                return;
            }
            if let Some(max) = self.limits.default.deliveries_max
                && !queue.progress.receivers().has(offset)
                && queue.progress.count_delivery(offset) >= max
            {
                if self.drop_open(slot, read) {
                    continue;
                }
                return;
            }
            let interest =
                self.interest(slot, offset, &message).unwrap_or_else(Interest::of_ended_subscription);
            if !self.hand_out_behind(slot, read, interest, now_ms) {
                return;
            }
        }
    }

    /// Forgets the parked messages of a queue that goes.
    pub(super) fn forget_parked(&mut self, slot: QueueSlot) {
        for offset in self.parked(slot) {
            if let Some(message) = self.parked.remove(&(slot, offset)) {
                self.parked_bytes -= message.queue_bytes();
            }
        }
    }
}
