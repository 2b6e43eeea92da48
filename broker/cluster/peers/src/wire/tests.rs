//! Framing, and the rules for decoding values.

use super::*;
use proptest::prelude::*;
use serde::Deserialize;
use std::collections::BTreeMap;
use tidemill_core::attach::OwnerNotice;
use tidemill_core::packet::{PacketId, QoS};
use tidemill_core::session::in_flight::{InFlight, OutgoingInFlight, SentFromQueue};
use tidemill_core::stream::key::Address;
use tidemill_core::topic::{SharedFilter, SubscriptionTarget, TopicFilter};

proptest! {
    #[test]
    fn arbitrary_bytes_never_panic_and_never_pass_the_bound(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        let mut input = BytesMut::from(&bytes[..]);
        while let Ok(Some((frame, size))) = take_frame(&mut input, 100) {
            prop_assert!(size <= 100 + LENGTH_BYTES_MAX);
            if let Some(body) = frame.body {
                let _ = body.lane();
            }
        }
    }

    #[test]
    fn a_frame_is_taken_whole_wherever_the_stream_is_cut(cut in 0_usize..40) {
        let frame = Frame {
            sender_epoch: 7,
            data_sequence: 0,
            body: Some(Body::RouteAck(routes::RouteAck { sequence: 300, data_sequence: 5, wants_snapshot: false })),
        };
        let wire = frame.to_wire();
        let cut = cut.min(wire.len() - 1);
        let mut input = BytesMut::from(&wire[..cut]);

        prop_assert_eq!(take_frame(&mut input, 1_000).unwrap(), None);
        input.extend_from_slice(&wire[cut..]);
        prop_assert_eq!(take_frame(&mut input, 1_000).unwrap(), Some((frame, wire.len())));
        prop_assert!(input.is_empty());
    }
}

#[test]
fn a_frame_over_the_bound_is_refused_by_its_length_alone() {
    let mut input = BytesMut::from(&[0xff, 0xff, 0x7f][..]);

    assert_eq!(
        take_frame(&mut input, 1_000),
        Err(WireError::TooLarge { bytes: 2_097_151, bytes_max: 1_000 })
    );
}

#[test]
fn an_unknown_field_is_skipped_and_a_missing_field_has_its_default() {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct NewerAddress {
        stream: String,
        #[serde(default)]
        added: Vec<(u128, String)>,
        partition: u16,
    }
    let newer = |added| NewerAddress { stream: "s".into(), added, partition: 6 };
    let address = Address { stream: "s".into(), partition: tidemill_core::partition::Partition(6) };

    assert_eq!(decode(&encode(&address)), Ok(newer(Vec::new())));
    assert_eq!(decode(&encode(&newer(vec![(1, "x".into())]))), Ok(address));
}

#[test]
fn invalid_values_are_rejected_with_their_cause() {
    fn error<T: DeserializeOwned + std::fmt::Debug>(value: impl Serialize) -> String {
        decode::<T>(&encode(&value)).unwrap_err().to_string()
    }
    type Membership = tidemill_membership::hold::message::PeerMessage;
    let wildcard = TopicFilter::parse("#/a").unwrap_err().to_string();

    for (error, cause) in [
        (error::<TopicFilter>("#/a"), &*wildcard),
        (error::<SubscriptionTarget>("#/a"), &wildcard),
        (error::<SharedFilter>("a"), "shared subscription is invalid"),
        (error::<QoS>(3), "variant index"),
        (error::<PacketId>(0), "nonzero"),
        (
            error::<tidemill_core::attach::AttachRequest>(BTreeMap::from([("client_id", "")])),
            "client ID is empty",
        ),
        (error::<tidemill_cluster_api::flow::Pause>(BTreeMap::from([("time", u64::MAX)])), "expected u32"),
        (error::<OwnerNotice>(BTreeMap::from([("Newer", 1)])), "unknown variant `Newer`"),
        (error::<Membership>("Newer"), "unknown variant `Newer`"),
        (error::<Membership>(BTreeMap::from([("Consent", BTreeMap::from([("version", 1)]))])), "`victim`"),
    ] {
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn deep_nesting_and_lengths_beyond_the_input_are_rejected() {
    // A map with the unknown field `x`, which has nested arrays of one element.
    let deep = [&b"\x81\xa1x"[..], &[0x91; 100_000]].concat();

    assert_eq!(decode::<Address>(&deep), Err(WireError::MessagePack("depth limit exceeded".into())));
    // An array of 4 billion elements.
    assert!(decode::<Vec<InFlight>>(b"\xdd\xff\xff\xff\xff").is_err());
}

#[test]
fn however_much_is_in_flight_no_packet_id_is_left_out() {
    let all: Vec<_> = (1..=u16::MAX).filter_map(PacketId::new).collect();
    let sent = |id: &PacketId| SentFromQueue { offset: u64::MAX, packet_id: *id, qos: QoS::ExactlyOnce };
    for (received, released) in [(Vec::new(), Vec::new()), (all.clone(), all.clone())] {
        let queue = all.iter().map(sent).collect();
        let outgoing = OutgoingInFlight { next_id: all[8], queue, live: Vec::new(), released };
        let in_flight = InFlight { received, outgoing, ..InFlight::default() };

        assert!(decode(&encode(&in_flight)) == Ok(in_flight));
    }
}

/// The handshake rejects a peer by this number. Release 0.3.0 sends its lowest version in that field.
#[test]
fn the_hello_of_release_0_3_0_reports_its_protocol_version() {
    let hello =
        b"\x46\x08\x04\x42\x42\x0a\x01\x74\x12\x0e\x0a\x03\x62\x2d\x30\x11\x08\x07\x06\x05\x04\x03\x02\x01\
        \x18\x04\x20\x03\x28\x04\x30\x20\x38\x10\x49\x05\x00\x00\x00\x00\x00\x00\x00\x50\x02\x58\x80\x80\
        \x44\x62\x0e\x0a\x03\x62\x2d\x30\x11\x08\x07\x06\x05\x04\x03\x02\x01\x6a\x01\x61\x6a\x01\x62";

    let (frame, _) = take_frame(&mut BytesMut::from(&hello[..]), 1_000).unwrap().unwrap();

    assert!(matches!(frame.body, Some(Body::Hello(link::Hello { protocol: 3, .. }))), "{frame:?}");
}
