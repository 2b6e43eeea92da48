//! The recorded bytes of every frame of protocol 3. They never change, because brokers of two releases read each other.

mod frames;
mod request_layer;
mod values;

use super::attach::Grant;
use super::call::{self, Refusal, Tell};
use super::deliver::{Deliver, Forward, ForwardAck, Resume};
use super::link::{Break, Credit, Hello, Ping, Pong};
use super::method::Service;
use super::part::Part;
use super::request::{Request, Response};
use super::routes::{PartitionChange, PartitionChangeKind, RouteAck, RouteDelta, RouteSnapshot};
use super::v3::{self, Answer, Ask, Document, Piece, TakeOver, TakenOver};
use super::{Body, Frame, WireError, take_frame};
use bytes::BytesMut;
use frames::*;
use prost::Message;
use tidemill_core::attach as core;
use tidemill_core::attach::{OwnerError, OwnerNotice, OwnerReply, OwnerRequest};
use tidemill_core::packet::{PacketId, ReasonCode};
use tidemill_core::partition::PartitionGroup;
use tidemill_core::routes::LiveRoute;
use tidemill_core::session::in_flight::InFlight;
use values::*;

/// The greeting of a release that speaks version 1 only.
pub(crate) const HELLO_OF_VERSION_1: &str = "400804423c0a0174120e0a03622d3011080706050403020118042001280130203810490500000000000000\
    500258808044620e0a03622d30110807060504030201";

pub(crate) fn bytes_of(hex: &str) -> Vec<u8> {
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}

fn hello() -> Hello {
    Hello {
        cluster: "t".into(),
        member: Some((&member()).into()),
        member_epoch: 4,
        protocol_min: 2,
        protocol_max: 2,
        partitions: 32,
        groups: 16,
        link: 5,
        lane: 2,
        frame_bytes_max: 1_114_112,
        peer: Some((&member()).into()),
        capabilities: Vec::new(),
    }
}

fn link_frames() -> Vec<(Body, &'static str)> {
    vec![
        (Body::Hello(hello()), HELLO),
        (Body::Ping(Ping { sent_at_nanos: 1, ..Ping::default() }), PING),
        (Body::Pong(Pong { sent_at_nanos: 1, unix_ms: 2 }), PONG),
        (Body::Credit(Credit { lane: 2, processed_bytes: 300 }), CREDIT),
        (Body::Break(Break { reason: "r".into(), gives_up_forwards: true }), BREAK),
        (Body::Inquiry(Document { number: 1, content: "{}".into() }), INQUIRY),
        (Body::Report(Document { number: 1, content: "{}".into() }), REPORT),
        (Body::StreamCall(Piece { number: 1, content: "{}".into(), more: false }), STREAM_CALL),
    ]
}

fn route_frames() -> Vec<(Body, &'static str)> {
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
        (Body::RouteSnapshot(snapshot), SNAPSHOT),
        (Body::RouteDelta(delta), DELTA),
        (Body::RouteAck(RouteAck { sequence: 4, data_sequence: 2, wants_snapshot: true }), ROUTE_ACK),
    ]
}

const GROUP: PartitionGroup = PartitionGroup(6);

fn requests() -> Vec<(OwnerRequest, &'static str)> {
    let attachments = core::HostAttachments {
        attached: vec![attachment()],
        attaching: vec!["d".into()],
        granted: Some(CONNECTION),
        members: core::group::HostMembers { listed: vec![group_member()], version: 9 },
        clean_starts: Vec::new(),
    };
    let subscriptions = vec![subscription()];
    let targets = vec![subscription().target];
    let (client_id, connection) = (bytestring::ByteString::from("c"), CONNECTION);
    let subscribe = core::SubscribeRequest { client_id: client_id.clone(), connection, subscriptions };
    vec![
        (attach_request().into(), ATTACH),
        (subscribe.into(), SUBSCRIBE),
        (core::UnsubscribeRequest { client_id, connection, targets }.into(), UNSUBSCRIBE),
        (exactly_once().into(), EXACTLY_ONCE),
        (OwnerRequest::Reattach { host: member(), attachments }, REATTACH),
        (group_member().into(), JOIN),
        (OwnerRequest::Ends(vec![core::Detach::unbegun("c".into(), CONNECTION)]), ENDS),
    ]
}

fn answers() -> Vec<(Result<OwnerReply, Refusal>, &'static str)> {
    let resumed = core::AttachGrant { in_flight: in_flight(), ..grant() };
    vec![
        (Ok(OwnerReply::Attached(Box::new(grant()))), ATTACHED),
        (Ok(OwnerReply::Attached(Box::new(resumed))), ATTACHED_IN_FLIGHT),
        (Ok(OwnerReply::Subscriptions(vec![ReasonCode(1), ReasonCode(0x80)])), SUBSCRIPTIONS),
        (Ok(OwnerReply::Stored), STORED),
        (Ok(OwnerReply::Repeats([(PacketId::MIN, repeat())].into())), REPEATS),
        (Ok(OwnerReply::Reattached(vec![Ok(CONNECTION), Err(OwnerError::TakenOver)])), REATTACHED),
        (Err(Refusal::NotOwner), REFUSED),
    ]
}

fn notices() -> Vec<(OwnerNotice, &'static str)> {
    let over = core::Detach { session_expiry_secs: Some(0), ..core::Detach::unbegun("c".into(), CONNECTION) };
    let will = core::WillOutcome::DueUnlessBack;
    let detach = |in_flight| core::Detach { in_flight, ..over.clone() };
    vec![
        (OwnerNotice::Acked(acked()), ACKED),
        (OwnerNotice::Acked(acked_exactly_once()), ACKED_EXACTLY_ONCE),
        (OwnerNotice::Acked(acked_retained()), ACKED_RETAINED),
        (OwnerNotice::Detach(over.clone()), DETACH),
        (OwnerNotice::Detach(detach(in_flight())), DETACH_IN_FLIGHT),
        (OwnerNotice::Detach(detach(retained_due())), DETACH_RETAINED),
        (OwnerNotice::Detach(core::Detach { will, ..over }), DETACH_WILL_DUE),
        (OwnerNotice::Member(Box::new(group_member())), MEMBER),
        (OwnerNotice::Leave(group_leave()), LEAVE),
    ]
}

fn ask(request: &OwnerRequest) -> Body {
    let (method, body) = call::encode_request(request);
    v3::request_frame(Request::new(1, method, GROUP, body)).unwrap()
}

fn answer(result: &call::OwnerResult) -> Body {
    v3::response_frames(Response::new(1, Ok(call::encode_response(result))), Service::Owner).remove(0)
}

fn client_frames() -> Vec<(Body, &'static str)> {
    let (request, client_id, connection) = (1, String::from("c"), Some(CONNECTION.into()));
    let requests = requests().into_iter();
    let answers = answers().into_iter();
    let notices = notices().into_iter();
    requests
        .map(|(request, golden)| (ask(&request), golden))
        .chain(answers.map(|(result, golden)| (answer(&result), golden)))
        .chain(notices.map(|(notice, golden)| (Body::Tell(Tell::new(GROUP, &notice)), golden)))
        .chain([
            (Body::TakeOver(TakeOver { request, client_id, connection }), TAKE_OVER),
            (Body::TakenOver(TakenOver { request }), TAKEN_OVER),
            (Body::Part(Part { content: vec![1, 2].into(), more: true }), PART),
        ])
        .collect()
}

/// As brokers write deliveries that keep the origins of the records.
fn with_origins(deliver: &core::Deliver) -> Deliver {
    let mut frame = Deliver::from(deliver);
    frame.deliveries.iter_mut().for_each(|delivery| delivery.record = record().encode());
    frame
}

fn message_frames() -> Vec<(Body, &'static str)> {
    let record = record().encode();
    vec![
        (Body::Deliver((&deliver()).into()), DELIVER_WITHOUT_ORIGIN),
        (Body::Deliver(with_origins(&deliver())), DELIVER),
        (Body::Deliver(with_origins(&deliver_exactly_once())), DELIVER_EXACTLY_ONCE),
        (Body::Release((&release()).into()), RELEASE),
        (Body::Forward(Forward { groups: Vec::new(), sequence: 1, record }), FORWARD),
        (Body::ForwardAck(ForwardAck { up_to: 1 }), FORWARD_ACK),
        (Body::Resume(Resume { last_forward_sent: 8 }), RESUME),
    ]
}

#[test]
fn the_bytes_of_every_frame_of_version_3_stay_as_they_are() {
    let frames = [link_frames(), route_frames(), client_frames(), message_frames()].concat();
    let mut differing = String::new();
    for (body, golden) in frames {
        let frame = Frame { sender_epoch: 4, data_sequence: 0, body: Some(body) };
        let hex: String = frame.to_wire().iter().map(|byte| format!("{byte:02x}")).collect();
        let read = take_frame(&mut BytesMut::from(&frame.to_wire()[..]), 10_000).unwrap();
        assert_eq!(read.map(|(read, _)| read).as_ref(), Some(&frame));
        if hex != golden {
            differing.push_str(&format!("{hex}\n"));
        }
    }

    assert_eq!(differing, "");
}

#[test]
fn core_values_come_back_from_the_wire_as_they_were() {
    for (request, _) in requests() {
        let (method, body) = call::encode_request(&request);
        assert_eq!(call::decode_request(method, &body), Ok(request));
    }
    for (answer, _) in answers() {
        assert_eq!(call::decode_response(&call::encode_response(&answer)), Ok(answer));
    }
    for (notice, _) in notices() {
        assert_eq!(Tell::new(GROUP, &notice).read(), Ok((GROUP, notice)));
    }
    let with_incoming = in_flight().map(|one| Box::new(InFlight { incoming: [incoming()].into(), ..*one }));
    let resumed = core::AttachGrant { in_flight: with_incoming, ..grant() };
    let resumed = Ok(OwnerReply::Attached(Box::new(resumed)));
    assert_eq!(call::decode_response(&call::encode_response(&resumed)), Ok(resumed));
    for deliver in [deliver(), deliver_exactly_once()] {
        assert_eq!(core::Deliver::try_from(with_origins(&deliver)), Ok(deliver.clone()));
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
fn the_packet_ids_of_deliveries_keep_their_bytes() {
    use super::generated::ExactlyOnce;
    let request =
        core::ExactlyOnceRequest { deliveries: vec![tidemill_core::packet::PacketId::MIN], ..exactly_once() };
    let bytes = [ExactlyOnce::from(&exactly_once()).encode_to_vec(), bytes_of("3a0101")].concat();
    assert_eq!(ExactlyOnce::from(&request).encode_to_vec(), bytes);
    assert_eq!(ExactlyOnce::decode(&*bytes).unwrap().try_into(), Ok(request));
}

#[test]
fn the_fields_for_repeated_attaches_keep_their_bytes() {
    let resumed = core::AttachGrant { may_be_new: true, ..grant() };
    let bytes = [Grant::from(&grant()).encode_to_vec(), bytes_of("4001")].concat();
    assert_eq!(Grant::from(&resumed).encode_to_vec(), bytes);
    let client = super::generated::Client { connect_time_ms: 5, ..Default::default() };
    assert_eq!(client.encode_to_vec(), bytes_of("4805"));
}

/// The fields follow the released bytes, and release 0.2.0 ignores them.
#[test]
fn the_fields_for_unstored_clean_starts_keep_their_bytes() {
    let unstored = core::AttachGrant { is_unstored: true, ..grant() };
    let bytes = [Grant::from(&grant()).encode_to_vec(), bytes_of("3801")].concat();
    assert_eq!(Grant::from(&unstored).encode_to_vec(), bytes);
    assert_eq!(Grant::decode(&*bytes).unwrap().try_into(), Ok(unstored));

    let reattach = |clean_starts| OwnerRequest::Reattach {
        host: member(),
        attachments: core::HostAttachments { clean_starts, ..Default::default() },
    };
    let start = |user| core::CleanStart { client_id: "c".into(), user, connection: CONNECTION };
    let request = reattach(vec![start(Some("u".into())), start(None)]);
    let (method, released) = call::encode_request(&reattach(Vec::new()));
    let bytes = [released.to_vec(), bytes_of("3a0c0a01631201751a04080310093a090a01631a0408031009")].concat();
    assert_eq!(call::encode_request(&request).1, bytes);
    assert_eq!(call::decode_request(method, &bytes::Bytes::from(bytes)), Ok(request));
}

#[test]
fn calls_with_numbers_that_nobody_has_given_are_refused() {
    let content = bytes::Bytes::new();
    let unknown = |field| Err(WireError::Value { field, value: 99 });

    let ask = Ask { number: 1, group: 0, kind: 99, content: content.clone() };
    let answer = Answer { number: 1, kind: 99, content: content.clone() };
    assert_eq!(v3::upgrade_frame(Body::Ask(ask)).map(drop), unknown("request"));
    assert_eq!(v3::upgrade_frame(Body::Answer(answer)).map(drop), unknown("answer"));
    assert_eq!(Tell { group: 0, kind: 99, content }.read().map(drop), unknown("report"));
}
