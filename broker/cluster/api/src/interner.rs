//! Keeps one copy of a large message in memory, although it is read from several partitions or received for many clients.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use tidemill_core::message::Message;

/// A smaller payload takes about as much memory as the state of its delivery.
const PAYLOAD_BYTES_MIN: usize = 512;
/// A table of this size is not searched for freed messages.
const ENTRIES_MIN: usize = 1_024;

/// The large messages that are in memory. It does not keep them there.
#[derive(Debug, Default)]
pub struct Interner(Mutex<Table>);

#[derive(Debug, Default)]
struct Table {
    by_digest: HashMap<u64, Weak<Message>>,
    /// The number of entries after the freed messages were last removed.
    live: usize,
}

impl Interner {
    /// Whether `message` is large enough to be shared.
    #[must_use]
    pub fn applies_to(message: &Message) -> bool {
        message.payload.len() >= PAYLOAD_BYTES_MIN
    }

    /// Replaces `message` with an equal one that is in memory already. Returns whether there was one.
    pub fn intern(&self, message: &mut Arc<Message>) -> bool {
        if !Self::applies_to(message) {
            return false;
        }
        let digest = message.digest();
        let known = self.0.lock().get_or_insert(digest, message);
        known.filter(|known| known == message).map(|known| *message = known).is_some()
    }
}

impl Table {
    fn get_or_insert(&mut self, digest: u64, message: &Arc<Message>) -> Option<Arc<Message>> {
        if self.by_digest.len() >= ENTRIES_MIN.max(2 * self.live) {
            self.by_digest.retain(|_, known| known.strong_count() > 0);
            self.live = self.by_digest.len();
            self.by_digest.shrink_to(ENTRIES_MIN.max(2 * self.live));
        }
        let entry = self.by_digest.entry(digest).or_default();
        let known = entry.upgrade();
        if known.is_none() {
            *entry = Arc::downgrade(message);
        }
        known
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidemill_core::packet::QoS;
    use tidemill_core::topic::TopicName;

    fn interned(interner: &Interner, time_ms: u64, qos: QoS) -> Arc<Message> {
        let (topic, payload) = (TopicName::parse("t").unwrap(), vec![7; PAYLOAD_BYTES_MIN].into());
        let mut message = Arc::new(Message::new(topic, payload, qos, "p".into(), time_ms));
        interner.intern(&mut message);
        message
    }

    #[test]
    fn only_equal_messages_share_their_memory() {
        let interner = Interner::default();
        let first = interned(&interner, 0, QoS::AtLeastOnce);

        assert!(Arc::ptr_eq(&first, &interned(&interner, 0, QoS::AtLeastOnce)));
        assert_eq!(interned(&interner, 0, QoS::ExactlyOnce).qos, QoS::ExactlyOnce, "the digest is the same");
        assert_eq!(interned(&interner, 1, QoS::AtLeastOnce).publish_time_ms, 1);
    }

    #[test]
    fn freed_messages_leave_the_table_and_others_stay() {
        let interner = Interner::default();
        let kept = interned(&interner, 0, QoS::AtLeastOnce);

        for time_ms in 1..10_000 {
            interned(&interner, time_ms, QoS::AtLeastOnce);
        }

        assert!(interner.0.lock().by_digest.len() <= ENTRIES_MIN);
        assert!(Arc::ptr_eq(&kept, &interned(&interner, 0, QoS::AtLeastOnce)));
    }
}
