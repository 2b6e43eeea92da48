//! The newest messages of a partition, kept so that a queue that fell behind a little needs no reader.

use std::collections::VecDeque;
use std::sync::Arc;
use tidemill_core::message::Message;
use tidemill_core::partition::Offset;

const MESSAGES_MAX: usize = 1_024;
const BYTES_MAX: usize = 4 << 20;

/// Every message of the partition from `from` up to the head.
pub(super) struct Recent {
    from: Offset,
    messages: VecDeque<(Offset, Arc<Message>)>,
    bytes: usize,
}

impl Recent {
    /// Empty; messages will come from `from` on.
    pub(super) fn new(from: Offset) -> Self {
        Self { from, messages: VecDeque::new(), bytes: 0 }
    }

    /// The lowest offset from which on it has everything.
    pub(super) fn from(&self) -> Offset {
        self.from
    }

    /// Adds the message at the head; drops the oldest beyond the bounds.
    pub(super) fn push(&mut self, offset: Offset, message: Arc<Message>) {
        self.bytes += message.queue_bytes();
        self.messages.push_back((offset, message));
        while self.messages.len() > MESSAGES_MAX || self.bytes > tidemill_runtime::memory::scaled(BYTES_MAX) {
            let Some((offset, message)) = self.messages.pop_front() else { return };
            self.bytes -= message.queue_bytes();
            self.from = offset + 1;
        }
    }

    /// The messages at `from` or later, in order.
    pub(super) fn since(&self, from: Offset) -> impl Iterator<Item = &(Offset, Arc<Message>)> {
        self.messages.range(self.messages.partition_point(|(offset, _)| *offset < from)..)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use tidemill_core::packet::QoS;
    use tidemill_core::topic::TopicName;

    fn message(payload_bytes: usize, publisher_bytes: usize) -> Arc<Message> {
        let topic = TopicName::parse("t").unwrap();
        let payload = Bytes::from(vec![0; payload_bytes]);
        Arc::new(Message::new(topic, payload, QoS::AtLeastOnce, "p".repeat(publisher_bytes).into(), 0))
    }

    #[test]
    fn it_keeps_the_newest_messages_within_its_bounds_whatever_makes_them_large() {
        for (payload_bytes, publisher_bytes, expected) in
            [(0, 1, MESSAGES_MAX), (1 << 20, 1, 3), (0, 60_000, BYTES_MAX / 60_001), (BYTES_MAX, 1, 0)]
        {
            let message = message(payload_bytes, publisher_bytes);
            let mut recent = Recent::new(0);

            for offset in 0..2_000 {
                recent.push(offset, Arc::clone(&message));
            }

            let kept: Vec<Offset> = recent.since(0).map(|(offset, _)| *offset).collect();
            assert_eq!(kept.len(), expected);
            assert_eq!(kept, (recent.from()..2_000).collect::<Vec<_>>(), "without a gap up to the head");
        }
    }
}
