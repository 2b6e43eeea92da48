//! The calls between hosts and owners: a request and its answer, and reports without an answer. Each frame has the
//! number of the call and its content. A new call needs a number here and a line in both directions.

use super::attach::{Client, Detach, Ends, Grant, Reattach, Reattached};
use super::deliver::Acked;
use super::exactly_once::{ExactlyOnce, Repeats};
use super::group::{GroupLeave, GroupMember};
use super::subscribe::{Subscribe, Unsubscribe};
use super::{WireError, narrow};
use bytes::Bytes;
use prost::Message;
use tidemill_core::attach::{OwnerError, OwnerNotice, OwnerReply, OwnerRequest};
use tidemill_core::packet::ReasonCode;
use tidemill_core::partition::PartitionGroup;

// Numbers of requests. They are never reused, and neither are those of answers and reports.
const ATTACH: u32 = 1;
const SUBSCRIBE: u32 = 2;
const UNSUBSCRIBE: u32 = 3;
const EXACTLY_ONCE: u32 = 4;
const REATTACH: u32 = 5;
const JOIN: u32 = 6;
const ENDS: u32 = 7;

// Numbers of answers.
const REFUSED: u32 = 1;
const ATTACHED: u32 = 2;
const SUBSCRIPTIONS: u32 = 3;
const STORED: u32 = 4;
const REATTACHED: u32 = 5;
const REPEATS: u32 = 6;

// Numbers of reports.
const ACKED: u32 = 1;
const DETACH: u32 = 2;
const MEMBER: u32 = 4;
const LEAVE: u32 = 5;

/// Host to owner: a request.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Ask {
    /// Repeated in the answer.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    #[prost(uint32, tag = "2")]
    pub group: u32,
    /// Which request it is.
    #[prost(uint32, tag = "3")]
    pub kind: u32,
    #[prost(bytes = "bytes", tag = "4")]
    pub content: Bytes,
}

/// Owner to host: the answer to an [`Ask`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct Answer {
    /// The number of the request.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// Which answer it is.
    #[prost(uint32, tag = "2")]
    pub kind: u32,
    /// One byte for a refusal, one for each reason code, nothing if there is only success to report, else protobuf.
    #[prost(bytes = "bytes", tag = "3")]
    pub content: Bytes,
}

/// Host to owner: a report.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Tell {
    #[prost(uint32, tag = "1")]
    pub group: u32,
    /// Which report it is.
    #[prost(uint32, tag = "2")]
    pub kind: u32,
    #[prost(bytes = "bytes", tag = "3")]
    pub content: Bytes,
}

/// Why a request was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// The owner refused it.
    Owner(OwnerError),
    /// The broker does not own the group; ask again when the view has changed.
    NotOwner,
}

impl Ask {
    /// A request to the owner of `group`.
    #[must_use]
    pub fn new(number: u64, group: PartitionGroup, request: &OwnerRequest) -> Self {
        let (kind, content) = match request {
            OwnerRequest::Attach(request) => (ATTACH, Client::from(&**request).encode_to_vec()),
            OwnerRequest::Subscribe(request) => (SUBSCRIBE, Subscribe::from(request).encode_to_vec()),
            OwnerRequest::Unsubscribe(request) => (UNSUBSCRIBE, Unsubscribe::from(request).encode_to_vec()),
            OwnerRequest::ExactlyOnce(request) => (EXACTLY_ONCE, ExactlyOnce::from(request).encode_to_vec()),
            OwnerRequest::Join(member) => (JOIN, GroupMember::from(&**member).encode_to_vec()),
            OwnerRequest::Ends(ends) => {
                (ENDS, Ends { ends: ends.iter().map(Into::into).collect() }.encode_to_vec())
            }
            OwnerRequest::Reattach { host, attachments } => {
                (REATTACH, Reattach::new(host, attachments).encode_to_vec())
            }
        };
        Self { number, group: group.0.into(), kind, content: content.into() }
    }

    /// Reads the partition group and the request.
    ///
    /// # Errors
    ///
    /// [`WireError`] when the frame is malformed. The same holds for the other frames here.
    pub fn read(&self) -> Result<(PartitionGroup, OwnerRequest), WireError> {
        // Decoded from a slice, so that the parts that are kept do not keep the input buffer of the link.
        let content = &*self.content;
        let request = match self.kind {
            ATTACH => OwnerRequest::Attach(Box::new(Client::decode(content)?.try_into()?)),
            SUBSCRIBE => OwnerRequest::Subscribe(Subscribe::decode(content)?.try_into()?),
            UNSUBSCRIBE => OwnerRequest::Unsubscribe(Unsubscribe::decode(content)?.try_into()?),
            EXACTLY_ONCE => OwnerRequest::ExactlyOnce(ExactlyOnce::decode(content)?.try_into()?),
            JOIN => OwnerRequest::Join(Box::new(GroupMember::decode(content)?.try_into()?)),
            ENDS => OwnerRequest::Ends(
                Ends::decode(content)?.ends.into_iter().map(TryInto::try_into).collect::<Result<_, _>>()?,
            ),
            REATTACH => Reattach::decode(content)?.read()?,
            value => return Err(WireError::Value { field: "request", value: value.into() }),
        };
        Ok((PartitionGroup(narrow(self.group, "group")?), request))
    }
}

impl Answer {
    /// The answer to request `number`.
    #[must_use]
    pub fn new(number: u64, answer: &Result<OwnerReply, Refusal>) -> Self {
        let (kind, content) = match answer {
            Ok(OwnerReply::Attached(grant)) => (ATTACHED, Grant::from(&**grant).encode_to_vec()),
            Ok(OwnerReply::Subscriptions(reasons)) => {
                (SUBSCRIPTIONS, reasons.iter().map(|reason| reason.0).collect())
            }
            Ok(OwnerReply::Stored) => (STORED, Vec::new()),
            Ok(OwnerReply::Repeats(repeats)) => (REPEATS, Repeats::new(repeats).encode_to_vec()),
            Ok(OwnerReply::Reattached(outcomes)) => (REATTACHED, Reattached::from(outcomes).encode_to_vec()),
            Err(refusal) => (REFUSED, vec![refusal.number()]),
        };
        Self { number, kind, content: content.into() }
    }

    /// Reads the owner's answer.
    ///
    /// # Errors
    ///
    /// [`WireError`].
    pub fn read(&self) -> Result<Result<OwnerReply, Refusal>, WireError> {
        let content = &*self.content;
        Ok(Ok(match self.kind {
            ATTACHED => OwnerReply::Attached(Box::new(Grant::decode(content)?.try_into()?)),
            SUBSCRIPTIONS => OwnerReply::Subscriptions(content.iter().copied().map(ReasonCode).collect()),
            STORED => OwnerReply::Stored,
            REPEATS => OwnerReply::Repeats(Repeats::decode(content)?.read()?),
            REATTACHED => OwnerReply::Reattached(Reattached::decode(content)?.try_into()?),
            REFUSED => return Refusal::from_number(content.first().copied().unwrap_or(0)).map(Err),
            value => return Err(WireError::Value { field: "answer", value: value.into() }),
        }))
    }
}

impl Tell {
    /// A report to the owner of `group`.
    #[must_use]
    pub fn new(group: PartitionGroup, notice: &OwnerNotice) -> Self {
        let (kind, content) = match notice {
            OwnerNotice::Acked(acked) => (ACKED, Acked::from(acked).encode_to_vec()),
            OwnerNotice::Detach(detach) => (DETACH, Detach::from(detach).encode_to_vec()),
            OwnerNotice::Member(member) => (MEMBER, GroupMember::from(&**member).encode_to_vec()),
            OwnerNotice::Leave(leave) => (LEAVE, GroupLeave::from(leave).encode_to_vec()),
        };
        Self { group: group.0.into(), kind, content: content.into() }
    }

    /// Reads the partition group and the report.
    ///
    /// # Errors
    ///
    /// [`WireError`].
    pub fn read(&self) -> Result<(PartitionGroup, OwnerNotice), WireError> {
        let content = &*self.content;
        let notice = match self.kind {
            ACKED => OwnerNotice::Acked(Acked::decode(content)?.try_into()?),
            DETACH => OwnerNotice::Detach(Detach::decode(content)?.try_into()?),
            MEMBER => OwnerNotice::Member(Box::new(GroupMember::decode(content)?.try_into()?)),
            LEAVE => OwnerNotice::Leave(GroupLeave::decode(content)?.try_into()?),
            value => return Err(WireError::Value { field: "report", value: value.into() }),
        };
        Ok((PartitionGroup(narrow(self.group, "group")?), notice))
    }
}

impl Refusal {
    /// The number on the wire, never 0.
    #[must_use]
    pub fn number(self) -> u8 {
        match self {
            Self::Owner(OwnerError::Unavailable) => 1,
            Self::Owner(OwnerError::NotAuthorized) => 2,
            Self::Owner(OwnerError::TakenOver) => 3,
            Self::Owner(OwnerError::QuotaExceeded) => 4,
            Self::NotOwner => 5,
        }
    }

    /// Reads the number on the wire.
    ///
    /// # Errors
    ///
    /// [`WireError::Value`] for an unknown number.
    pub fn from_number(number: u8) -> Result<Self, WireError> {
        Ok(match number {
            1 => Self::Owner(OwnerError::Unavailable),
            2 => Self::Owner(OwnerError::NotAuthorized),
            3 => Self::Owner(OwnerError::TakenOver),
            4 => Self::Owner(OwnerError::QuotaExceeded),
            5 => Self::NotOwner,
            value => return Err(WireError::Value { field: "refusal", value: value.into() }),
        })
    }
}
