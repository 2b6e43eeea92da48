//! The adapter for peer protocol 3, which has a separate pair of frames for each kind of request. It translates them to
//! and from [`Request`] and [`Response`], so the rest of the broker uses only protocol 4.
//!
//! `docs/internals/peer-protocol.md#remove-protocol-3` lists what to delete together with this module.

pub use super::generated::{Answer, Ask, Document, Piece, TakeOver, TakenOver};

use super::attach::{Grant, Reattached, TakeOverRequest};
use super::call::{self, OwnerResult, Refusal};
use super::exactly_once::Repeats;
use super::method::{Method, Service};
use super::request::{Request, Response};
use super::stream::convert as stream;
use super::{Body, WireError};
use bytes::Bytes;
use prost::Message;
use tidemill_cluster_api::{RequestError, StreamResult};
use tidemill_core::attach::{OwnerError, OwnerReply};
use tidemill_core::packet::ReasonCode;
use tidemill_core::stream::call::{PeerCall, Refusal as StreamRefusal};
use tidemill_core::stream::field::Field;

pub(crate) const VERSION: u16 = 3;

/// The values of [`Ask::kind`].
const ASK_KINDS: [(u32, Method); 7] = [
    (1, Method::ATTACH),
    (2, Method::SUBSCRIBE),
    (3, Method::UNSUBSCRIBE),
    (4, Method::EXACTLY_ONCE),
    (5, Method::REATTACH),
    (6, Method::JOIN),
    (7, Method::ENDS),
];

// The values of `Answer::kind`.
const REJECTED: u32 = 1;
const ATTACHED: u32 = 2;
const SUBSCRIPTIONS: u32 = 3;
const STORED: u32 = 4;
const REATTACHED: u32 = 5;
const REPEATS: u32 = 6;

/// The frame for a request; `None` if protocol 3 cannot express it.
pub(crate) fn request_frame(request: Request) -> Option<Body> {
    let Request { id: number, method, group, body: content } = request;
    match Method::named(&method)? {
        Method::TAKE_OVER => {
            let TakeOverRequest { client_id, connection } = TakeOverRequest::decode(content).ok()?;
            Some(Body::TakeOver(TakeOver { request: number, client_id, connection }))
        }
        Method::ADMIN_QUERY => Some(Body::Inquiry(Document { number, content })),
        method @ (Method::STREAM_PARTITION | Method::STREAM_CATALOG) => {
            let call = stream::decode_request(method, &content).ok().flatten()?;
            Some(Body::StreamCall(Piece { number, content: call.to_bytes(), more: false }))
        }
        method => {
            let (kind, _) = ASK_KINDS.into_iter().find(|(_, known)| *known == method)?;
            Some(Body::Ask(Ask { number, group, kind, content }))
        }
    }
}

/// The frames for a response. Protocol 3 has no status, so an error becomes "unavailable" or has no frame.
pub(crate) fn response_frames(response: Response, service: Service) -> Vec<Body> {
    let number = response.id;
    let body = response.into_result();
    match service {
        Service::Owner => {
            let result = body.ok().and_then(|body| call::decode_response(&body).ok());
            let result = result.unwrap_or(Err(Refusal::Owner(OwnerError::Unavailable)));
            vec![Body::Answer(Answer::new(number, &result))]
        }
        Service::Host => body.into_iter().map(|_| Body::TakenOver(TakenOver { request: number })).collect(),
        // Protocol 3 has no such request.
        Service::HandOver | Service::Appends => Vec::new(),
        Service::Admin => {
            body.into_iter().map(|content| Body::Report(Document { number, content })).collect()
        }
        Service::Stream => {
            let result = body.and_then(|body| stream::decode_response(body).map_err(RequestError::from));
            let result = result.unwrap_or_else(|error| Err(StreamRefusal::Unavailable(error.to_string())));
            let chunks = Response::new(number, Ok(result.to_bytes())).into_chunks().into_iter();
            chunks
                .map(|chunk| Body::StreamAnswer(Piece { number, content: chunk.body, more: chunk.more }))
                .collect()
        }
    }
}

/// Translates a received frame. The body of a stream response also needs [`upgrade_response_body`].
#[allow(clippy::wildcard_enum_match_arm, reason = "all other frames are the same in both protocols")]
pub(crate) fn upgrade_frame(frame: Body) -> Result<Body, WireError> {
    let request = |id: u64, method: Method, group: u32, body: Bytes| {
        Body::Request(Request { id, method: method.name.to_owned(), group, body })
    };
    let response = |id: u64, body: Bytes| Body::Response(Response::new(id, Ok(body)));
    Ok(match frame {
        Body::Ask(Ask { number, group, kind, content }) => {
            let known = ASK_KINDS.into_iter().find(|(known, _)| *known == kind);
            let (_, method) = known.ok_or(WireError::Value { field: "request", value: kind.into() })?;
            request(number, method, group, content)
        }
        Body::TakeOver(TakeOver { request: id, client_id, connection }) => {
            let body = TakeOverRequest { client_id, connection }.encode_to_vec();
            request(id, Method::TAKE_OVER, 0, body.into())
        }
        Body::Inquiry(Document { number, content }) => request(number, Method::ADMIN_QUERY, 0, content),
        Body::StreamCall(Piece { number, content, .. }) => {
            // A call that cannot be decoded becomes a request without an operation, which is unimplemented.
            let (method, body) = match PeerCall::from_bytes(content) {
                Ok(call) => stream::encode_request(&call),
                Err(_) => (Method::STREAM_PARTITION, Bytes::new()),
            };
            request(number, method, 0, body)
        }
        Body::Answer(answer) => response(answer.number, call::encode_response(&answer.read()?)),
        Body::TakenOver(TakenOver { request: id }) => response(id, Bytes::new()),
        Body::Report(Document { number, content }) => response(number, content),
        Body::StreamAnswer(Piece { number, content, more }) => {
            Body::Response(Response { more, data_lane: true, ..Response::new(number, Ok(content)) })
        }
        Body::Request(_) | Body::Response(_) => return Err(WireError::Version { version: VERSION }),
        other => other,
    })
}

/// Translates the body of a response after all its chunks have arrived.
pub(crate) fn upgrade_response_body(body: Bytes, service: Service) -> Result<Bytes, WireError> {
    if service != Service::Stream {
        return Ok(body);
    }
    Ok(stream::encode_response(&StreamResult::from_bytes(body)?))
}

impl Answer {
    fn new(number: u64, result: &OwnerResult) -> Self {
        let (kind, content) = match result {
            Ok(OwnerReply::Attached(grant)) => (ATTACHED, Grant::from(&**grant).encode_to_vec()),
            Ok(OwnerReply::Subscriptions(reasons)) => {
                (SUBSCRIPTIONS, reasons.iter().map(|reason| reason.0).collect())
            }
            Ok(OwnerReply::Stored) => (STORED, Vec::new()),
            Ok(OwnerReply::Repeats(repeats)) => (REPEATS, Repeats::new(repeats).encode_to_vec()),
            Ok(OwnerReply::Reattached(outcomes)) => (REATTACHED, Reattached::from(outcomes).encode_to_vec()),
            Err(refusal) => (REJECTED, vec![refusal.number()]),
        };
        Self { number, kind, content: content.into() }
    }

    fn read(&self) -> Result<OwnerResult, WireError> {
        let content = &*self.content;
        Ok(Ok(match self.kind {
            ATTACHED => OwnerReply::Attached(Box::new(Grant::decode(content)?.try_into()?)),
            SUBSCRIPTIONS => OwnerReply::Subscriptions(content.iter().copied().map(ReasonCode).collect()),
            STORED => OwnerReply::Stored,
            REPEATS => OwnerReply::Repeats(Repeats::decode(content)?.read()?),
            REATTACHED => OwnerReply::Reattached(Reattached::decode(content)?.try_into()?),
            REJECTED => return Refusal::from_number(content.first().copied().unwrap_or(0)).map(Err),
            value => return Err(WireError::Value { field: "answer", value: value.into() }),
        }))
    }
}
