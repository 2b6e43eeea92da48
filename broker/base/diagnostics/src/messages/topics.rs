//! The latest accepted publish and the latest rejected publish of each topic.

use super::records::FINGERPRINT_BYTES;
use super::table::Timed;
use super::text::Text;
use super::{Lookup, MessageId, MessageKey, Messages, Publish, Rejection, RejectionCause, Topic};
use std::cmp::{Ordering, Reverse};
use tidemill_core::message::Message;
use tidemill_core::owner::events::is_event_topic;
use tidemill_core::tenant::unprefixed;

/// The destinations that the router found for a publish.
#[derive(Debug, Clone, Copy, Default)]
pub struct Routing {
    /// A subscription, stream or bridge matched, on any broker.
    pub has_receivers: bool,
    /// The message is submitted to the message log.
    pub is_durable: bool,
}

#[derive(Clone, Copy, Default)]
pub(super) struct PublishSlot {
    id: MessageId,
    /// A Bloom filter of the fingerprints in the millisecond of `id`.
    fingerprints: u64,
    count: u64,
    payload_bytes: u32,
    expiry_secs: Option<u32>,
    qos: u8,
    retain: bool,
    routing: Routing,
    is_ambiguous: bool,
    has_store_failed: bool,
    publisher: Text<56>,
    topic: Text<128>,
}

#[derive(Clone, Copy, Default)]
pub(super) struct RejectionSlot {
    time_ms: u64,
    is_denied: bool,
    publisher: Text<56>,
    cause: Text<232>,
}

impl Timed for PublishSlot {
    fn time_ms(&self) -> u64 {
        self.id.publish_time_ms
    }
}

impl Timed for RejectionSlot {
    fn time_ms(&self) -> u64 {
        self.time_ms
    }
}

impl PublishSlot {
    #[inline]
    fn add(&mut self, id: MessageId, message: &Message, routing: Routing) {
        self.count += 1;
        let bits = 1 << (id.fingerprint % 64) | 1 << (id.fingerprint >> 26);
        match id.publish_time_ms.cmp(&self.id.publish_time_ms) {
            Ordering::Less => return,
            Ordering::Equal => {
                // The fingerprint covers a short payload completely, so an equal ID means an equal payload.
                self.is_ambiguous = if message.payload.len() <= FINGERPRINT_BYTES {
                    id == self.id
                } else {
                    self.fingerprints & bits == bits
                };
                self.fingerprints |= bits;
            }
            Ordering::Greater => (self.is_ambiguous, self.fingerprints) = (false, bits),
        }
        self.id = id;
        // MQTT limits a packet to 256 MiB.
        self.payload_bytes = message.payload.len() as u32;
        self.expiry_secs = message.properties.as_ref().and_then(|properties| properties.message_expiry_secs);
        (self.qos, self.retain) = (message.qos as u8, message.retain);
        (self.routing, self.has_store_failed) = (routing, false);
        self.publisher.set(&message.publisher);
    }
}

impl Messages {
    /// Records a publish that this broker accepted. Forwards from peers are not recorded.
    #[inline]
    pub fn record_publish(&self, key: &MessageKey, message: &Message, routing: Routing) {
        self.publishes.upsert(key.topic.0, |slot, is_new| {
            if is_new {
                (slot.id, slot.count) = (MessageId::default(), 0);
                slot.topic.set(message.topic.as_str());
            }
            slot.add(key.id, message, routing);
        });
    }

    /// Records that an append of a publish failed.
    #[cold]
    pub fn record_store_failure(&self, key: &MessageKey) {
        self.publishes.update(key.topic.0, |slot| slot.has_store_failed |= slot.id == key.id);
    }

    /// Records a publish that the ACL denied.
    pub fn record_denial(&self, topic: &str, publisher: &str, rule: &str, now_ms: u64) {
        self.reject(topic, publisher, true, rule, now_ms);
    }

    /// Records a publish that was rejected for another reason.
    pub fn record_rejection(&self, topic: &str, publisher: &str, reason: &str, now_ms: u64) {
        self.reject(topic, publisher, false, reason, now_ms);
    }

    fn reject(&self, topic: &str, publisher: &str, is_denied: bool, cause: &str, now_ms: u64) {
        self.rejections.upsert(self.topic_key(topic).0, |slot, _| {
            (slot.time_ms, slot.is_denied) = (now_ms, is_denied);
            slot.publisher.set(publisher);
            slot.cause.set(cause);
        });
    }

    /// The latest publish to `topic` that this broker accepted.
    #[must_use]
    pub fn last_publish(&self, topic: &str) -> Lookup<Publish> {
        self.look_up(&self.publishes, self.topic_key(topic).0, |slot| Publish {
            id: slot.id,
            is_ambiguous: slot.is_ambiguous,
            publisher: slot.publisher.to_string(),
            qos: slot.qos,
            retain: slot.retain,
            payload_bytes: slot.payload_bytes,
            expiry_secs: slot.expiry_secs,
            has_receivers: slot.routing.has_receivers,
            is_durable: slot.routing.is_durable,
            has_store_failed: slot.has_store_failed,
        })
    }

    /// The latest publish to `topic` that this broker denied or rejected.
    #[must_use]
    pub fn last_rejection(&self, topic: &str) -> Lookup<Rejection> {
        self.look_up(&self.rejections, self.topic_key(topic).0, |slot| {
            let cause = if slot.is_denied { RejectionCause::Denied } else { RejectionCause::Other };
            Rejection {
                time_ms: slot.time_ms,
                publisher: slot.publisher.to_string(),
                cause: cause(slot.cause.to_string()),
            }
        })
    }

    /// The recently published topics outside of `$SYS`, in no order. It scans the table: call it on a blocking thread.
    pub fn topics(&self) -> impl Iterator<Item = Topic> {
        let topics = self.publishes.iter().map(|slot| Topic {
            name: slot.topic.to_string(),
            is_truncated: slot.topic.is_truncated(),
            count: slot.count,
            last_ms: slot.id.publish_time_ms,
            publisher: slot.publisher.to_string(),
            retain: slot.retain,
            has_receivers: slot.routing.has_receivers,
        });
        topics.filter(|topic| !topic.name.starts_with("$SYS/"))
    }

    /// The `limit` busiest topics whose latest publish, at or after `since_ms`, had no receivers and was not retained.
    /// Client events and the dead letters of bridges need no receivers.
    #[must_use]
    pub fn topics_without_receivers(&self, since_ms: u64, limit: usize) -> Vec<Topic> {
        let mut busiest: Vec<Topic> = Vec::new();
        let is_optional = |name: &str| is_event_topic(name) || unprefixed(name).starts_with("$dead/bridge/");
        for topic in self.topics().filter(|topic| {
            !topic.has_receivers && !topic.retain && topic.last_ms >= since_ms && !is_optional(&topic.name)
        }) {
            let rank = (Reverse(topic.count), &topic.name);
            let place = busiest.partition_point(|other| (Reverse(other.count), &other.name) < rank);
            busiest.insert(place, topic);
            busiest.truncate(limit);
        }
        busiest
    }
}
