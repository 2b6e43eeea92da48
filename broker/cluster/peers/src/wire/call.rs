//! The bodies of owner requests and responses, and the notices that a host sends to an owner without a response.

use super::deliver::{Acked, Receiver, numbers, packet_id, packet_ids};
use super::method::Method;
use super::{WireError, decode, encode, from_halves, narrow};
use bytes::Bytes;
use prost::Message;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use tidemill_core::attach::{
    ExactlyOnceRequest, OwnerError, OwnerNotice, OwnerReply, OwnerRequest, ReceiverId,
};
use tidemill_core::packet::PacketId;
use tidemill_core::partition::PartitionGroup;
use tidemill_core::record::halves;

pub(crate) type OwnerResult = Result<OwnerReply, Refusal>;

/// Why a request was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// The owner refused it.
    Owner(OwnerError),
    /// The broker does not own the group; ask again when the view has changed.
    NotOwner,
}

pub(crate) fn encode_request(request: &OwnerRequest) -> (Method, Bytes) {
    if let OwnerRequest::ExactlyOnce(request) = request {
        return (Method::EXACTLY_ONCE, ExactlyOnce::new(request).encode_to_vec().into());
    }
    let is_reattach = matches!(request, OwnerRequest::Reattach { .. });
    (if is_reattach { Method::REATTACH } else { Method::OWNER }, encode(request))
}

/// Takes a slice, so that the result does not keep the link's read buffer allocated.
pub(crate) fn decode_request(method: Method, body: &[u8]) -> Result<OwnerRequest, WireError> {
    if method == Method::EXACTLY_ONCE {
        return ExactlyOnce::decode(body)?.read().map(OwnerRequest::ExactlyOnce);
    }
    decode(body)
}

/// [`OwnerReply::Stored`] answers each step of a QoS 2 publish, so its body is empty.
pub(crate) fn encode_response(result: &OwnerResult) -> Bytes {
    if matches!(result, Ok(OwnerReply::Stored)) { Bytes::new() } else { encode(result) }
}

pub(crate) fn decode_response(body: &[u8]) -> Result<OwnerResult, WireError> {
    if body.is_empty() { Ok(Ok(OwnerReply::Stored)) } else { decode(body) }
}

/// A notice from a host to an owner. It has no response.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Tell {
    #[prost(uint32, tag = "1")]
    group: u32,
    /// The content is an `Acked` in protobuf. Otherwise it is an encoded [`OwnerNotice`].
    #[prost(bool, tag = "2")]
    is_acked: bool,
    #[prost(bytes = "bytes", tag = "3")]
    content: Bytes,
}

impl Tell {
    pub(crate) fn new(group: PartitionGroup, notice: &OwnerNotice) -> Self {
        let (is_acked, content) = if let OwnerNotice::Acked(acked) = notice {
            (true, Acked::new(acked).encode_to_vec().into())
        } else {
            (false, encode(notice))
        };
        Self { group: group.0.into(), is_acked, content }
    }

    pub(crate) fn read(&self) -> Result<(PartitionGroup, OwnerNotice), WireError> {
        let content = &*self.content;
        let notice = if self.is_acked {
            OwnerNotice::Acked(Acked::decode(content)?.read()?)
        } else {
            decode(content)?
        };
        Ok((PartitionGroup(narrow(self.group, "group")?), notice))
    }
}

/// An [`ExactlyOnceRequest`]. The Receive Maximum of its client limits its size.
#[derive(Clone, PartialEq, Message)]
struct ExactlyOnce {
    #[prost(message, required, tag = "1")]
    receiver: Receiver,
    #[prost(message, repeated, tag = "2")]
    begin: Vec<PublishId>,
    #[prost(message, repeated, tag = "3")]
    again: Vec<PublishId>,
    #[prost(uint32, repeated, tag = "4")]
    settled: Vec<u32>,
    #[prost(uint32, repeated, tag = "5")]
    releases: Vec<u32>,
    #[prost(uint32, repeated, tag = "6")]
    deliveries: Vec<u32>,
}

/// The packet ID of a publish, and the halves of its unique ID or attempt ID.
#[derive(Clone, PartialEq, Message)]
struct PublishId {
    #[prost(uint32, tag = "1")]
    packet_id: u32,
    #[prost(fixed64, tag = "2")]
    high: u64,
    #[prost(fixed64, tag = "3")]
    low: u64,
}

impl ExactlyOnce {
    fn new(request: &ExactlyOnceRequest) -> Self {
        let publish = |(packet_id, id): (&PacketId, &u128)| {
            let (high, low) = halves(*id);
            PublishId { packet_id: packet_id.get().into(), high, low }
        };
        Self {
            receiver: Receiver::new(&request.client_id, request.connection),
            begin: request.begin.iter().map(publish).collect(),
            again: request.again.iter().map(publish).collect(),
            settled: numbers(&request.settled),
            releases: numbers(&request.releases),
            deliveries: numbers(&request.deliveries),
        }
    }

    fn read(self) -> Result<ExactlyOnceRequest, WireError> {
        let ids = |ids: Vec<PublishId>| -> Result<BTreeMap<_, _>, WireError> {
            ids.into_iter().map(|id| Ok((packet_id(id.packet_id)?, from_halves(id.high, id.low)))).collect()
        };
        let ReceiverId { client_id, connection } = self.receiver.read();
        Ok(ExactlyOnceRequest {
            client_id,
            connection,
            begin: ids(self.begin)?,
            again: ids(self.again)?,
            settled: packet_ids(self.settled)?,
            releases: packet_ids(self.releases)?,
            deliveries: packet_ids(self.deliveries)?,
        })
    }
}
