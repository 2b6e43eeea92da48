//! The functions that read a burst agree with the decoder.

use crate::connected;
use bytes::{Bytes, BytesMut};
use tidemill_codec::Codec;
use tidemill_core::packet::{Ack, AckKind, Packet, PublishPacket, QoS, ReasonCode, Version};
use tidemill_core::topic::TopicName;

/// Every prefix of `packet`, and every change of one byte.
fn mutations(packet: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    (0..packet.len()).flat_map(move |at| {
        let changed = (0..=u8::MAX).map(move |byte| [&packet[..at], &[byte], &packet[at + 1..]].concat());
        changed.chain([packet[..at].to_vec()])
    })
}

#[test]
fn a_peeked_publish_equals_the_decoded_packet() {
    let topic = TopicName::parse("a/b").unwrap();
    for version in [Version::V3_1, Version::V3_1_1, Version::V5] {
        for (qos, packet) in [
            (QoS::AtMostOnce, &b"\x30\x08\0\x03a/b\0xy"[..]),
            (QoS::AtLeastOnce, b"\x32\x0a\0\x03a/b\0\x07\0xy"),
        ] {
            let mut codec = connected(version);
            assert!(codec.peek_publish(packet, &topic, qos).is_some());
            for bytes in mutations(packet) {
                let Some(peeked) = codec.peek_publish(&bytes, &topic, qos) else { continue };
                let expected = PublishPacket {
                    dup: false,
                    retain: false,
                    qos,
                    packet_id: peeked.packet_id,
                    topic: "a/b".into(),
                    topic_alias: None,
                    payload: Bytes::copy_from_slice(peeked.payload),
                    properties: None,
                };
                let mut input = BytesMut::from(&bytes[..]);
                assert_eq!(codec.decode(&mut input).unwrap(), Some(Packet::Publish(expected)));
                assert_eq!(input, bytes[peeked.packet_bytes..]);
            }
        }
    }
}

#[test]
fn peeked_pubacks_equal_the_decoded_packets() {
    let packets = b"\x40\x02\0\x01\x40\x02\0\x02";
    assert_eq!(Codec::peek_pubacks(packets).count(), 2);
    let mut codec = connected(Version::V5);
    for bytes in mutations(packets) {
        let mut input = BytesMut::from(&bytes[..]);
        for packet_id in Codec::peek_pubacks(&bytes) {
            let expected = Ack::new(AckKind::PubAck, packet_id, ReasonCode::SUCCESS);
            assert_eq!(codec.decode(&mut input).unwrap(), Some(Packet::Ack(expected)));
        }
    }
}
