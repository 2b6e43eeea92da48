//! Decodes the packets that a client may send, and refuses all others.

pub(crate) mod connect;
pub(crate) mod publish;
mod v3;
mod v5;

use crate::DecodeError;
use crate::wire::{FixedHeader, Reader, kind, property};
use bytes::{Bytes, BytesMut};
use bytestring::ByteString;
use tidemill_core::packet::{Ack, AckKind, Packet, PacketId, ReasonCode, Version};
use tidemill_core::topic::{SubscriptionTarget, TopicError};

/// Spare capacity behind a packet. Without it `rmqtt-codec` allocates that much again after reading the packet.
const RESERVE_BYTES: usize = 5;
const TLS_HANDSHAKE_FLAGS: u8 = 6;

/// Checks the type and the flags of a packet (MQTT 5.0 section 2.1) by its first byte. `version` is `None` before
/// CONNECT.
pub(crate) fn check_first_byte(first_byte: u8, version: Option<Version>) -> Result<(), DecodeError> {
    let (kind, flags) = (first_byte >> 4, first_byte & 0x0F);
    let Some(version) = version else {
        return match (kind, flags) {
            // No CONNECT has these flags.
            (kind::CONNECT, TLS_HANDSHAKE_FLAGS) => {
                Err(DecodeError::Malformed("TLS handshake on a listener without TLS"))
            }

            // Its flags depend on the version.
            (kind::CONNECT, _) => Ok(()),
            _ if first_byte == b'G' => {
                Err(DecodeError::Protocol("HTTP request on a listener without WebSocket"))
            }
            _ if matches!(first_byte, b'P' | b'\r') => Err(DecodeError::Protocol(
                "the first packet is not CONNECT; if it is a PROXY header, set proxyProtocol: true on this listener",
            )),
            _ => Err(DecodeError::Protocol("the first packet is not CONNECT")),
        };
    };
    let check_flags = |flags, expected| check_flags(version, flags, expected);
    match kind {
        kind::PUBLISH => publish::check_flags(publish::without_unused_flags(version, flags)),
        kind::PUBREL | kind::SUBSCRIBE | kind::UNSUBSCRIBE => check_flags(flags, 0b0010),
        kind::PUBACK | kind::PUBREC | kind::PUBCOMP | kind::PINGREQ | kind::DISCONNECT => {
            check_flags(flags, 0)
        }
        kind::AUTH if version.is_v5() => check_flags(flags, 0),
        kind::CONNECT => Err(DecodeError::Protocol("second CONNECT")),
        kind::CONNACK | kind::SUBACK | kind::UNSUBACK | kind::PINGRESP => {
            Err(DecodeError::Protocol("packet type that only a server may send"))
        }
        _ => Err(DecodeError::Malformed("reserved packet type")),
    }
}

/// 3.1 reserves none: it repeats packets with DUP, and calls the others unused (sections 2.1 and 3.1).
fn check_flags(version: Version, flags: u8, expected: u8) -> Result<(), DecodeError> {
    if flags == expected || version == Version::V3_1 {
        Ok(())
    } else {
        Err(DecodeError::Malformed("invalid reserved flags in the fixed header"))
    }
}

/// Decodes a complete `packet` whose first byte was checked, and which is neither CONNECT nor PUBLISH.
pub(crate) fn decode(version: Version, header: FixedHeader, packet: &[u8]) -> Result<Packet, DecodeError> {
    let body = packet.get(header.header_len..).unwrap_or_default();
    if let Some(kind) = ack_kind(header.kind())
        && let [high, low] = body
    {
        let number = u16::from_be_bytes([*high, *low]);
        let packet_id = PacketId::new(number).ok_or(DecodeError::Malformed("packet identifier is 0"))?;
        return Ok(Packet::Ack(Ack::new(kind, packet_id, ReasonCode::SUCCESS)));
    }
    if header.kind() == kind::PINGREQ {
        return if body.is_empty() {
            Ok(Packet::PingReq)
        } else {
            Err(DecodeError::Malformed("PINGREQ with a body"))
        };
    }
    if version.is_v5() { v5::decode(header, packet) } else { v3::decode(version, header, packet) }
}

pub(crate) fn ack_kind(kind: u8) -> Option<AckKind> {
    match kind {
        kind::PUBACK => Some(AckKind::PubAck),
        kind::PUBREC => Some(AckKind::PubRec),
        kind::PUBREL => Some(AckKind::PubRel),
        kind::PUBCOMP => Some(AckKind::PubComp),
        _ => None,
    }
}

/// A copy of `packet` for `rmqtt-codec`. The decoded strings are slices of this copy.
fn frame(packet: &[u8]) -> BytesMut {
    let mut frame = BytesMut::with_capacity(packet.len() + RESERVE_BYTES);
    frame.extend_from_slice(packet);
    // It takes only the flags of 3.1.1.
    if let Some(first_byte) = frame.first_mut() {
        let has_qos = matches!(*first_byte >> 4, kind::PUBREL | kind::SUBSCRIBE | kind::UNSUBSCRIBE);
        *first_byte = *first_byte & 0xF0 | u8::from(has_qos) << 1;
    }
    frame
}

/// Translates an error of `rmqtt-codec`.
fn refuse(error: rmqtt_codec::error::DecodeError) -> DecodeError {
    use rmqtt_codec::error::DecodeError as Inner;
    match error {
        Inner::InvalidProtocol => DecodeError::Malformed("invalid protocol name"),
        Inner::InvalidLength => DecodeError::Malformed("field length does not match the packet length"),
        Inner::MalformedPacket => DecodeError::Malformed("field or property not allowed in this packet"),
        Inner::UnsupportedProtocolLevel => DecodeError::UnsupportedVersion,
        Inner::ConnectReservedFlagSet | Inner::InvalidConnectFlags => {
            DecodeError::Malformed("invalid CONNECT flags")
        }
        Inner::ConnAckReservedFlagSet | Inner::UnsupportedPacketType | Inner::Io(_) => {
            DecodeError::Malformed("reserved packet type")
        }
        Inner::InvalidClientId => DecodeError::ClientIdNotValid,
        Inner::PacketIdRequired => DecodeError::Malformed("packet identifier is 0"),
        Inner::MaxSizeExceeded { size, max } => DecodeError::TooLarge { bytes: size, max },
        Inner::InvalidTopicFilter => DecodeError::Protocol("missing or empty topic filter"),
        Inner::InvalidTopicName => DecodeError::TopicNameInvalid,
        Inner::Utf8Error => DecodeError::Malformed("string is not valid UTF-8"),
    }
}

/// Refuses an invalid topic filter. Returns whether it is that of a shared subscription. A valid filter with too many
/// levels for this broker passes, because SUBACK refuses it.
fn check_topic_filter(text: &ByteString) -> Result<IsShared, DecodeError> {
    match SubscriptionTarget::parse(text) {
        Ok(SubscriptionTarget::Filter(_)) => Ok(IsShared::No),
        Ok(SubscriptionTarget::Shared(_)) => Ok(IsShared::Yes),
        Err(TopicError::TooDeep) if SubscriptionTarget::is_shared_text(text) => Ok(IsShared::Yes),
        Err(TopicError::TooDeep) => Ok(IsShared::No),
        Err(
            TopicError::Empty
            | TopicError::TooLong { .. }
            | TopicError::Null
            | TopicError::WildcardInName
            | TopicError::MisplacedWildcard
            | TopicError::MalformedShare,
        ) => Err(DecodeError::TopicFilterInvalid),
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum IsShared {
    Yes,
    No,
}

/// Copies text that outlives its packet, so that it does not keep the whole packet in memory.
fn own(text: &str) -> ByteString {
    ByteString::from(text)
}

/// Copies bytes that outlive their packet, so that they do not keep the whole packet in memory.
fn own_bytes(bytes: &[u8]) -> Bytes {
    Bytes::copy_from_slice(bytes)
}

/// Refuses U+0000 in any of `texts`.
fn check_texts<'a>(texts: impl IntoIterator<Item = &'a ByteString>) -> Result<(), DecodeError> {
    texts.into_iter().try_for_each(|text| crate::wire::check_text(text))
}

/// The names and values of user properties.
fn pairs(properties: &[(ByteString, ByteString)]) -> impl Iterator<Item = &ByteString> {
    properties.iter().flat_map(|(name, value)| [name, value])
}

/// Skips properties. Checks their length, which `rmqtt-codec` accepts in any form, and that none stands twice, for which it
/// has the wrong code.
pub(crate) fn skip_properties(reader: &mut Reader<'_>) -> Result<(), DecodeError> {
    let len = reader.varint()?;
    let (mut properties, mut seen) = (Reader::new(reader.take(len)?), 0_u64);
    while !properties.is_empty() {
        let id = properties.u8()?;
        // By the type of the value (MQTT 5.0 section 2.2.2.2), for those that a client sends.
        match id {
            0x01 | 0x17 | 0x19 => properties.u8().map(drop)?,
            0x21 | 0x22 => properties.u16().map(drop)?,
            0x02 | 0x11 | 0x18 | 0x27 => properties.u32().map(drop)?,
            0x03 | 0x08 | 0x09 | 0x15 | 0x16 | 0x1C | 0x1F => properties.field().map(drop)?,
            property::SUBSCRIPTION_IDENTIFIER => properties.varint().map(drop)?,
            property::USER => properties.field().and_then(|_| properties.field()).map(drop)?,
            _ => return Err(DecodeError::Malformed("field or property not allowed in this packet")),
        }
        if id != property::USER && seen & 1 << id != 0 {
            return Err(DecodeError::Protocol("duplicate property"));
        }
        seen |= 1 << id;
    }
    Ok(())
}
