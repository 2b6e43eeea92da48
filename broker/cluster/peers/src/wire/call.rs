//! The bodies of owner requests and responses, and the notices that a host sends to an owner without a response.

pub use super::generated::owner_response::Outcome as OwnerOutcome;
pub use super::generated::{OwnerResponse, Tell};

use super::attach::{Client, Detach, Ends, Grant, Reattach, Reattached};
use super::deliver::Acked;
use super::exactly_once::{ExactlyOnce, Repeats};
use super::group::{GroupLeave, GroupMember};
use super::method::Method;
use super::request::Empty;
use super::subscribe::{Subscribe, Unsubscribe};
use super::{WireError, narrow, required};
use bytes::Bytes;
use prost::Message;
use tidemill_core::attach::{OwnerError, OwnerNotice, OwnerReply, OwnerRequest};
use tidemill_core::packet::ReasonCode;
use tidemill_core::partition::PartitionGroup;

// The values of `Tell::kind`. They are never reused.
const ACKED: u32 = 1;
const DETACH: u32 = 2;
const MEMBER: u32 = 4;
const LEAVE: u32 = 5;

pub(crate) type OwnerResult = Result<OwnerReply, Refusal>;

/// Why a request was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// The owner refused it.
    Owner(OwnerError),
    /// The broker does not own the group; ask again when the view has changed.
    NotOwner,
}

pub(crate) fn encode_request(request: &OwnerRequest) -> (Method, Bytes) {
    let (method, body) = match request {
        OwnerRequest::Attach(request) => (Method::ATTACH, Client::from(&**request).encode_to_vec()),
        OwnerRequest::Subscribe(request) => (Method::SUBSCRIBE, Subscribe::from(request).encode_to_vec()),
        OwnerRequest::Unsubscribe(request) => {
            (Method::UNSUBSCRIBE, Unsubscribe::from(request).encode_to_vec())
        }
        OwnerRequest::ExactlyOnce(request) => {
            (Method::EXACTLY_ONCE, ExactlyOnce::from(request).encode_to_vec())
        }
        OwnerRequest::Join(member) => (Method::JOIN, GroupMember::from(&**member).encode_to_vec()),
        OwnerRequest::Ends(ends) => {
            (Method::ENDS, Ends { ends: ends.iter().map(Into::into).collect() }.encode_to_vec())
        }
        OwnerRequest::Reattach { host, attachments } => {
            (Method::REATTACH, Reattach::new(host, attachments).encode_to_vec())
        }
    };
    (method, body.into())
}

/// Takes a slice, so that the result does not keep the link's read buffer allocated.
pub(crate) fn decode_request(method: Method, body: &[u8]) -> Result<OwnerRequest, WireError> {
    Ok(match method {
        Method::ATTACH => OwnerRequest::Attach(Box::new(Client::decode(body)?.try_into()?)),
        Method::SUBSCRIBE => OwnerRequest::Subscribe(Subscribe::decode(body)?.try_into()?),
        Method::UNSUBSCRIBE => OwnerRequest::Unsubscribe(Unsubscribe::decode(body)?.try_into()?),
        Method::EXACTLY_ONCE => OwnerRequest::ExactlyOnce(ExactlyOnce::decode(body)?.try_into()?),
        Method::JOIN => OwnerRequest::Join(Box::new(GroupMember::decode(body)?.try_into()?)),
        Method::ENDS => OwnerRequest::Ends(
            Ends::decode(body)?.ends.into_iter().map(TryInto::try_into).collect::<Result<_, _>>()?,
        ),
        Method::REATTACH => Reattach::decode(body)?.read()?,
        _ => return Err(WireError::Missing { field: "owner request" }),
    })
}

pub(crate) fn encode_response(result: &OwnerResult) -> Bytes {
    let outcome = match result {
        Ok(OwnerReply::Attached(grant)) => OwnerOutcome::Attached(Box::new(Grant::from(&**grant))),
        Ok(OwnerReply::Subscriptions(reasons)) => {
            OwnerOutcome::ReasonCodes(reasons.iter().map(|reason| reason.0).collect())
        }
        Ok(OwnerReply::Stored) => OwnerOutcome::Stored(Empty {}),
        Ok(OwnerReply::Repeats(repeats)) => OwnerOutcome::Repeats(Repeats::new(repeats)),
        Ok(OwnerReply::Reattached(outcomes)) => OwnerOutcome::Reattached(Reattached::from(outcomes)),
        Err(refusal) => OwnerOutcome::Rejected(refusal.number().into()),
    };
    OwnerResponse { outcome: Some(outcome) }.encode_to_vec().into()
}

pub(crate) fn decode_response(body: &[u8]) -> Result<OwnerResult, WireError> {
    Ok(match required(OwnerResponse::decode(body)?.outcome, "outcome")? {
        OwnerOutcome::Attached(grant) => Ok(OwnerReply::Attached(Box::new((*grant).try_into()?))),
        OwnerOutcome::ReasonCodes(codes) => {
            Ok(OwnerReply::Subscriptions(codes.into_iter().map(ReasonCode).collect()))
        }
        OwnerOutcome::Stored(_) => Ok(OwnerReply::Stored),
        OwnerOutcome::Repeats(repeats) => Ok(OwnerReply::Repeats(repeats.read()?)),
        OwnerOutcome::Reattached(outcomes) => Ok(OwnerReply::Reattached(outcomes.try_into()?)),
        OwnerOutcome::Rejected(number) => Err(Refusal::from_number(narrow(number, "rejected")?)?),
    })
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
