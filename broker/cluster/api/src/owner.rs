//! The owner of partition groups, and the calls between owners and hosts in both directions.
//!
//! [`OwnerSide`] is what a host asks; the local owner implements it for the groups that this broker owns, the cluster's
//! directory for all groups. [`HostSide`] is what an owner tells hosts; the registry of connections implements it for
//! this broker, the directory for all brokers.

use futures::future::BoxFuture;
use std::sync::Arc;
use tidemill_core::attach::call::OwnerCall;
use tidemill_core::attach::{
    ConnectionEpoch, Deliver, LinkNumber, OwnerError, OwnerNotice, OwnerReply, OwnerRequest, Release,
};
use tidemill_core::member::Member;
use tidemill_core::message::Message;
use tidemill_core::partition::PartitionGroup;

/// What hosts ask and tell the owners of partition groups. The host computes the group of a client id; everything
/// behind it relies on that.
pub trait OwnerSide: Send + Sync + 'static {
    /// Asks the owner of `group`. Waits for one at most 10 s.
    fn ask(
        &self,
        group: PartitionGroup,
        request: OwnerRequest,
    ) -> BoxFuture<'static, Result<OwnerReply, OwnerError>>;

    /// Reports to the owner of `group`. Never waits; reports and requests of one client arrive in the order in which
    /// they were made. The next re-attach makes up for what is lost with a link or an owner.
    fn tell(&self, group: PartitionGroup, notice: OwnerNotice);

    /// As [`Self::tell`], for a report that only the stored state depends on. It keeps its place in the order, but may wait
    /// for the next report, request or commit.
    fn tell_later(&self, group: PartitionGroup, notice: OwnerNotice) {
        self.tell(group, notice);
    }
}

/// [`OwnerSide::ask`] with the reply that belongs to the request.
pub trait OwnerSideExt: OwnerSide {
    /// Asks the owner of `group`, as [`OwnerSide::ask`] does.
    fn call<C: OwnerCall>(
        &self,
        group: PartitionGroup,
        call: C,
    ) -> BoxFuture<'static, Result<C::Reply, OwnerError>> {
        let reply = self.ask(group, call.into());
        // Only a faulty peer answers with a reply of another kind. It counts as unavailable.
        Box::pin(async move { C::read(reply.await?).ok_or(OwnerError::Unavailable) })
    }
}

impl<O: OwnerSide + ?Sized> OwnerSideExt for O {}

/// What owners tell hosts.
pub trait HostSide: Send + Sync + 'static {
    /// The current link to `host`; `None` while there is none.
    fn link(&self, host: &Member) -> Option<LinkNumber>;

    /// Messages for a session on `host`. Never waits: above QoS 0, the window of the attachment limits them. They are dropped
    /// unless `link` is still the current one, and redelivered after the next attach or re-attach.
    fn deliver(&self, host: &Member, link: LinkNumber, deliver: Deliver);

    /// `None` if the link to `host` has room for more QoS 0 deliveries. Otherwise the owner waits for the future and asks again.
    fn back_pressure(&self, host: &Member) -> Option<BoxFuture<'static, ()>>;

    /// Tells `host` that PUBRECs it reported are stored. Never waits; if this is lost, the next grant says it.
    fn release(&self, host: &Member, link: LinkNumber, release: Release);

    /// Closes the connection that a newer one replaced (0x8E). Completes when it is closed, when `host` is dead, or
    /// after 6 s.
    fn take_over(
        &self,
        host: &Member,
        client_id: &str,
        connection: ConnectionEpoch,
    ) -> BoxFuture<'static, ()>;
}

/// Why a dead letter was not published.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DeadLetterError {
    /// The log refuses such a record, so a retry cannot succeed. The message is dropped.
    #[error("dead letter rejected: {reason}")]
    Refused { reason: String },
    /// Temporary: the same message is published again.
    #[error("dead letter not published")]
    Unavailable,
}

/// Where owners publish the messages that a queue gave up.
pub trait DeadLetters: Send + Sync + 'static {
    /// Publishes as a client would at QoS 1. Completes when a publisher would be acknowledged: every subscriber has the
    /// message as durably as it must be. Has its own time limit.
    fn publish(&self, message: Arc<Message>) -> BoxFuture<'static, Result<(), DeadLetterError>>;
}
