//! MQTT packets for the clients of tests and benchmarks. This code is independent of the broker's codec, and leaves a
//! test in control of the bytes that it sends.

use anyhow::{Result, ensure};
use bytes::{Buf, BufMut, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt};

/// Packet types, in the upper half of the first byte.
pub mod kind {
    pub const CONNACK: u8 = 2;
    pub const PUBLISH: u8 = 3;
    pub const PUBACK: u8 = 4;
    pub const PUBREC: u8 = 5;
    pub const PUBREL: u8 = 6;
    pub const PUBCOMP: u8 = 7;
    pub const SUBACK: u8 = 9;
    pub const UNSUBACK: u8 = 11;
    pub const PINGRESP: u8 = 13;
    pub const DISCONNECT: u8 = 14;
}

pub const PINGREQ: [u8; 2] = [0xC0, 0];

/// A control packet: its first byte and what follows the fixed header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RawPacket {
    /// Packet type and flags.
    pub first_byte: u8,
    /// Variable header and payload.
    pub body: BytesMut,
}

impl RawPacket {
    /// The packet type; see [`kind`].
    #[must_use]
    pub fn kind(&self) -> u8 {
        self.first_byte >> 4
    }

    /// The QoS of a PUBLISH.
    #[must_use]
    pub fn qos(&self) -> u8 {
        self.first_byte >> 1 & 3
    }
}

/// Bytes from a broker that are not parsed yet.
#[derive(Debug, Default)]
pub struct Input {
    bytes: BytesMut,
}

/// Free space for each read.
const READ_BYTES: usize = 16 * 1024;

impl Input {
    /// Reads what is available. Cancel-safe.
    ///
    /// # Errors
    ///
    /// When the broker has closed the connection.
    pub async fn read_some(&mut self, stream: &mut (impl AsyncRead + Unpin)) -> Result<()> {
        // Otherwise a read gets whatever space is free, sometimes only 64 bytes, and the broker would have to send
        // small packets.
        self.bytes.reserve(READ_BYTES);
        ensure!(stream.read_buf(&mut self.bytes).await? > 0, "the broker closed the connection");
        Ok(())
    }

    /// Adds bytes that the caller has read itself.
    pub fn extend(&mut self, bytes: &[u8]) {
        self.bytes.put_slice(bytes);
    }

    /// Makes `packets` the next ones that are taken.
    pub(crate) fn put_back(&mut self, packets: &[RawPacket]) {
        let rest = self.bytes.split();
        for packet in packets {
            self.bytes.put_u8(packet.first_byte);
            put_length(&mut self.bytes, packet.body.len());
            self.extend(&packet.body);
        }
        self.extend(&rest);
    }

    /// Takes the next complete packet.
    pub fn next_packet(&mut self) -> Option<RawPacket> {
        let mut length = 0;
        for index in 0..4 {
            let byte = *self.bytes.get(1 + index)?;
            length |= usize::from(byte & 0x7f) << (7 * index);
            if byte & 0x80 == 0 {
                let header = 2 + index;
                if self.bytes.len() < header + length {
                    return None;
                }
                let first_byte = self.bytes[0];
                self.bytes.advance(header);
                return Some(RawPacket { first_byte, body: self.bytes.split_to(length) });
            }
        }
        None
    }
}

/// A PUBLISH without properties.
#[derive(Debug, Clone, Copy)]
pub struct Publish<'a> {
    pub topic: &'a str,
    pub qos: u8,
    pub retain: bool,
    pub dup: bool,
    /// Not written at QoS 0.
    pub packet_id: u16,
}

/// A PUBLISH from a broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Arrival {
    pub topic: String,
    pub qos: u8,
    pub retain: bool,
    pub dup: bool,
    /// 0 at QoS 0.
    pub packet_id: u16,
    pub payload: BytesMut,
}

impl Arrival {
    /// Reads a PUBLISH and skips its properties.
    ///
    /// # Errors
    ///
    /// When it is malformed.
    pub fn parse(packet: RawPacket, is_v5: bool) -> Result<Self> {
        let (qos, first_byte, mut body) = (packet.qos(), packet.first_byte, packet.body);
        let topic_bytes = usize::from(body.try_get_u16()?);
        ensure!(body.len() >= topic_bytes, "a topic longer than its packet");
        let topic = String::from_utf8(body.split_to(topic_bytes).to_vec())?;
        let packet_id = if qos > 0 { body.try_get_u16()? } else { 0 };
        if is_v5 {
            let property_bytes = take_length(&mut body)?;
            ensure!(body.len() >= property_bytes, "properties longer than their packet");
            body.advance(property_bytes);
        }
        let (retain, dup) = (first_byte & 1 == 1, first_byte & 8 == 8);
        Ok(Self { topic, qos, retain, dup, packet_id, payload: body })
    }
}

/// Writes a PUBLISH without its payload; `payload_bytes` bytes must follow. In 5.0 its list of properties is empty.
pub fn put_publish(output: &mut BytesMut, publish: Publish<'_>, is_v5: bool, payload_bytes: usize) {
    let id_bytes = if publish.qos > 0 { 2 } else { 0 };
    output.put_u8(0x30 | u8::from(publish.dup) << 3 | publish.qos << 1 | u8::from(publish.retain));
    put_length(output, 2 + publish.topic.len() + id_bytes + usize::from(is_v5) + payload_bytes);
    put_text(output, publish.topic);
    if publish.qos > 0 {
        output.put_u16(publish.packet_id);
    }
    if is_v5 {
        output.put_u8(0);
    }
}

/// Writes a packet that has only a packet id: PUBACK (`0x40`), PUBREC (`0x50`), PUBREL (`0x62`), PUBCOMP (`0x70`).
pub fn put_ack(output: &mut BytesMut, first_byte: u8, packet_id: u16) {
    output.put_slice(&[first_byte, 2]);
    output.put_u16(packet_id);
}

#[derive(Debug, Clone, Copy)]
pub struct Connect<'a> {
    /// The protocol level: 3, 4 or 5.
    pub level: u8,
    pub client_id: &'a str,
    /// Clean Session, or Clean Start in 5.0.
    pub clean: bool,
    /// The caller must send the PINGREQ packets.
    pub keep_alive_secs: u16,
    /// Encoded. They are written only in 5.0.
    pub properties: &'a [u8],
    pub login: Option<Login<'a>>,
    /// Requires 5.0.
    pub will: Option<Will<'a>>,
}

impl<'a> Connect<'a> {
    /// With a keep alive of 60 s.
    #[must_use]
    pub fn new(level: u8, client_id: &'a str, clean: bool) -> Self {
        Self { level, client_id, clean, keep_alive_secs: 60, properties: &[], login: None, will: None }
    }

    /// A clean session without keep alive.
    #[must_use]
    pub fn idle(level: u8, client_id: &'a str) -> Self {
        Self { keep_alive_secs: 0, ..Self::new(level, client_id, true) }
    }

    pub fn write(self, output: &mut BytesMut) {
        let Self { level, client_id, clean, keep_alive_secs, properties, login, will } = self;
        let will_flags = will.map_or(0, |will| u8::from(will.retain) << 5 | will.qos << 3 | 1 << 2);
        let mut body = BytesMut::new();
        put_text(&mut body, if level == 3 { "MQIsdp" } else { "MQTT" });
        body.put_slice(&[level, login.map_or(0, |_| 0xC0) | will_flags | u8::from(clean) << 1]);
        body.put_u16(keep_alive_secs);
        if level == 5 {
            put_length(&mut body, properties.len());
            body.put_slice(properties);
        }
        put_text(&mut body, client_id);
        if let Some(will) = will {
            // Five bytes of properties: the Will Delay Interval.
            body.put_slice(&[5, 0x18]);
            body.put_u32(will.delay_secs);
            put_text(&mut body, will.topic);
            put_text(&mut body, client_id);
        }
        if let Some(login) = login {
            put_text(&mut body, login.user);
            put_text(&mut body, login.password);
        }
        output.put_u8(0x10);
        put_length(output, body.len());
        output.put_slice(&body);
    }
}

#[derive(Debug, Clone, Copy)]
pub struct Login<'a> {
    pub user: &'a str,
    pub password: &'a str,
}

/// A will whose payload is the client id.
#[derive(Debug, Clone, Copy)]
pub struct Will<'a> {
    pub topic: &'a str,
    pub qos: u8,
    pub retain: bool,
    pub delay_secs: u32,
}

/// Writes a SUBSCRIBE with entries `(filter, options)`. In 3.x the options are the QoS.
pub fn put_subscribe(output: &mut BytesMut, is_v5: bool, packet_id: u16, entries: &[(&str, u8)]) {
    let entry_bytes: usize = entries.iter().map(|(filter, _)| 3 + filter.len()).sum();
    output.put_u8(0x82);
    put_length(output, 2 + usize::from(is_v5) + entry_bytes);
    output.put_u16(packet_id);
    if is_v5 {
        output.put_u8(0);
    }
    for (filter, options) in entries {
        put_text(output, filter);
        output.put_u8(*options);
    }
}

/// Writes an UNSUBSCRIBE for one filter.
pub fn put_unsubscribe(output: &mut BytesMut, is_v5: bool, packet_id: u16, filter: &str) {
    output.put_u8(0xA2);
    put_length(output, 2 + usize::from(is_v5) + 2 + filter.len());
    output.put_u16(packet_id);
    if is_v5 {
        output.put_u8(0);
    }
    put_text(output, filter);
}

/// Writes a text after its length of two bytes.
pub fn put_text(output: &mut BytesMut, text: &str) {
    output.put_u16(u16::try_from(text.len()).expect("texts of tests have at most 65,535 bytes"));
    output.put_slice(text.as_bytes());
}

/// Writes a variable byte integer.
pub fn put_length(output: &mut BytesMut, mut length: usize) {
    loop {
        let low = u8::try_from(length & 0x7f).expect("seven bits fit");
        length >>= 7;
        output.put_u8(if length > 0 { low | 0x80 } else { low });
        if length == 0 {
            return;
        }
    }
}

/// Takes a variable byte integer from the front of `body`.
///
/// # Errors
///
/// When it is incomplete or has more than four bytes.
pub fn take_length(body: &mut BytesMut) -> Result<usize> {
    let mut length = 0;
    for index in 0..4 {
        ensure!(body.has_remaining(), "a length that does not end");
        let byte = body.get_u8();
        length |= usize::from(byte & 0x7f) << (7 * index);
        if byte & 0x80 == 0 {
            return Ok(length);
        }
    }
    anyhow::bail!("a length of more than four bytes")
}
