//! The recorded bytes of every frame and method. `TIDEMILL_UPDATE_GOLDEN=1` rewrites the recording.
//!
//! The functions that build the frames also check that each value decodes to itself.

mod streams;
mod values;

use super::call::{self, Tell};
use super::deliver::{Deliver, Forward, ForwardAck, Release, Resume};
use super::link::{AppendHint, Appended, Break, Credit, Hello, Ping, Pong};
use super::method::{Method, Service};
use super::part::Part;
use super::request::{Request, Response};
use super::routes::PartitionChangeKind::{Amends, Releases, Replaces};
use super::routes::{PartitionChange, RouteAck, RouteDelta, RouteSnapshot};
use super::{Body, Frame, decode, encode, stream, take_frame};
use bytes::{Bytes, BytesMut};
use proptest::prelude::*;
use proptest::sample::{Index, select};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fmt::Debug;
use std::time::Duration;
use tidemill_cluster_api::flow::Pause;
use tidemill_cluster_api::{PROTOCOL, RequestError};
use tidemill_core::member::OwnerEpoch;
use tidemill_core::partition::{Partition, PartitionGroup};
use tidemill_core::routes::{LiveClass, LiveRoute};
use tidemill_core::stream::call::PeerCall;
use tidemill_core::time::BootTime;
use tidemill_membership::hold::message::PeerMessage;
use tidemill_membership::lease::ResourceVersion;
use values::*;

const GROUP: PartitionGroup = PartitionGroup(6);

fn encoded<T: Serialize + DeserializeOwned + Debug>(value: T) -> Bytes {
    let bytes = encode(&value);
    assert_eq!(format!("{:?}", decode::<T>(&bytes).unwrap()), format!("{value:?}"));
    bytes
}

fn link_frames() -> Vec<Body> {
    let hello = Hello {
        cluster: "t".into(),
        member: Some((&member()).into()),
        member_epoch: 4,
        protocol: PROTOCOL.into(),
        partitions: 32,
        groups: 16,
        link: 5,
        lane: 2,
        frame_bytes_max: 1_114_112,
        peer: Some((&member()).into()),
    };
    let (asked_at, version, duration) = (BootTime(5), ResourceVersion(6), Duration::from_millis(9));
    vec![
        Body::Hello(hello),
        Body::Ping(Ping { sent_at_nanos: 1, reaches_log: true, connections: Some(2), draining: true }),
        Body::Pong(Pong { sent_at_nanos: 1, unix_ms: 2 }),
        Body::Credit(Credit { lane: 2, processed_bytes: 300 }),
        Body::Break(Break { reason: "r".into(), gives_up_forwards: true }),
        Body::Part(Part { content: vec![1, 2].into(), more: true }),
        Body::Membership(encoded(PeerMessage::GrantAsk { asked_at, progress: 3 })),
        Body::Membership(encoded(PeerMessage::Grant { asked_at })),
        Body::Membership(encoded(PeerMessage::ConsentAsk { victim: member(), version, duration })),
        Body::Membership(encoded(PeerMessage::Consent { victim: member(), version })),
        Body::Pause(encoded(Pause {
            id: 3,
            time: duration,
            subscriber: "a".into(),
            filters: vec![filter("b")],
        })),
    ]
}

fn route_frames() -> Vec<Body> {
    let (partition, epoch) = (Partition(6), OwnerEpoch(3));
    let change = |kind| PartitionChange {
        partition,
        epoch,
        added: vec![filter("a/#")],
        removed: vec![filter("b")],
        kind,
    };
    let live = |class| vec![LiveRoute { filter: filter("l/+"), class }];
    let (sequence, digest, last, data_sequence) = (4, Some(0x0102 << 64 | 7), true, 2);
    let (live_added, live_removed, live) =
        (live(LiveClass::AnyQos), live(LiveClass::Shared), live(LiveClass::QosZeroOnly));
    let partitions = vec![change(Replaces)];
    let snapshot = RouteSnapshot { sequence, live, partitions, digest, last, data_sequence };
    let partitions = vec![change(Amends), change(Releases)];
    let delta = RouteDelta { sequence, live_added, live_removed, partitions, digest, last, data_sequence };
    vec![
        Body::RouteSnapshot(encoded(snapshot)),
        Body::RouteDelta(encoded(delta)),
        Body::RouteAck(RouteAck { sequence, data_sequence, wants_snapshot: true }),
    ]
}

fn request_bodies() -> Vec<(Method, Bytes)> {
    let mut bodies = vec![
        (Method::TAKE_OVER, encoded(receiver())),
        (Method::ADMIN_QUERY, "{}".into()),
        (Method::PREPARE, Bytes::new()),
        (Method::RETAINED_END, Bytes::new()),
    ];
    for request in owner_requests() {
        let (method, body) = call::encode_request(&request);
        assert_eq!(call::decode_request(method, &body), Ok(request));
        bodies.push((method, body));
    }
    bodies.extend(streams::stream_calls().into_iter().map(|call| (Method::STREAM, encoded(call))));
    bodies
}

fn response_bodies() -> Vec<(Service, Bytes)> {
    let mut bodies = Vec::new();
    for result in owner_results() {
        let body = call::encode_response(&result);
        assert_eq!(call::decode_response(&body), Ok(result));
        bodies.push((Service::Owner, body));
    }
    for result in streams::stream_results() {
        let body = stream::encode_response(&result);
        assert_eq!(format!("{:?}", stream::decode_response(body.clone()).unwrap()), format!("{result:?}"));
        bodies.push((Service::Stream, body));
    }
    bodies
}

fn request_frames() -> Vec<Body> {
    let request = |(method, body)| Body::Request(Request::new(1, method, GROUP, body));
    let response = |(service, body)| Response::new(1, Ok(body)).into_frames(service);
    let mut frames = Vec::from_iter(request_bodies().into_iter().map(request));
    frames.extend(response_bodies().into_iter().flat_map(response));
    frames.push(Body::Response(Response { more: true, data_lane: true, ..Response::new(1, Ok("x".into())) }));
    for error in [RequestError::Invalid { reason: "r".into() }, RequestError::Overloaded] {
        let response = Response::new(1, Err(error.clone()));
        assert_eq!(response.clone().into_result(), Err(error));
        frames.push(Body::Response(response));
    }
    for notice in notices() {
        let tell = Tell::new(GROUP, &notice);
        assert_eq!(tell.read(), Ok((GROUP, notice)));
        frames.push(Body::Tell(tell));
    }
    frames
}

fn message_frames() -> Vec<Body> {
    assert_eq!(Deliver::from(&deliver()).try_into(), Ok(deliver()));
    assert_eq!(Release::from(&release()).try_into(), Ok(release()));
    let records = vec!["a".into(), "b".into()];
    vec![
        Body::Deliver((&deliver()).into()),
        Body::Release((&release()).into()),
        Body::Forward(Forward { groups: Vec::new(), sequence: 1, record: record().encode() }),
        Body::ForwardAck(ForwardAck { up_to: 1 }),
        Body::Resume(Resume { last_forward_sent: 8 }),
        Body::AppendHint(AppendHint { log: 7, partitions: (1 << 63) | 5 }),
        Body::Appended(Appended { partition: 3, first_offset: 7, append_time_ms: 9, records }),
    ]
}

fn frames() -> Vec<Frame> {
    let bodies = [link_frames(), route_frames(), request_frames(), message_frames()].concat();
    bodies.into_iter().map(|body| Frame { sender_epoch: 4, data_sequence: 0, body: Some(body) }).collect()
}

/// Each line of the recording has the kind of a frame, and its bytes in hexadecimal.
#[test]
fn the_frames_match_their_recording() {
    let mut text = String::new();
    for frame in frames() {
        text.extend(
            format!("{:?}", frame.body.as_ref().unwrap()).chars().take_while(char::is_ascii_alphabetic),
        );
        let wire = frame.to_wire();
        text += &format!(" {wire:x}\n");
        assert_eq!(take_frame(&mut BytesMut::from(&wire[..]), 10_000), Ok(Some((frame, wire.len()))));
    }
    let path = format!("{}/src/wire/golden/protocol_{PROTOCOL}.txt", env!("CARGO_MANIFEST_DIR"));
    if std::env::var_os("TIDEMILL_UPDATE_GOLDEN").is_some() {
        std::fs::write(&path, &text).unwrap();
    }

    assert_eq!(text, std::fs::read_to_string(path).unwrap());
}

#[test]
fn every_method_has_a_recorded_request() {
    for method in Method::ALL {
        assert!(request_bodies().iter().any(|(recorded, _)| recorded == method), "{method:?}");
    }
}

proptest! {
    #[test]
    fn corrupt_frames_never_panic(frame in select(frames()), changes in any::<[(Index, u8); 2]>()) {
        let mut input = BytesMut::from(frame.to_wire());
        for (place, byte) in changes {
            *place.get_mut(&mut input) = byte;
        }
        let Ok(Some((Frame { body: Some(body), .. }, _))) = take_frame(&mut input, 10_000) else { return Ok(()) };
        if let Body::Request(Request { body, .. }) = body {
            drop([Method::OWNER, Method::EXACTLY_ONCE].map(|method| call::decode_request(method, &body)));
            drop(decode::<PeerCall>(&body));
        } else if let Body::Response(Response { body, .. }) = body {
            drop((call::decode_response(&body), stream::decode_response(body)));
        } else if let Body::Tell(tell) = body {
            drop(tell.read());
        }
    }
}
