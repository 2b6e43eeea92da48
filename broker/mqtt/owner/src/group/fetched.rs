//! The messages that were read for a lagging queue and not offered to it yet.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use tidemill_core::message::Message;
use tidemill_core::partition::Offset;
use tidemill_core::queue::partition::QueueSlot;
use tidemill_runtime::memory::scaled;

/// The memory for the fetched messages of all queues of a partition that have no reader.
const KEPT_BYTES_MAX: usize = 8 << 20;
/// The estimated size of the record header and the allocations of one message.
const OVERHEAD_BYTES: usize = size_of::<Message>() + 128;

/// The result of one read.
#[derive(Default)]
pub(super) struct Fetched {
    /// Everything below was offered to the queue, from where the reader began.
    pub(super) position: Offset,
    /// Offsets below this that are not in `messages` are not in the log or, if the index was used, not for this queue.
    pub(super) until: Offset,
    pub(super) is_by_index: bool,
    messages: VecDeque<(Offset, Arc<Message>)>,
    bytes: usize,
}

impl Fetched {
    pub(super) fn at(position: Offset) -> Self {
        Self { position, until: position, ..Self::default() }
    }

    pub(super) fn len(&self) -> usize {
        self.messages.len()
    }

    pub(super) fn push(&mut self, offset: Offset, message: Arc<Message>) {
        self.bytes += memory_bytes(&message);
        self.messages.push_back((offset, message));
    }

    pub(super) fn first(&self) -> Option<&(Offset, Arc<Message>)> {
        self.messages.front()
    }

    /// The queue has passed the first message.
    pub(super) fn pass_first(&mut self) {
        if let Some((offset, message)) = self.messages.pop_front() {
            self.position = offset + 1;
            self.bytes -= memory_bytes(&message);
        }
    }

    /// Removes the newest messages that exceed `bytes`. They are read again later.
    fn truncate(&mut self, bytes: usize) {
        while self.bytes > bytes
            && let Some((offset, message)) = self.messages.pop_back()
        {
            self.until = offset;
            self.bytes -= memory_bytes(&message);
        }
        if self.messages.len() < self.messages.capacity() / 2 {
            self.messages.shrink_to_fit();
        }
    }
}

fn memory_bytes(message: &Message) -> usize {
    message.queue_bytes() + OVERHEAD_BYTES
}

/// The fetched messages of the queues that gave their reader to another queue. Without them, each window of a slow
/// client would need a new reader. The queues share [`KEPT_BYTES_MAX`] equally.
#[derive(Default)]
pub(super) struct Kept {
    by_slot: BTreeMap<QueueSlot, Fetched>,
    bytes: usize,
}

impl Kept {
    pub(super) fn remove(&mut self, slot: QueueSlot) -> Option<Fetched> {
        self.by_slot.remove(&slot).inspect(|fetched| self.bytes -= fetched.bytes)
    }

    pub(super) fn insert(&mut self, slot: QueueSlot, mut fetched: Fetched) {
        self.remove(slot);
        let bytes_max = scaled(KEPT_BYTES_MAX);
        let share = bytes_max / (self.by_slot.len() + 1);
        fetched.truncate(share);
        if fetched.messages.is_empty() {
            return;
        }
        self.bytes += fetched.bytes;
        self.by_slot.insert(slot, fetched);
        if self.bytes > bytes_max {
            // Earlier queues got larger shares. Half of a share leaves room for many insertions.
            self.by_slot.retain(|_, fetched| {
                fetched.truncate(share / 2);
                !fetched.messages.is_empty()
            });
            self.bytes = self.by_slot.values().map(|fetched| fetched.bytes).sum();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use tidemill_core::packet::QoS;
    use tidemill_core::topic::TopicName;

    #[test]
    fn queues_that_never_continue_stay_within_the_limit_and_leave_room_for_the_next_one() {
        let topic = TopicName::parse("t").unwrap();
        let message =
            Arc::new(Message::new(topic, Bytes::from(vec![0; 1_000]), QoS::AtLeastOnce, "p".into(), 0));
        let mut kept = Kept::default();

        for slot in 0..500 {
            let mut fetched = Fetched { until: 2_000, ..Fetched::at(0) };
            (0..1_000).for_each(|number| fetched.push(2 * number, Arc::clone(&message)));
            kept.insert(slot, fetched);

            let messages: usize = kept.by_slot.values().map(Fetched::len).sum();
            assert_eq!(kept.bytes, messages * memory_bytes(&message));
            assert!(kept.bytes <= KEPT_BYTES_MAX);
        }

        for slot in 0..500 {
            let fetched = kept.remove(slot).unwrap();
            assert_eq!(fetched.until, 2 * fetched.len() as Offset, "the first removed message is read again");
        }
        assert_eq!(kept.bytes, 0);
    }
}
