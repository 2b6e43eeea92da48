//! A published message.

pub(crate) mod codec;
pub mod rejectable;

use crate::packet::{PublishProperties, QoS, Will};
use crate::topic::TopicName;
use bytes::Bytes;
use bytestring::ByteString;
use core::net::IpAddr;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The facts about a publish that bridges keep with its message. Subscribers never receive them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PublishMetadata {
    /// The authenticated username.
    pub username: Option<ByteString>,
    /// The address of the MQTT connection. It is stored only if a route reads it.
    pub address: Option<IpAddr>,
    /// The message ID. It is assigned only if a route reads it.
    pub id: Option<u128>,
}

/// What a client published, independent of any connection. It is shared in an `Arc` and never copied on its way.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    pub topic: TopicName,
    pub payload: Bytes,
    /// At which QoS it was published.
    pub qos: QoS,
    /// Whether the publisher asked to retain it.
    pub retain: bool,
    /// Properties that are passed on unchanged. Subscription identifiers are not among them: they belong to a delivery.
    pub properties: Option<Box<PublishProperties>>,
    pub publisher: ByteString,
    /// When the broker received it, milliseconds since the Unix epoch. It does not order messages.
    pub publish_time_ms: u64,
    /// Shared subscriptions have got it from memory, at QoS 2, so their queues do not take it. Only a record keeps this.
    pub skips_group_queues: bool,
}

impl Message {
    /// A message that has no properties and is not retained.
    #[must_use]
    pub fn new(topic: TopicName, payload: Bytes, qos: QoS, publisher: ByteString, now_ms: u64) -> Self {
        Self {
            topic,
            payload,
            qos,
            retain: false,
            properties: None,
            publisher,
            publish_time_ms: now_ms,
            skips_group_queues: false,
        }
    }

    /// Clears the retained message of `topic`.
    #[must_use]
    pub fn clearing(topic: TopicName, now_ms: u64) -> Self {
        Self { retain: true, ..Self::new(topic, Bytes::new(), QoS::AtMostOnce, ByteString::new(), now_ms) }
    }

    /// The will of a client, published now.
    #[must_use]
    pub fn of_will(will: Will, client_id: ByteString, now_ms: u64) -> Self {
        let Will { topic, payload, qos, retain, properties, delay_secs: _, author: _ } = will;
        Self { retain, properties, ..Self::new(topic, payload, qos, client_id, now_ms) }
    }

    /// Distinguishes this message from one that gets its offset after a rollback of the log.
    #[must_use]
    pub fn stamp(&self) -> u32 {
        self.publish_time_ms as u32
    }

    /// Is the same for equal messages, and rarely for others.
    #[must_use]
    pub fn digest(&self) -> u64 {
        let parts = [self.topic.as_str().as_bytes(), self.publisher.as_bytes(), &self.payload];
        parts.iter().fold(self.publish_time_ms, |seed, part| xxh3_64_with_seed(part, seed))
    }

    /// Bytes of topic, payload and the texts of its properties.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let properties = self.properties.as_ref().map_or(0, |properties| properties.text_bytes());
        self.topic.as_str().len() + self.payload.len() + properties
    }

    /// Bytes that count against the limits of a mailbox or queue: [`Self::bytes`], and memory per user property, because the
    /// client decides how many there are. It excludes the fixed size of a message.
    #[must_use]
    pub fn held_bytes(&self) -> usize {
        let properties = self.properties.as_ref().map_or(0, |properties| properties.held_bytes());
        self.topic.as_str().len() + self.payload.len() + properties
    }

    /// Bytes that count against the limits of a queue: [`Self::held_bytes`] and the publisher's client id.
    #[must_use]
    pub fn queue_bytes(&self) -> usize {
        self.held_bytes() + self.publisher.len()
    }

    /// A copy for a message that is kept for long: it does not keep the packet it came in alive, and has no spare capacity.
    #[must_use]
    pub fn to_compact(&self) -> Self {
        let text = |text: &ByteString| ByteString::from(&**text);
        let properties = self.properties.as_deref().map(|properties| {
            let user = properties.user_properties.iter();
            Box::new(PublishProperties {
                payload_is_utf8: properties.payload_is_utf8,
                message_expiry_secs: properties.message_expiry_secs,
                content_type: properties.content_type.as_ref().map(text),
                response_topic: properties.response_topic.as_ref().map(text),
                correlation_data: properties.correlation_data.as_deref().map(Bytes::copy_from_slice),
                subscription_identifiers: properties.subscription_identifiers.clone(),
                user_properties: user.map(|(name, value)| (text(name), text(value))).collect(),
            })
        });
        Self {
            topic: self.topic.to_compact(),
            payload: Bytes::copy_from_slice(&self.payload),
            qos: self.qos,
            retain: self.retain,
            properties,
            // It may share memory with the publisher's CONNECT.
            publisher: text(&self.publisher),
            publish_time_ms: self.publish_time_ms,
            skips_group_queues: self.skips_group_queues,
        }
    }

    /// Whether its message expiry has passed at `now_ms`. A message without expiry never expires.
    #[must_use]
    pub fn is_expired(&self, now_ms: u64) -> bool {
        self.remaining_expiry_secs(now_ms) == Some(0)
    }

    /// When it expires, milliseconds since the Unix epoch; `None` for never.
    #[must_use]
    pub fn expires_ms(&self) -> Option<u64> {
        let expiry_secs = self.properties.as_ref()?.message_expiry_secs?;
        Some(self.publish_time_ms.saturating_add(u64::from(expiry_secs) * 1_000))
    }

    /// Seconds until it expires at `now_ms`, rounded up; `None` if it never does.
    #[must_use]
    pub fn remaining_expiry_secs(&self, now_ms: u64) -> Option<u32> {
        let expiry_secs = self.properties.as_ref()?.message_expiry_secs?;
        let waited_secs = now_ms.saturating_sub(self.publish_time_ms) / 1_000;
        Some(expiry_secs.saturating_sub(u32::try_from(waited_secs).unwrap_or(u32::MAX)))
    }
}
