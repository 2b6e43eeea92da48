//! The latest publish of each topic and the latest delivery to each receiver of a topic, in tables of a fixed size.
//!
//! The tables hold no payloads and no references to packets. Decision 0045 describes the design.

mod records;
mod table;
mod text;
mod topics;

pub use records::{
    Delivery, DropReason, Lookup, MessageId, Outcome, Publish, Rejection, RejectionCause, Topic,
};
pub use topics::Routing;

use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};
use table::{Table, Timed};
use tidemill_core::message::Message;
use topics::{PublishSlot, RejectionSlot};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The hash of a topic name. It is valid only on the broker that computed it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TopicKey(u64);

/// The hash of a client ID or of the name of a shared subscription.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReceiverKey(u64);

/// The topic and the ID of a message. The router computes it once for all receivers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MessageKey {
    pub topic: TopicKey,
    pub id: MessageId,
}

/// The message records of one broker. No method takes a lock outside of these tables.
#[derive(Debug)]
pub struct Messages {
    /// Random, so that a client cannot choose which records its topics evict.
    topic_seed: u64,
    client_seed: u64,
    group_seed: u64,
    started_ms: AtomicU64,
    publishes: Table<PublishSlot>,
    /// A separate table, so that an unauthorized client cannot evict accepted publishes.
    rejections: Table<RejectionSlot>,
    deliveries: Table<Delivery>,
}

impl Messages {
    /// Tables that grow to at most `bytes`.
    #[must_use]
    pub fn new(bytes: u32) -> Self {
        let (random, sixteenth) = (RandomState::new(), bytes as usize / 16);
        Self {
            topic_seed: random.hash_one(0),
            client_seed: random.hash_one(1),
            group_seed: random.hash_one(2),
            started_ms: AtomicU64::new(0),
            publishes: Table::new(10 * sixteenth),
            rejections: Table::new(sixteenth),
            deliveries: Table::new(5 * sixteenth),
        }
    }

    /// The time at which recording began.
    #[must_use]
    pub fn started_ms(&self) -> u64 {
        self.started_ms.load(Ordering::Relaxed)
    }

    /// Sets the time at which recording began.
    pub fn start(&self, now_ms: u64) {
        self.started_ms.store(now_ms, Ordering::Relaxed);
    }

    #[inline]
    #[must_use]
    pub fn key(&self, message: &Message) -> MessageKey {
        MessageKey { topic: self.topic_key(message.topic.as_str()), id: MessageId::of(message) }
    }

    #[inline]
    #[must_use]
    pub fn topic_key(&self, topic: &str) -> TopicKey {
        TopicKey(xxh3_64_with_seed(topic.as_bytes(), self.topic_seed))
    }

    #[must_use]
    pub fn client_key(&self, client_id: &str) -> ReceiverKey {
        ReceiverKey(xxh3_64_with_seed(client_id.as_bytes(), self.client_seed))
    }

    /// `name` is the text of a `SharedFilter`.
    #[must_use]
    pub fn group_key(&self, name: &str) -> ReceiverKey {
        ReceiverKey(xxh3_64_with_seed(name.as_bytes(), self.group_seed))
    }

    /// Records a delivery, unless the record of a later message exists.
    #[inline]
    pub fn record_delivery(&self, receiver: ReceiverKey, topic: TopicKey, delivery: &Delivery) {
        self.deliveries.upsert(receiver.0 ^ topic.0, |known, is_new| {
            if is_new || delivery.replaces(known) {
                *known = *delivery;
            }
        });
    }

    /// The latest delivery to a client that is not connected to this broker. The mailbox of a connected client has newer
    /// records: use `Mailbox::last_delivery`.
    #[must_use]
    pub fn last_delivery(&self, client_id: &str, topic: &str) -> Lookup<Delivery> {
        self.look_up(&self.deliveries, self.client_key(client_id).0 ^ self.topic_key(topic).0, |slot| *slot)
    }

    /// The latest message that a shared subscription dropped from memory before any member got it.
    #[must_use]
    pub fn last_group_drop(&self, name: &str, topic: &str) -> Lookup<Delivery> {
        self.look_up(&self.deliveries, self.group_key(name).0 ^ self.topic_key(topic).0, |slot| *slot)
    }

    fn look_up<S: Timed, T>(&self, table: &Table<S>, key: u64, read: impl FnOnce(&S) -> T) -> Lookup<T> {
        let (slot, complete_since_ms) = table.get(key);
        let complete_since_ms = complete_since_ms.max(self.started_ms.load(Ordering::Relaxed));
        Lookup { record: slot.as_ref().map(read), complete_since_ms }
    }
}

impl Timed for Delivery {
    fn time_ms(&self) -> u64 {
        self.time_ms.max(self.id.publish_time_ms)
    }
}

#[cfg(test)]
mod tests;
