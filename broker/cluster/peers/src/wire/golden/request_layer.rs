//! The recorded request frames of protocol 4, the recorded stream frames of protocol 3, and the adapter between the two.

use super::values::{CONNECTION, filter, record};
use super::{GROUP, answers, bytes_of, hello, requests};
use crate::wire::attach::TakeOverRequest;
use crate::wire::link::{self, AppendHint, Hello};
use crate::wire::method::{Method, Service};
use crate::wire::request::{Request, Response};
use crate::wire::stream::convert as stream;
use crate::wire::{Body, Frame, WireError, call, v3};
use bytes::Bytes;
use prost::Message;
use tidemill_cluster_api::{RequestError, StreamResult};
use tidemill_core::attach::OwnerError;
use tidemill_core::partition::{Partition, PartitionGroup};
use tidemill_core::stream::call::{
    Appended, Offer, Page, PeerCall, Query, Refusal, Reply, Request as Operation, Standing, Taker,
};
use tidemill_core::stream::entry::Entry;
use tidemill_core::stream::field::Field;
use tidemill_core::stream::key::Address;
use tidemill_core::stream::receipt::{Receipt, Verdict};
use tidemill_core::stream::timestamp::Timestamp;
use tidemill_core::stream::token::{Position, Start};

const TIMESTAMP: Timestamp = Timestamp((1 << 64) | 2);
const POSITION: Position = Position { identity: 7, offset: 500, ms: 9 };
const RECEIPT: Receipt = Receipt { partition: Partition(6), offset: 500, attempt: 2, identity: 7 };

fn stream_calls() -> Vec<PeerCall> {
    let plain = |start| Query { start, most: 10, bytes: 300, filter: None, taker: None, is_fresh: false };
    let taker = Some(Taker { consumer: "c".into(), visibility_ms: 30, is_alone: true });
    let verdicts =
        [Verdict::Ack, Verdict::Retry { delay_ms: 3 }, Verdict::Extend { by_ms: 4 }, Verdict::Release];
    let operations = [
        Operation::Read(Query {
            filter: Some(filter("a/#")),
            taker,
            is_fresh: true,
            ..plain(Start::Earliest)
        }),
        Operation::Read(plain(Start::Latest)),
        Operation::Read(plain(Start::After(TIMESTAMP))),
        Operation::Read(plain(Start::At(POSITION))),
        Operation::Watch { version: 0 },
        Operation::Settle { consumer: "c".into(), verdicts: verdicts.map(|one| (RECEIPT, one)).into() },
        Operation::Reclaim { consumer: "c".into() },
        Operation::Forget { consumer: "c".into() },
        Operation::Timestamps(vec![Appended { offset: 500, random: 5, unique_id: Some(8) }]),
        Operation::Standing,
        Operation::AcceptLoss,
        Operation::ConfirmRestore,
    ];
    let address = Address { stream: "s".into(), partition: Partition(6) };
    let calls = operations.into_iter().map(|request| PeerCall::Owner { address: address.clone(), request });
    calls.chain([PeerCall::News { catalog: "{}".into(), full: vec!["s".into()] }]).collect()
}

fn stream_results() -> Vec<StreamResult> {
    let entry = Entry { offset: 499, timestamp: TIMESTAMP, message: record().message };
    let page = Page {
        offers: vec![Offer { entry, attempt: 2 }],
        position: POSITION,
        delivered_ms: 3,
        version: 4,
        due_in_ms: Some(5),
        missed_until_ms: Some(6),
        has_more: true,
        is_repositioned: false,
        is_blocked: true,
        is_start_ignored: false,
    };
    let standing = Standing {
        hot_messages: 1,
        hot_bytes: 2,
        archived_messages: 3,
        archived_bytes: 4,
        segments: 5,
        consumers: 6,
        last: Some(TIMESTAMP),
        trouble: Some("t".into()),
    };
    vec![
        Ok(Reply::Done),
        Ok(Reply::Page(page)),
        Ok(Reply::Page(Page { is_repositioned: true, ..Page::default() })),
        Ok(Reply::Ignored(vec![RECEIPT])),
        Ok(Reply::Timestamps(vec![TIMESTAMP])),
        Ok(Reply::Standing(standing)),
        Ok(Reply::Changed(false)),
        Err(Refusal::NotOwner),
        Err(Refusal::Unavailable("r".into())),
        Err(Refusal::Foreign),
        Err(Refusal::TooManyConsumers),
        Err(Refusal::Damaged { reason: "r".into(), behind: Start::Behind { from: 400, position: POSITION } }),
    ]
}

fn request((method, body): (Method, Bytes)) -> Request {
    let group = if method.service == Service::Owner { GROUP } else { PartitionGroup(0) };
    Request::new(1, method, group, body)
}

fn owner_requests() -> Vec<Request> {
    requests().iter().map(|(one, _)| request(call::encode_request(one))).collect()
}

fn stream_requests() -> Vec<Request> {
    stream_calls().iter().map(stream::encode_request).map(request).collect()
}

fn all_requests() -> Vec<Request> {
    let take_over = TakeOverRequest { client_id: "c".into(), connection: Some(CONNECTION.into()) };
    let others = vec![
        request((Method::TAKE_OVER, take_over.encode_to_vec().into())),
        request((Method::ADMIN_QUERY, "{}".into())),
    ];
    [owner_requests(), others, stream_requests()].concat()
}

/// Protocol 3 cannot express it.
fn prepare_request() -> Request {
    Request::new(1, Method::PREPARE, GROUP, Bytes::new())
}

fn flush_request() -> Request {
    request((Method::FLUSH, Bytes::new()))
}

/// The body of each response.
fn all_responses() -> Vec<(Service, Bytes)> {
    let owner = answers().into_iter().map(|(result, _)| (Service::Owner, call::encode_response(&result)));
    let streams =
        stream_results().into_iter().map(|result| (Service::Stream, stream::encode_response(&result)));
    owner.chain([(Service::Host, Bytes::new()), (Service::Admin, Bytes::from("{}"))]).chain(streams).collect()
}

/// `recorded` has one frame in each line, in hexadecimal.
fn assert_recorded(bodies: Vec<Body>, recorded: &str) {
    let recorded: Vec<_> = recorded.lines().filter(|line| !line.starts_with('#')).collect();
    assert_eq!(bodies.len(), recorded.len());
    for (body, line) in bodies.into_iter().zip(recorded) {
        let frame = Frame { sender_epoch: 4, data_sequence: 0, body: Some(body) };
        let hex: String = frame.to_wire().iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, line, "{frame:?}");
        assert_eq!(Frame::decode_length_delimited(bytes_of(line).as_slice()), Ok(frame));
    }
}

#[test]
fn the_frames_of_protocol_4_match_their_recording() {
    let capabilities = vec!["a".to_owned(), "b".to_owned()];
    let errors =
        [RequestError::Unimplemented, RequestError::Invalid { reason: "r".into() }, RequestError::Overloaded];
    let mut frames = vec![Body::Hello(Hello { protocol_min: 3, protocol_max: 4, capabilities, ..hello() })];
    frames.extend(all_requests().into_iter().map(Body::Request));
    for (service, body) in all_responses() {
        frames.extend(Response::new(1, Ok(body)).into_frames(service));
    }
    for error in errors {
        let response = Response::new(1, Err(error.clone()));
        assert_eq!(response.clone().into_result(), Err(error));
        frames.push(Body::Response(response));
    }
    frames.push(Body::Response(Response { more: true, data_lane: true, ..Response::new(1, Ok("x".into())) }));
    frames.push(Body::Request(prepare_request()));
    frames.push(Body::AppendHint(AppendHint { log: 7, partitions: (1 << 63) | 5 }));
    let records = vec!["a".into(), "b".into()];
    frames.push(Body::Appended(link::Appended { partition: 3, first_offset: 7, append_time_ms: 9, records }));
    frames.push(Body::Pause(crate::wire::pause::Pause {
        id: 3,
        time_ms: 7,
        subscriber: "a".into(),
        filters: vec!["b".into()],
    }));
    frames.push(Body::Request(flush_request()));

    assert_recorded(frames, include_str!("protocol_4.txt"));
}

#[test]
fn the_stream_frames_of_protocol_3_match_their_recording() {
    let mut frames: Vec<_> = stream_requests().into_iter().filter_map(v3::request_frame).collect();
    for result in stream_results() {
        let response = Response::new(1, Ok(stream::encode_response(&result)));
        frames.extend(v3::response_frames(response, Service::Stream));
    }
    frames.push(Body::StreamAnswer(v3::Piece { number: 1, content: "x".into(), more: true }));

    assert_recorded(frames, include_str!("protocol_3_streams.txt"));
}

#[test]
fn every_method_has_a_recorded_request() {
    let recorded = [all_requests(), vec![prepare_request(), flush_request()]].concat();

    for method in Method::ALL {
        assert!(recorded.iter().any(|request| request.method == method.name), "{method:?}");
    }
}

#[test]
fn stream_bodies_decode_to_the_same_values_also_with_an_unknown_field() {
    // Field 100 with the value 1.
    let extended = |body: Bytes| Bytes::from([body.to_vec(), vec![0xa0, 0x06, 0x01]].concat());

    for call in stream_calls() {
        let (method, body) = stream::encode_request(&call);
        let decoded = stream::decode_request(method, &extended(body)).unwrap().unwrap();
        assert_eq!(format!("{decoded:?}"), format!("{call:?}"));
    }
    for result in stream_results() {
        let decoded = stream::decode_response(extended(stream::encode_response(&result))).unwrap();
        assert_eq!(format!("{decoded:?}"), format!("{result:?}"));
    }
}

/// Sends a response of one frame through the adapter in both directions.
fn through_adapter(result: Result<Bytes, RequestError>, service: Service) -> Bytes {
    let frame = v3::response_frames(Response::new(1, result), service).remove(0);
    let Ok(Body::Response(response)) = v3::upgrade_frame(frame) else { panic!("expected a response") };
    assert_eq!(response.id, 1);
    v3::upgrade_response_body(response.into_result().unwrap(), service).unwrap()
}

#[test]
fn requests_and_responses_pass_the_protocol_3_adapter_unchanged() {
    for request in all_requests() {
        let frame = v3::request_frame(request.clone()).unwrap();
        assert_eq!(v3::upgrade_frame(frame), Ok(Body::Request(request)));
    }
    assert_eq!(v3::request_frame(prepare_request()), None);
    for (service, body) in all_responses() {
        assert_eq!(through_adapter(Ok(body.clone()), service), body);
    }
}

#[test]
fn a_protocol_3_peer_receives_an_error_status_as_unavailable() {
    let of_owner = through_adapter(Err(RequestError::Overloaded), Service::Owner);
    let of_stream = through_adapter(Err(RequestError::Unimplemented), Service::Stream);

    assert_eq!(call::decode_response(&of_owner), Ok(Err(call::Refusal::Owner(OwnerError::Unavailable))));
    assert!(matches!(stream::decode_response(of_stream), Ok(Err(Refusal::Unavailable(_)))));
}

#[test]
fn an_unknown_stream_call_of_protocol_3_is_not_a_protocol_error() {
    let frame = Body::StreamCall(v3::Piece { number: 1, content: 99_u16.to_bytes(), more: false });

    let Ok(Body::Request(request)) = v3::upgrade_frame(frame) else { panic!("expected a request") };

    assert!(matches!(stream::decode_request(Method::STREAM_PARTITION, &request.body), Ok(None)));
}

#[test]
fn a_protocol_3_link_rejects_the_frames_of_protocol_4() {
    for frame in [Body::Request(Request::default()), Body::Response(Response::default())] {
        assert_eq!(v3::upgrade_frame(frame), Err(WireError::Version { version: 3 }));
    }
}

#[test]
fn the_bodies_of_watch_keys_match_their_recording() {
    let address = Address { stream: "s".into(), partition: Partition(6) };
    let call = PeerCall::Owner { address, request: Operation::WatchKeys { version: 3 } };
    let keys = vec![tidemill_core::stream::wake::WakeKey::UNFILTERED];
    let reply = tidemill_core::stream::call::Reply::Woken { version: 4, keys };

    assert_eq!(stream::encode_request(&call).1[..], [0x0a, 1, b's', 0x10, 6, 0xa0, 1, 3]);
    assert_eq!(stream::encode_response(&Ok(reply))[..], [0xa2, 1, 12, 8, 4, 0x12, 8, 1, 0, 0, 0, 0, 0, 0, 0]);
}
