//! Reads the packets of a burst in place. Any other packet, valid or not, is left to [`Codec::decode`].

use crate::wire::{FixedHeader, kind};
use crate::{Codec, SHARED_PAYLOAD_BYTES_MIN};
use tidemill_core::packet::{PacketId, QoS};
use tidemill_core::topic::TopicName;

/// The size of an acknowledgment without a reason code.
pub const PLAIN_ACK_BYTES: usize = 4;

/// A PUBLISH without DUP, RETAIN or properties.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PlainPublish<'a> {
    pub packet_id: Option<PacketId>,
    /// Smaller than [`SHARED_PAYLOAD_BYTES_MIN`].
    pub payload: &'a [u8],
    pub packet_bytes: usize,
}

impl Codec {
    /// The first packet of `input`, if it is a complete and valid [`PlainPublish`] with this topic and QoS.
    #[inline]
    #[must_use]
    pub fn peek_publish<'a>(&self, input: &'a [u8], topic: &TopicName, qos: QoS) -> Option<PlainPublish<'a>> {
        let header = FixedHeader::read(input).ok()??;
        let packet_bytes = header.packet_len();
        let (topic_len, rest) = input.get(header.header_len..packet_bytes)?.split_first_chunk()?;
        let (name, mut rest) = rest.split_at_checked(u16::from_be_bytes(*topic_len).into())?;
        if header.first_byte != kind::PUBLISH << 4 | (qos as u8) << 1 || name != topic.as_str().as_bytes() {
            return None;
        }
        let mut packet_id = None;
        if qos != QoS::AtMostOnce {
            let (id, after_id) = rest.split_first_chunk()?;
            (packet_id, rest) = (Some(PacketId::new(u16::from_be_bytes(*id))?), after_id);
        }
        let payload = if self.version()?.is_v5() { rest.strip_prefix(&[0])? } else { rest };
        let is_small =
            payload.len() < SHARED_PAYLOAD_BYTES_MIN && packet_bytes <= self.packet_bytes_max as usize;
        (is_small && header.is_minimal()).then_some(PlainPublish { packet_id, payload, packet_bytes })
    }

    /// The packet IDs of the PUBACKs of [`PLAIN_ACK_BYTES`] at the start of `input`.
    #[inline]
    pub fn peek_pubacks(input: &[u8]) -> impl Iterator<Item = PacketId> {
        input.as_chunks::<PLAIN_ACK_BYTES>().0.iter().map_while(|&[first_byte, len, high, low]| {
            PacketId::new(u16::from_be_bytes([high, low]))
                .filter(|_| (first_byte, len) == (kind::PUBACK << 4, 2))
        })
    }
}
