//! Encodes packets.

mod ack;
mod publish;
mod v3;
mod v5;

pub use publish::PublishParts;

use crate::EncodeError;
use crate::wire::VARINT_MAX;
use bytes::BytesMut;
use std::num::NonZeroU32;
use tidemill_core::packet::{Ack, Connect, Packet, Version};

/// Encodes packets for one client. It has 8 bytes, so that every writer to the client can have a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Encoder {
    version: Version,
    client_bytes_max: Option<NonZeroU32>,
    /// Whether acknowledgements may have reason strings (MQTT-3.1.2-29).
    sends_reason_strings: bool,
}

impl Encoder {
    /// `client_bytes_max`: the largest packet that the client accepts; `None` for any size.
    #[must_use]
    pub fn new(version: Version, client_bytes_max: Option<NonZeroU32>) -> Self {
        Self { version, client_bytes_max, sends_reason_strings: true }
    }

    #[must_use]
    pub fn for_client(connect: &Connect) -> Self {
        Self {
            version: connect.version,
            client_bytes_max: connect.maximum_packet_bytes,
            sends_reason_strings: connect.request_problem_information,
        }
    }

    #[must_use]
    pub fn version(self) -> Version {
        self.version
    }

    /// Appends `packet` to `out`.
    ///
    /// - 3.x has no properties and no reason codes. In a CONNACK they become return codes, in a SUBACK 0x80.
    /// - A reason code that 5.0 does not allow in this kind of packet becomes 0x80.
    /// - A 5.0 SUBACK has a reason string for its first entry that failed.
    /// - Reason strings and user properties are left out if the packet would exceed the client's limit (MQTT-3.2.2-19
    ///   and others), and on acknowledgements if the client does not want them.
    ///
    /// # Errors
    ///
    /// [`EncodeError`]; `out` is unchanged.
    pub fn encode(self, packet: &Packet, out: &mut BytesMut) -> Result<(), EncodeError> {
        match packet {
            Packet::Publish(publish) => self.encode_publish(&PublishParts::from(publish), out),
            Packet::Ack(ack) => self.encode_ack(ack, out),
            Packet::Connect(_)
            | Packet::ConnAck(_)
            | Packet::Subscribe(_)
            | Packet::SubAck(_)
            | Packet::Unsubscribe(_)
            | Packet::UnsubAck(_)
            | Packet::PingReq
            | Packet::PingResp
            | Packet::Disconnect(_)
            | Packet::Auth(_) => self.encode_rare(packet, out),
        }
    }

    /// The encoded size of `packet`, even if the client does not accept it.
    ///
    /// # Errors
    ///
    /// [`EncodeError::Unrepresentable`], as [`Encoder::encode`].
    pub fn encoded_len(self, packet: &Packet) -> Result<usize, EncodeError> {
        if let Packet::Publish(publish) = packet {
            return self.publish_len(&PublishParts::from(publish));
        }
        let mut scratch = BytesMut::new();
        Self { client_bytes_max: None, ..self }.encode(packet, &mut scratch)?;
        Ok(scratch.len())
    }

    /// Appends PUBACK, PUBREC, PUBREL or PUBCOMP to `out`, in its shortest form.
    ///
    /// # Errors
    ///
    /// [`EncodeError`]; `out` is unchanged.
    pub fn encode_ack(self, ack: &Ack, out: &mut BytesMut) -> Result<(), EncodeError> {
        ack::encode(self, ack, out)
    }

    /// Appends a PUBLISH to `out`, which grows at most once.
    ///
    /// # Errors
    ///
    /// [`EncodeError::TooLarge`] if the client does not accept it: handle the message as if it had been sent.
    /// [`EncodeError::Unrepresentable`] if `parts` contradict each other. `out` is unchanged.
    pub fn encode_publish(self, parts: &PublishParts<'_>, out: &mut BytesMut) -> Result<(), EncodeError> {
        publish::encode(self, parts, out)
    }

    /// Appends a PUBLISH without its payload to `out`. The caller must send `parts.payload` next, which saves a copy of
    /// large payloads.
    ///
    /// # Errors
    ///
    /// As [`Encoder::encode_publish`].
    pub fn encode_publish_head(
        self,
        parts: &PublishParts<'_>,
        out: &mut BytesMut,
    ) -> Result<(), EncodeError> {
        publish::encode_head(self, parts, out)
    }

    /// The encoded size of a PUBLISH, even if the client does not accept it.
    ///
    /// # Errors
    ///
    /// [`EncodeError::Unrepresentable`] if `parts` contradict each other.
    pub fn publish_len(self, parts: &PublishParts<'_>) -> Result<usize, EncodeError> {
        publish::packet_len(self, parts)
    }

    /// The largest packet that the client and MQTT allow.
    fn bytes_max(self) -> usize {
        self.client_bytes_max
            .and_then(|max| usize::try_from(max.get()).ok())
            .map_or(VARINT_MAX + 5, |max| max.min(VARINT_MAX + 5))
    }

    fn check_len(self, bytes: usize) -> Result<(), EncodeError> {
        let max = self.bytes_max();
        if bytes > max { Err(EncodeError::TooLarge { bytes, max }) } else { Ok(()) }
    }

    /// Encodes a packet with `rmqtt-codec`.
    fn encode_rare(self, packet: &Packet, out: &mut BytesMut) -> Result<(), EncodeError> {
        let start = out.len();
        let outcome =
            if self.version.is_v5() { v5::encode(self, packet, out) } else { v3::encode(self, packet, out) };
        let outcome = outcome.and_then(|()| self.check_len(out.len() - start));
        if outcome.is_err() {
            out.truncate(start);
        }
        outcome
    }
}
