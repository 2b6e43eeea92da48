//! PUBLISH.

use super::{PacketId, QoS, UserProperties};
use bytes::Bytes;
use bytestring::ByteString;
use std::num::NonZeroU16;

/// PUBLISH as on the wire.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublishPacket {
    pub dup: bool,
    /// From a client: retain the message. To a client: the message was retained.
    pub retain: bool,
    pub qos: QoS,
    /// Present exactly when `qos` > 0.
    pub packet_id: Option<PacketId>,
    /// Empty only in 5.0, together with a topic alias. The codec has checked that it contains no wildcard.
    pub topic: ByteString,
    pub topic_alias: Option<NonZeroU16>,
    pub payload: Bytes,
    pub properties: Option<Box<PublishProperties>>,
}

/// Properties of a message that are passed on unchanged, and those added on delivery.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PublishProperties {
    /// The payload format indicator.
    pub payload_is_utf8: Option<bool>,
    pub message_expiry_secs: Option<u32>,
    /// Usually a MIME type.
    pub content_type: Option<ByteString>,
    pub response_topic: Option<ByteString>,
    pub correlation_data: Option<Bytes>,
    /// Broker to client only: identifiers of the matching subscriptions, 1 to 268,435,455.
    pub subscription_identifiers: Vec<u32>,
    pub user_properties: UserProperties,
}

impl PublishProperties {
    /// Total length of the strings and of the correlation data.
    #[must_use]
    pub fn text_bytes(&self) -> usize {
        let user: usize = self.user_properties.iter().map(|(name, value)| name.len() + value.len()).sum();
        user + self.content_type.as_ref().map_or(0, |text| text.len())
            + self.response_topic.as_ref().map_or(0, |text| text.len())
            + self.correlation_data.as_ref().map_or(0, Bytes::len)
    }

    /// [`Self::text_bytes`] and the entries of user properties: an empty property takes 5 bytes in a packet, but 64
    /// bytes of memory.
    #[must_use]
    pub fn held_bytes(&self) -> usize {
        self.text_bytes() + size_of_val(&self.user_properties[..])
    }
}
