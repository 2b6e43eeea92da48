//! Associates each owner request with its reply type, so that callers do not need to handle other replies.

use super::group::GroupMember;
use super::{
    AttachGrant, AttachRequest, ExactlyOnceRequest, OwnerReply, OwnerRequest, SubscribeRequest,
    SubscriptionReasons, UnsubscribeRequest,
};
use crate::packet::PacketId;
use crate::session::in_flight::IncomingPublish;
use std::collections::BTreeMap;

/// A kind of [`OwnerRequest`].
pub trait OwnerCall: Into<OwnerRequest> + 'static {
    type Reply;

    /// `None` if `reply` answers another kind of request.
    fn read(reply: OwnerReply) -> Option<Self::Reply>;
}

impl OwnerCall for AttachRequest {
    type Reply = AttachGrant;

    fn read(reply: OwnerReply) -> Option<AttachGrant> {
        if let OwnerReply::Attached(grant) = reply { Some(*grant) } else { None }
    }
}

impl OwnerCall for SubscribeRequest {
    type Reply = SubscriptionReasons;

    fn read(reply: OwnerReply) -> Option<SubscriptionReasons> {
        if let OwnerReply::Subscriptions(reasons) = reply { Some(reasons) } else { None }
    }
}

impl OwnerCall for UnsubscribeRequest {
    type Reply = SubscriptionReasons;

    fn read(reply: OwnerReply) -> Option<SubscriptionReasons> {
        SubscribeRequest::read(reply)
    }
}

impl OwnerCall for ExactlyOnceRequest {
    type Reply = BTreeMap<PacketId, IncomingPublish>;

    fn read(reply: OwnerReply) -> Option<Self::Reply> {
        if let OwnerReply::Repeats(repeats) = reply {
            Some(repeats)
        } else {
            (reply == OwnerReply::Stored).then(BTreeMap::new)
        }
    }
}

impl OwnerCall for GroupMember {
    type Reply = ();

    fn read(reply: OwnerReply) -> Option<()> {
        (reply == OwnerReply::Stored).then_some(())
    }
}

impl From<GroupMember> for OwnerRequest {
    fn from(member: GroupMember) -> Self {
        Self::Join(Box::new(member))
    }
}

impl From<AttachRequest> for OwnerRequest {
    fn from(request: AttachRequest) -> Self {
        Self::Attach(Box::new(request))
    }
}

impl From<SubscribeRequest> for OwnerRequest {
    fn from(request: SubscribeRequest) -> Self {
        Self::Subscribe(request)
    }
}

impl From<UnsubscribeRequest> for OwnerRequest {
    fn from(request: UnsubscribeRequest) -> Self {
        Self::Unsubscribe(request)
    }
}

impl From<ExactlyOnceRequest> for OwnerRequest {
    fn from(request: ExactlyOnceRequest) -> Self {
        Self::ExactlyOnce(request)
    }
}
