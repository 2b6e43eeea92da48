//! The codec of a connection.

use crate::decode;
use crate::wire::{FixedHeader, kind};
use crate::{DecodeError, EncodeError, Encoder};
use bytes::{Buf, Bytes, BytesMut};
use tidemill_core::packet::{ConnAck, ConnAckProperties, Disconnect, Packet, Version};
use tidemill_core::topic::SubscriptionTarget;

/// Payloads of at least this size are slices of the read buffer. Smaller ones are copied, so that they do not keep the
/// whole buffer in memory.
pub const SHARED_PAYLOAD_BYTES_MIN: usize = 16 * 1024;

/// The largest packets that are accepted, with their fixed header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DecodeLimits {
    /// For CONNECT. It may be lower, because the client is not authenticated yet.
    pub connect_bytes_max: u32,
    /// For all other packets.
    pub packet_bytes_max: u32,
}

/// Decodes the packets of one client and knows its protocol version.
#[derive(Debug, Clone)]
pub struct Codec {
    pub(crate) packet_bytes_max: u32,
    phase: Phase,
    /// The client is a bridge of 3.x, which has no other way to ask for the options that a bridge needs.
    is_bridge: bool,
}

#[derive(Debug, Clone, Copy)]
enum Phase {
    /// Before CONNECT.
    Waiting {
        connect_bytes_max: u32,
    },
    /// CONNECT had this version and was not valid.
    Refused(Version),
    Connected(Encoder),
}

impl Codec {
    #[must_use]
    pub fn new(limits: DecodeLimits) -> Self {
        let DecodeLimits { connect_bytes_max, packet_bytes_max } = limits;
        Self { packet_bytes_max, phase: Phase::Waiting { connect_bytes_max }, is_bridge: false }
    }

    /// The protocol version of the client; `None` before its CONNECT.
    #[must_use]
    pub fn version(&self) -> Option<Version> {
        match self.phase {
            Phase::Waiting { .. } => None,
            Phase::Refused(version) => Some(version),
            Phase::Connected(encoder) => Some(encoder.version()),
        }
    }

    /// The encoder for this client. Before CONNECT it uses 3.1.1, which most clients understand, so the caller must get
    /// a new one after CONNECT.
    #[must_use]
    pub fn encoder(&self) -> Encoder {
        match self.phase {
            Phase::Waiting { .. } => Encoder::new(Version::V3_1_1, None),
            Phase::Refused(version) => Encoder::new(version, None),
            Phase::Connected(encoder) => encoder,
        }
    }

    /// The size of the first packet in `input`, which may still be incomplete. `None` if the header is incomplete or
    /// malformed.
    #[must_use]
    pub fn packet_bytes(input: &[u8]) -> Option<usize> {
        FixedHeader::read(input).ok().flatten().map(FixedHeader::packet_len)
    }

    /// Takes the first packet out of `input`. Returns `None` and leaves `input` unchanged while the packet is
    /// incomplete.
    ///
    /// The header is checked before the packet is complete, and no memory is reserved for the rest. Payloads of at
    /// least [`SHARED_PAYLOAD_BYTES_MIN`] share memory with `input`; everything else is copied.
    ///
    /// # Errors
    ///
    /// [`DecodeError`]: the client violated the protocol. Send [`Codec::disconnect_for`] and close the connection. `input`
    /// and this codec must not be used any more.
    pub fn decode(&mut self, input: &mut BytesMut) -> Result<Option<Packet>, DecodeError> {
        let Some(&first_byte) = input.first() else { return Ok(None) };
        let (connected, bytes_max) = match self.phase {
            Phase::Waiting { connect_bytes_max } => (None, connect_bytes_max),
            Phase::Refused(_) => (None, 0),
            Phase::Connected(encoder) => (Some(encoder.version()), self.packet_bytes_max),
        };
        decode::check_first_byte(first_byte, connected)?;
        let Some(header) = FixedHeader::read(input)? else { return Ok(None) };
        check_size(header, bytes_max)?;
        if input.len() < header.packet_len() {
            return Ok(None);
        }
        match connected {
            None => self.decode_connect(header, input).map(Some),
            Some(version) if self.is_bridge => {
                decode_after_connect(version, header, input).map(of_bridge).map(Some)
            }
            Some(version) => decode_after_connect(version, header, input).map(Some),
        }
    }

    /// The same as `self.encoder().encode(packet, out)`.
    ///
    /// # Errors
    ///
    /// See [`Encoder::encode`].
    pub fn encode(&self, packet: &Packet, out: &mut BytesMut) -> Result<(), EncodeError> {
        self.encoder().encode(packet, out)
    }

    /// The packet that MQTT allows the broker to send before it closes the connection because of `error`, if any:
    /// CONNACK (3.x: only if there is a return code for the error) or, after CONNECT, DISCONNECT (5.0 only). In 5.0 it
    /// has the error as reason string.
    #[must_use]
    pub fn disconnect_for(&self, error: &DecodeError) -> Option<Packet> {
        let has_return_code =
            matches!(error, DecodeError::UnsupportedVersion | DecodeError::ClientIdNotValid);
        match self.phase {
            Phase::Waiting { .. } if has_return_code => Some(refusal(error)),
            Phase::Waiting { .. } => None,
            Phase::Refused(version) if has_return_code || version.is_v5() => Some(refusal(error)),
            Phase::Refused(_) => None,
            Phase::Connected(encoder) if encoder.version().is_v5() => {
                let reason_string = Some(error.to_string().into());
                Some(Packet::Disconnect(Disconnect { reason_string, ..Disconnect::new(error.reason()) }))
            }
            Phase::Connected(_) => None,
        }
    }

    fn decode_connect(&mut self, header: FixedHeader, input: &mut BytesMut) -> Result<Packet, DecodeError> {
        let (packet, _) = input.split_at_mut(header.packet_len());
        let has_sign =
            decode::connect::take_bridge_sign(packet.get_mut(header.header_len..).unwrap_or_default());
        let version = decode::connect::read_version(packet.get(header.header_len..).unwrap_or_default())?;
        self.phase = Phase::Refused(version); // Until the rest of the packet is checked.
        let connect = decode::connect::decode(version, header, packet)?;
        input.advance(header.packet_len());
        self.phase = Phase::Connected(Encoder::for_client(&connect));
        self.is_bridge = has_sign && !version.is_v5();
        Ok(Packet::Connect(Box::new(connect)))
    }
}

/// A bridge must not get its own messages back, and passes the retain flag on.
fn of_bridge(mut packet: Packet) -> Packet {
    if let Packet::Subscribe(subscribe) = &mut packet {
        for entry in &mut subscribe.entries {
            entry.options.no_local = !SubscriptionTarget::is_shared_text(&entry.filter);
            entry.options.retain_as_published = true;
        }
    }
    packet
}

fn check_size(header: FixedHeader, max: u32) -> Result<(), DecodeError> {
    let bytes = u32::try_from(header.packet_len()).unwrap_or(u32::MAX);
    if bytes > max { Err(DecodeError::TooLarge { bytes, max }) } else { Ok(()) }
}

fn refusal(error: &DecodeError) -> Packet {
    let reason_string = Some(error.to_string().into());
    let properties = ConnAckProperties { reason_string, ..ConnAckProperties::default() };
    Packet::ConnAck(Box::new(ConnAck { session_present: false, reason: error.reason(), properties }))
}

fn decode_after_connect(
    version: Version,
    header: FixedHeader,
    input: &mut BytesMut,
) -> Result<Packet, DecodeError> {
    if version.is_v5() && !header.is_minimal() {
        return Err(DecodeError::Malformed("length does not use the shortest encoding"));
    }
    let (packet, _) = input.split_at(header.packet_len());
    let body = packet.get(header.header_len..).unwrap_or_default();
    if header.kind() != kind::PUBLISH {
        let decoded = decode::decode(version, header, packet)?;
        input.advance(header.packet_len());
        return Ok(decoded);
    }
    let first_byte = decode::publish::without_unused_flags(version, header.first_byte);
    let (mut publish, payload) = decode::publish::decode(version, first_byte, body)?;
    let payload_start = header.packet_len() - payload.len();
    if payload.len() < SHARED_PAYLOAD_BYTES_MIN {
        publish.payload = Bytes::copy_from_slice(payload);
        input.advance(header.packet_len());
    } else {
        publish.payload = input.split_to(header.packet_len()).freeze().slice(payload_start..);
    }
    Ok(Packet::Publish(publish))
}
