//! The two frames of all requests.

use super::method::{Method, Service};
use super::{Body, WireError};
use bytes::Bytes;
use prost::Message;
use tidemill_cluster_api::RequestError;
use tidemill_core::partition::PartitionGroup;

/// The largest body of one response frame on the data lane.
const CHUNK_BYTES: usize = 256 << 10;

// The values of `Response::status`.
const OK: u32 = 0;
const INVALID: u32 = 2;
const OVERLOADED: u32 = 3;

#[derive(Clone, PartialEq, Eq, Message)]
pub struct Request {
    /// Unique among the sender's requests on this link.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(string, tag = "2")]
    pub method: String,
    /// The partition group, for the owner and handover methods.
    #[prost(uint32, tag = "3")]
    pub group: u32,
    #[prost(bytes = "bytes", tag = "4")]
    pub body: Bytes,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct Response {
    /// The id of the request.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    #[prost(uint32, tag = "2")]
    pub status: u32,
    /// Describes a status other than OK.
    #[prost(string, tag = "3")]
    pub reason: String,
    #[prost(bytes = "bytes", tag = "4")]
    pub body: Bytes,
    /// Another chunk of the body follows.
    #[prost(bool, tag = "5")]
    pub more: bool,
    /// The frame is on the data lane instead of the control lane.
    #[prost(bool, tag = "6")]
    pub data_lane: bool,
}

impl Request {
    pub(crate) fn new(id: u64, method: Method, group: PartitionGroup, body: Bytes) -> Self {
        Self { id, method: method.name.to_owned(), group: group.0.into(), body }
    }
}

impl Response {
    pub(crate) fn new(id: u64, result: Result<Bytes, RequestError>) -> Self {
        let ok = Self { id, status: OK, ..Self::default() };
        match result {
            Ok(body) => Self { body, ..ok },
            Err(RequestError::Invalid { reason }) => Self { status: INVALID, reason, ..ok },
            Err(RequestError::Overloaded | RequestError::Unreachable) => Self { status: OVERLOADED, ..ok },
        }
    }

    pub(crate) fn into_result(self) -> Result<Bytes, RequestError> {
        match self.status {
            OK => Ok(self.body),
            INVALID => Err(RequestError::Invalid { reason: self.reason }),
            OVERLOADED => Err(RequestError::Overloaded),
            status => Err(WireError::Value { field: "status", value: status.into() }.into()),
        }
    }

    /// The frames of this response, in order. Stream responses can be large, so they use the data lane.
    pub(crate) fn into_frames(self, service: Service) -> Vec<Body> {
        match service {
            Service::Owner | Service::Host | Service::Admin | Service::HandOver | Service::Retained => {
                vec![Body::Response(self)]
            }
            Service::Stream => self.into_chunks().into_iter().map(Body::Response).collect(),
        }
    }

    /// Splits the response for the data lane. There is at least one chunk.
    fn into_chunks(mut self) -> Vec<Self> {
        self.data_lane = true;
        let mut chunks = Vec::new();
        while self.body.len() > CHUNK_BYTES {
            let body = self.body.split_to(CHUNK_BYTES);
            chunks.push(Self { body, more: true, ..self.clone() });
        }
        chunks.push(self);
        chunks
    }
}

impl From<WireError> for RequestError {
    fn from(error: WireError) -> Self {
        Self::Invalid { reason: error.to_string() }
    }
}
