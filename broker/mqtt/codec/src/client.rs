//! The client side of a connection, for bridges. [`Encoder`] encodes the packets of both sides.

use crate::decode::{ack_kind, connect::BRIDGE, publish};
use crate::wire::{FixedHeader, Reader, kind, property};
use crate::{DecodeError, EncodeError, Encoder};
use bytes::{Buf, Bytes, BytesMut};
use std::num::NonZeroU16;
use tidemill_core::packet::{
    Ack, ConnAck, ConnAckProperties, Connect, Disconnect, Packet, PacketId, PublishPacket, QoS, ReasonCode,
    SubAck, Version,
};

/// This many bytes of a PUBLISH include its topic name and packet identifier.
const HEAD_BYTES_MAX: usize = 5 + 2 + 65_535 + 2;
/// Longer reason strings are truncated.
const REASON_CHARS_MAX: usize = 200;

/// A packet from a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ServerPacket {
    /// A return code of 3.1.1 is translated to its reason code. Only the limits and the reason string are decoded.
    ConnAck(Box<ConnAck>),
    Publish(PublishPacket),
    /// An invalid or oversized PUBLISH, without its properties and payload. The server repeats it until it is acknowledged.
    InvalidPublish(PublishPacket, DecodeError),
    Ack(Ack),
    /// SUBACK or UNSUBACK.
    SubAck(SubAck),
    PingResp,
    Disconnect(Disconnect),
}

/// Decodes the packets of one server.
#[derive(Debug, Clone)]
pub struct ClientCodec {
    version: Version,
    packet_bytes_max: usize,
    /// The remaining bytes of an oversized PUBLISH.
    skip_bytes: usize,
}

impl ClientCodec {
    #[must_use]
    pub fn new(version: Version, packet_bytes_max: usize) -> Self {
        Self { version, packet_bytes_max: packet_bytes_max.max(HEAD_BYTES_MAX), skip_bytes: 0 }
    }

    /// Encodes a CONNECT. The bridge bit is Mosquitto's extension of 3.1.1 for No Local and Retain As Published.
    ///
    /// # Errors
    ///
    /// See [`Encoder::encode`].
    pub fn encode_connect(connect: Connect, has_bridge_bit: bool) -> Result<BytesMut, EncodeError> {
        let mut out = BytesMut::new();
        Encoder::new(connect.version, None).encode(&Packet::Connect(Box::new(connect)), &mut out)?;
        if has_bridge_bit && let Ok(Some(FixedHeader { header_len, .. })) = FixedHeader::read(&out) {
            let name_bytes = usize::from(out[header_len + 1]);
            out[header_len + 2 + name_bytes] |= BRIDGE;
        }
        Ok(out)
    }

    /// Takes the first packet out of `input`. `None` while it is incomplete. The packet shares no memory with `input`.
    ///
    /// # Errors
    ///
    /// [`DecodeError`]: the connection must be closed.
    pub fn decode(&mut self, input: &mut BytesMut) -> Result<Option<ServerPacket>, DecodeError> {
        let skipped = self.skip_bytes.min(input.len());
        input.advance(skipped);
        self.skip_bytes -= skipped;
        let Some(header) = FixedHeader::read(input)? else { return Ok(None) };
        let number = |bytes| u32::try_from(bytes).unwrap_or(u32::MAX);
        let too_large = (header.packet_len() > self.packet_bytes_max).then(|| DecodeError::TooLarge {
            bytes: number(header.packet_len()),
            max: number(self.packet_bytes_max),
        });
        let end = if too_large.is_some() { HEAD_BYTES_MAX } else { header.packet_len() };
        let Some(body) = input.get(header.header_len..end) else { return Ok(None) };
        let packet = if header.kind() == kind::PUBLISH {
            match too_large.map_or_else(|| publish::decode(self.version, header.first_byte, body), Err) {
                Ok((head, payload)) => {
                    ServerPacket::Publish(PublishPacket { payload: Bytes::copy_from_slice(payload), ..head })
                }
                Err(error) => ServerPacket::InvalidPublish(publish_head(header.first_byte, body)?, error),
            }
        } else {
            too_large.map_or_else(|| self.decode_other(header.kind(), &mut Reader::new(body)), Err)?
        };
        input.advance(end);
        self.skip_bytes = header.packet_len() - end;
        Ok(Some(packet))
    }

    fn decode_other(&self, kind: u8, reader: &mut Reader<'_>) -> Result<ServerPacket, DecodeError> {
        Ok(match kind {
            kind::CONNACK => {
                let (session_present, code) = (reader.u8()? & 1 == 1, reader.u8()?);
                let properties = self.properties(reader)?;
                ServerPacket::ConnAck(Box::new(ConnAck {
                    session_present,
                    reason: connect_reason(code),
                    properties,
                }))
            }
            kind::SUBACK | kind::UNSUBACK => ServerPacket::SubAck(SubAck {
                packet_id: packet_id(reader)?,
                reason_string: self.properties(reader)?.reason_string,
                reasons: reader.rest().iter().copied().map(ReasonCode).collect(),
            }),
            kind::PINGRESP => ServerPacket::PingResp,
            kind::DISCONNECT => {
                let plain = Disconnect::new(ReasonCode(reader.u8().unwrap_or(0)));
                ServerPacket::Disconnect(Disconnect {
                    reason_string: self.properties(reader)?.reason_string,
                    ..plain
                })
            }
            _ => ServerPacket::Ack(Ack {
                kind: ack_kind(kind).ok_or(DecodeError::Protocol("unexpected packet type"))?,
                packet_id: packet_id(reader)?,
                reason: ReasonCode(reader.u8().unwrap_or(0)),
                reason_string: self.properties(reader)?.reason_string,
            }),
        })
    }

    /// The properties of the other packets are a subset of those of CONNACK (MQTT 5.0 section 2.2.2.2).
    fn properties(&self, reader: &mut Reader<'_>) -> Result<ConnAckProperties, DecodeError> {
        let mut all = ConnAckProperties::default();
        let len = if self.version.is_v5() && !reader.is_empty() { reader.varint()? } else { 0 };
        let mut reader = Reader::new(reader.take(len)?);
        while !reader.is_empty() {
            match reader.u8()? {
                0x11 => all.session_expiry_secs = Some(reader.u32()?),
                0x13 => all.server_keep_alive_secs = Some(reader.u16()?),
                0x1F => {
                    let text = String::from_utf8_lossy(reader.field()?);
                    all.reason_string = Some(text.chars().take(REASON_CHARS_MAX).collect::<String>().into());
                }
                0x21 => all.receive_maximum = NonZeroU16::new(reader.u16()?),
                0x22 => all.topic_alias_maximum = reader.u16()?,
                0x24 => all.maximum_qos = QoS::from_number(reader.u8()?),
                0x25 => all.retain_available = Some(reader.u8()? != 0),
                0x27 => all.maximum_packet_bytes = Some(reader.u32()?),
                0x28..=0x2A => reader.u8().map(drop)?,
                0x12 | 0x15 | 0x16 | 0x1A | 0x1C => reader.field().map(drop)?,
                property::USER => reader.field().and_then(|_| reader.field()).map(drop)?,
                _ => return Err(DecodeError::Malformed("field or property not allowed in this packet")),
            }
        }
        Ok(all)
    }
}

/// A server without support for 5.0 also answers a CONNECT of 5.0 with a return code.
fn connect_reason(code: u8) -> ReasonCode {
    match code {
        1 => ReasonCode::UNSUPPORTED_PROTOCOL_VERSION,
        2 => ReasonCode::CLIENT_IDENTIFIER_NOT_VALID,
        3 => ReasonCode::SERVER_UNAVAILABLE,
        4 => ReasonCode::BAD_USER_NAME_OR_PASSWORD,
        5 => ReasonCode::NOT_AUTHORIZED,
        6..0x80 => ReasonCode::UNSPECIFIED_ERROR,
        _ => ReasonCode(code),
    }
}

fn packet_id(reader: &mut Reader<'_>) -> Result<PacketId, DecodeError> {
    PacketId::new(reader.u16()?).ok_or(DecodeError::Malformed("packet identifier is 0"))
}

fn publish_head(first_byte: u8, body: &[u8]) -> Result<PublishPacket, DecodeError> {
    let mut reader = Reader::new(body);
    let qos = QoS::from_number(first_byte >> 1 & 0b11).ok_or(DecodeError::Malformed("invalid QoS 3"))?;
    Ok(PublishPacket {
        topic: str::from_utf8(reader.field()?).unwrap_or_default().into(),
        packet_id: (qos != QoS::AtMostOnce).then(|| packet_id(&mut reader)).transpose()?,
        qos,
        dup: false,
        retain: false,
        topic_alias: None,
        payload: Bytes::new(),
        properties: None,
    })
}
