//! Adds and removes the receivers of a partition's queues, and handles their acknowledgments.

use super::{PartitionQueues, QueueSlot};
use crate::attach::ReceiverId;
use crate::packet::Version;
use crate::partition::Offset;
use crate::queue::progress::ReceiverStart;
use crate::shared::strategy::Strategy;
use std::hash::BuildHasher;

impl<S: BuildHasher + Clone> PartitionQueues<S> {
    /// Sets how the receivers of a queue share its messages. Without that they take turns.
    pub fn share(&mut self, slot: QueueSlot, strategy: Strategy) {
        if let Some(queue) = self.queue_mut(slot) {
            queue.progress.receivers_mut().share(strategy);
        }
    }

    /// Sets the protocol version of the next receiver of a session.
    pub fn set_version(&mut self, slot: QueueSlot, version: Version) {
        if let Some(queue) = self.queue_mut(slot) {
            queue.is_v5 = version.is_v5();
        }
    }

    /// A receiver has so many messages in flight from elsewhere.
    pub fn note_other_load(&mut self, slot: QueueSlot, id: &ReceiverId, messages: u16) {
        if let Some(queue) = self.queue_mut(slot) {
            queue.progress.receivers_mut().note_other_load(id, messages);
        }
    }

    /// Adds a receiver to a queue, in the place of an earlier connection of the same client; see
    /// [`Progress::attach`](crate::queue::progress::Progress::attach).
    pub fn add_receiver(&mut self, slot: QueueSlot, start: ReceiverStart<'_>, now_ms: u64) {
        self.forget_hand_outs(slot, &start.id.client_id);
        let Some(queue) = self.queue_mut(slot) else { return };
        queue.progress.attach(start, now_ms);
        self.note_level(slot);
        if !start.done.is_empty() {
            self.dirty.insert(slot);
        }
        self.note_lag(slot);
    }

    /// A client does not receive any more. What it was not done with is handed out again, also what was not handed over
    /// to it yet.
    pub fn remove_receiver(&mut self, slot: QueueSlot, client_id: &str) {
        self.forget_hand_outs(slot, client_id);
        if let Some(queue) = self.queue_mut(slot)
            && let Some(receiver) = queue.progress.receivers().slot_of(client_id)
        {
            queue.progress.detach(receiver);
            self.note_level(slot);
        }
        self.note_lag(slot);
    }

    fn forget_hand_outs(&mut self, slot: QueueSlot, client_id: &str) {
        let receivers = self.progress(slot).map(|progress| progress.receivers());
        if let Some(receiver) = receivers.and_then(|receivers| receivers.slot_of(client_id)) {
            self.hand_outs.retain(|hand_out| hand_out.slot != slot || hand_out.receiver != receiver);
        }
    }

    /// The receiver `from`, or one that is gone, is done with `offsets`. Unknown and repeated ones change nothing, nor
    /// do those that another receiver has.
    pub fn handle_done(
        &mut self,
        slot: QueueSlot,
        offsets: &[Offset],
        from: Option<&ReceiverId>,
        now_ms: u64,
    ) {
        let Some(queue) = self.queue_mut(slot) else { return };
        let from = from.and_then(|id| queue.progress.receivers().slot(id));
        let mut is_changed = false;
        for offset in offsets {
            is_changed |= queue.progress.finish(*offset, from);
        }
        if !is_changed {
            return;
        }
        queue.acked_ms = now_ms;
        self.dirty.insert(slot);
        self.note_lag(slot);
    }

    pub(super) fn note_lag(&mut self, slot: QueueSlot) {
        if self.wanted_from(slot).is_some_and(|wanted| wanted < self.log_start) {
            self.lose_below_start(slot);
        }
        if self.wanted_from(slot).is_some() {
            self.lagging.insert(slot);
        } else {
            self.lagging.remove(&slot);
        }
    }
}
