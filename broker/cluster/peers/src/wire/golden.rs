//! The recorded bytes of every frame and method. `TIDEMILL_UPDATE_GOLDEN=1` rewrites the recording.

mod streams;
mod values;

use super::attach::TakeOverRequest;
use super::call::{self, Refusal, Tell};
use super::deliver::{Deliver, Forward, ForwardAck, Resume};
use super::link::{AppendHint, Appended, Break, Credit, Hello, Ping, Pong};
use super::method::{Method, Service};
use super::part::Part;
use super::pause::Pause;
use super::request::{Request, Response};
use super::routes::{PartitionChange, PartitionChangeKind, RouteAck, RouteDelta, RouteSnapshot};
use super::stream::convert as stream;
use super::{Body, Frame, WireError, take_frame};
use bytes::{Bytes, BytesMut};
use prost::Message;
use streams::{stream_calls, stream_results};
use tidemill_cluster_api::{PROTOCOL, RequestError};
use tidemill_core::attach as core;
use tidemill_core::attach::{OwnerError, OwnerNotice, OwnerReply, OwnerRequest};
use tidemill_core::packet::{PacketId, ReasonCode};
use tidemill_core::partition::PartitionGroup;
use tidemill_core::routes::LiveRoute;
use tidemill_core::session::in_flight::InFlight;
use values::*;

const GROUP: PartitionGroup = PartitionGroup(6);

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
    vec![
        Body::Hello(hello),
        Body::Ping(Ping { sent_at_nanos: 1, reaches_log: true, connections: Some(2), draining: true }),
        Body::Pong(Pong { sent_at_nanos: 1, unix_ms: 2 }),
        Body::Credit(Credit { lane: 2, processed_bytes: 300 }),
        Body::Break(Break { reason: "r".into(), gives_up_forwards: true }),
        Body::Part(Part { content: vec![1, 2].into(), more: true }),
    ]
}

fn route_frames() -> Vec<Body> {
    let digest = Some(0x0102_0304_0506_0708_090a_0b0c_0d0e_0f10_u128.into());
    let snapshot = RouteSnapshot {
        sequence: 3,
        live: vec![(&live()).into()],
        partitions: vec![(&partition_change(PartitionChangeKind::Replaces)).into()],
        digest,
        last: true,
        data_sequence: 2,
    };
    let delta = RouteDelta {
        sequence: 4,
        live_added: vec![(&live()).into()],
        live_removed: vec![(&live()).into()],
        partitions: vec![
            (&partition_change(PartitionChangeKind::Amends)).into(),
            (&partition_change(PartitionChangeKind::Releases)).into(),
        ],
        digest,
        last: true,
        data_sequence: 2,
    };
    vec![
        Body::RouteSnapshot(snapshot),
        Body::RouteDelta(delta),
        Body::RouteAck(RouteAck { sequence: 4, data_sequence: 2, wants_snapshot: true }),
    ]
}

fn requests() -> Vec<OwnerRequest> {
    let attachments = core::HostAttachments {
        attached: vec![attachment()],
        attaching: vec!["d".into()],
        granted: Some(CONNECTION),
        members: core::group::HostMembers { listed: vec![group_member()], version: 9 },
        clean_starts: [Some("u".into()), None]
            .map(|user| core::CleanStart { client_id: "c".into(), user, connection: CONNECTION })
            .into(),
    };
    let subscriptions = vec![subscription()];
    let targets = vec![subscription().target];
    let (client_id, connection) = (bytestring::ByteString::from("c"), CONNECTION);
    let subscribe = core::SubscribeRequest { client_id: client_id.clone(), connection, subscriptions };
    vec![
        core::AttachRequest { connect_time_ms: std::num::NonZero::new(5), ..attach_request() }.into(),
        subscribe.into(),
        core::UnsubscribeRequest { client_id, connection, targets }.into(),
        core::ExactlyOnceRequest { deliveries: vec![PacketId::MIN], ..exactly_once() }.into(),
        OwnerRequest::Reattach { host: member(), attachments },
        group_member().into(),
        OwnerRequest::Ends(vec![core::Detach::unbegun("c".into(), CONNECTION)]),
    ]
}

fn answers() -> Vec<Result<OwnerReply, Refusal>> {
    let in_flight = in_flight().map(|one| Box::new(InFlight { incoming: [incoming()].into(), ..*one }));
    let resumed = core::AttachGrant { in_flight, may_be_new: true, is_unstored: true, ..grant() };
    vec![
        Ok(OwnerReply::Attached(Box::new(grant()))),
        Ok(OwnerReply::Attached(Box::new(resumed))),
        Ok(OwnerReply::Subscriptions(vec![ReasonCode(1), ReasonCode(0x80)])),
        Ok(OwnerReply::Stored),
        Ok(OwnerReply::Repeats([(PacketId::MIN, repeat())].into())),
        Ok(OwnerReply::Reattached(vec![Ok(CONNECTION), Err(OwnerError::TakenOver)])),
        Err(Refusal::NotOwner),
    ]
}

fn notices() -> Vec<OwnerNotice> {
    let over = core::Detach { session_expiry_secs: Some(0), ..core::Detach::unbegun("c".into(), CONNECTION) };
    let will = core::WillOutcome::DueUnlessBack;
    let detach = |in_flight| core::Detach { in_flight, ..over.clone() };
    vec![
        OwnerNotice::Acked(acked()),
        OwnerNotice::Acked(acked_exactly_once()),
        OwnerNotice::Acked(acked_retained()),
        OwnerNotice::Detach(over.clone()),
        OwnerNotice::Detach(detach(in_flight())),
        OwnerNotice::Detach(detach(retained_due())),
        OwnerNotice::Detach(core::Detach { will, ..over }),
        OwnerNotice::Member(Box::new(group_member())),
        OwnerNotice::Leave(group_leave()),
    ]
}

fn errors() -> [RequestError; 2] {
    [RequestError::Invalid { reason: "r".into() }, RequestError::Overloaded]
}

fn all_requests() -> Vec<Request> {
    let take_over = TakeOverRequest { client_id: "c".into(), connection: Some(CONNECTION.into()) };
    let mut bodies = vec![
        (Method::TAKE_OVER, take_over.encode_to_vec().into()),
        (Method::ADMIN_QUERY, "{}".into()),
        (Method::PREPARE, Bytes::new()),
        (Method::FLUSH, Bytes::new()),
    ];
    bodies.extend(requests().iter().map(call::encode_request));
    bodies.extend(stream_calls().iter().map(stream::encode_request));
    bodies.into_iter().map(|(method, body)| Request::new(1, method, GROUP, body)).collect()
}

fn request_frames() -> Vec<Body> {
    let mut results = Vec::from_iter(errors().map(|error| (Service::Admin, Err(error))));
    results.extend(answers().iter().map(|result| (Service::Owner, Ok(call::encode_response(result)))));
    results
        .extend(stream_results().iter().map(|result| (Service::Stream, Ok(stream::encode_response(result)))));
    let mut frames = Vec::from_iter(all_requests().into_iter().map(Body::Request));
    frames.extend(
        results.into_iter().flat_map(|(service, result)| Response::new(1, result).into_frames(service)),
    );
    frames.push(Body::Response(Response { more: true, data_lane: true, ..Response::new(1, Ok("x".into())) }));
    frames.extend(notices().iter().map(|notice| Body::Tell(Tell::new(GROUP, notice))));
    frames
}

fn message_frames() -> Vec<Body> {
    let records = vec!["a".into(), "b".into()];
    vec![
        Body::Deliver((&deliver()).into()),
        Body::Deliver((&deliver_exactly_once()).into()),
        Body::Release((&release()).into()),
        Body::Forward(Forward { groups: Vec::new(), sequence: 1, record: record().encode() }),
        Body::ForwardAck(ForwardAck { up_to: 1 }),
        Body::Resume(Resume { last_forward_sent: 8 }),
        Body::AppendHint(AppendHint { log: 7, partitions: (1 << 63) | 5 }),
        Body::Appended(Appended { partition: 3, first_offset: 7, append_time_ms: 9, records }),
        Body::Pause(Pause { id: 3, time_ms: 7, subscriber: "a".into(), filters: vec!["b".into()] }),
    ]
}

/// Each line of the recording has the kind of a frame, and its bytes in hexadecimal.
#[test]
fn the_frames_match_their_recording() {
    let mut text = String::new();
    for body in [link_frames(), route_frames(), request_frames(), message_frames()].concat() {
        text.extend(format!("{body:?}").chars().take_while(char::is_ascii_alphabetic));
        let frame = Frame { sender_epoch: 4, data_sequence: 0, body: Some(body) };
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
        assert!(all_requests().iter().any(|request| request.method == method.name), "{method:?}");
    }
}

#[test]
fn core_values_come_back_from_the_wire_as_they_were() {
    for request in requests() {
        let (method, body) = call::encode_request(&request);
        assert_eq!(call::decode_request(method, &body), Ok(request));
    }
    for answer in answers() {
        assert_eq!(call::decode_response(&call::encode_response(&answer)), Ok(answer));
    }
    for error in errors() {
        assert_eq!(Response::new(1, Err(error.clone())).into_result(), Err(error));
    }
    for notice in notices() {
        assert_eq!(Tell::new(GROUP, &notice).read(), Ok((GROUP, notice)));
    }
    for deliver in [deliver(), deliver_exactly_once()] {
        assert_eq!(core::Deliver::try_from(Deliver::from(&deliver)), Ok(deliver));
    }
    assert_eq!(core::Release::try_from(super::exactly_once::Release::from(&release())), Ok(release()));
    for kind in [PartitionChangeKind::Amends, PartitionChangeKind::Replaces, PartitionChangeKind::Releases] {
        let change = partition_change(kind);
        assert_eq!(PartitionChange::try_from(super::routes::PartitionRoutes::from(&change)), Ok(change));
    }
    assert_eq!(LiveRoute::try_from(super::routes::LiveRoute::from(&live())), Ok(live()));
}

#[test]
fn stream_bodies_decode_to_the_same_values_also_with_an_unknown_field() {
    // Field 100 with the value 1.
    let extended = |body: Bytes| Bytes::from([body.to_vec(), vec![0xa0, 0x06, 0x01]].concat());

    for call in stream_calls() {
        let (method, body) = stream::encode_request(&call);
        let decoded = stream::decode_request(method, &extended(body)).unwrap();
        assert_eq!(format!("{decoded:?}"), format!("{call:?}"));
    }
    for result in stream_results() {
        let decoded = stream::decode_response(extended(stream::encode_response(&result))).unwrap();
        assert_eq!(format!("{decoded:?}"), format!("{result:?}"));
    }
}

#[test]
fn a_notice_of_an_unknown_kind_is_rejected() {
    let notice = Tell { group: 0, kind: 99, content: Bytes::new() };

    assert_eq!(notice.read().map(drop), Err(WireError::Value { field: "report", value: 99 }));
}
