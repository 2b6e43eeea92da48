//! The client side of the codec.

use bytes::BytesMut;
use proptest::prelude::*;
use tidemill_codec::{ClientCodec, DecodeError, ServerPacket};
use tidemill_core::packet::{PacketId, QoS, ReasonCode, Version};

fn decode(bytes: &[u8]) -> Result<Option<ServerPacket>, DecodeError> {
    ClientCodec::new(Version::V5, 0).decode(&mut bytes.into())
}

#[test]
fn a_connack_has_the_limits_of_the_server() {
    let bytes = b"\x20\x19\x01\0\x16\x26\0\x01a\0\x01b\x21\0\x07\x24\0\x25\0\x27\0\0\x01\0\x13\0\x09";
    let Ok(Some(ServerPacket::ConnAck(connack))) = decode(bytes) else { panic!("no CONNACK") };
    let all = connack.properties;
    assert_eq!((connack.session_present, all.receive_maximum.unwrap().get()), (true, 7));
    assert_eq!((all.maximum_qos, all.retain_available), (Some(QoS::AtMostOnce), Some(false)));
    assert_eq!((all.maximum_packet_bytes, all.server_keep_alive_secs), (Some(256), Some(9)));
}

#[test]
fn a_server_of_3_1_1_can_refuse_a_client_of_5() {
    let Ok(Some(ServerPacket::ConnAck(connack))) = decode(b"\x20\x02\0\x01") else { panic!("no CONNACK") };
    assert_eq!(connack.reason, ReasonCode::UNSUPPORTED_PROTOCOL_VERSION);
}

#[test]
fn an_oversized_publish_is_skipped_without_buffering_it() {
    let bytes = [&b"\x32\x80\x80\x40\0\x01t\0\x07"[..], &vec![0; (1 << 20) - 5], b"\xd0\0"].concat();
    let (mut codec, mut input, mut packets) = (ClientCodec::new(Version::V5, 0), BytesMut::new(), Vec::new());
    for chunk in bytes.chunks(999) {
        input.extend_from_slice(chunk);
        packets.extend(std::iter::from_fn(|| codec.decode(&mut input).unwrap()));
        assert!(input.len() < 70_000);
    }
    let [ServerPacket::InvalidPublish(head, _), ServerPacket::PingResp] = &packets[..] else {
        panic!("{packets:?}")
    };
    assert_eq!((&*head.topic, head.packet_id), ("t", PacketId::new(7)));
}

proptest! {
    #[test]
    fn a_complete_packet_is_decoded_or_refused(first: u8, body in prop::collection::vec(0..0x2B_u8, 0..60)) {
        prop_assert_ne!(decode(&[&[first, body.len() as u8][..], &body].concat()), Ok(None));
    }
}
