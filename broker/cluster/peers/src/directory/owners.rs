//! Asks owners, and asks hosts to close connections.

use super::{Directory, Inner, OWNER_WAIT};
use crate::peer::end::LinkEnd;
use crate::peer::link::Link;
use crate::peer::pending::LateHandler;
use crate::requests::call::Call;
use crate::wire::call::{self, Refusal};
use crate::wire::encode;
use crate::wire::method::Method;
use bytes::Bytes;
use bytestring::ByteString;
use std::sync::Arc;
use std::time::Duration;
use tidemill_cluster_api::{OwnerSide, RequestError};
use tidemill_core::attach::{
    ConnectionEpoch, Detach, OwnerError, OwnerNotice, OwnerReply, OwnerRequest, ReceiverId,
};
use tidemill_core::member::Member;
use tidemill_core::partition::PartitionGroup;
use tidemill_core::timeouts::HOST_REQUEST;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// Pause before a broker that was not the owner is asked again, unless the view changes first.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Where the owner of a group is.
pub(super) enum Target {
    /// In this process.
    Local(Arc<dyn OwnerSide>),
    /// At the other end of a link.
    Remote(Arc<Link>),
}

impl Inner {
    /// The owner, if it can be asked at the moment.
    pub(super) fn target(&self, group: PartitionGroup) -> Option<Target> {
        let owner = self.owner_of(group)?;
        if owner.member == self.view().own {
            return self.local.get().map(|local| Target::Local(Arc::clone(&local.owner)));
        }
        self.links.to(&owner.member).map(Target::Remote)
    }

    /// Waits for an owner that can be asked.
    async fn target_by(&self, group: PartitionGroup, deadline: Instant) -> Result<Target, OwnerError> {
        let mut view = self.view.clone();
        let mut links = self.links.changes();
        loop {
            view.borrow_and_update();
            links.borrow_and_update();
            if let Some(target) = self.target(group) {
                return Ok(target);
            }
            tokio::select! {
                changed = view.changed() => changed.map_err(|_| OwnerError::Unavailable)?,
                _ = links.changed() => {}
                () = sleep_until(deadline) => return Err(OwnerError::Unavailable),
            }
        }
    }

    /// Asks the owner of `group`. If that broker is not the owner or cannot answer, asks the then current owner again,
    /// for up to 10 s: an owner that has just claimed the group may not have started to serve it.
    pub(super) async fn ask(
        self: &Arc<Self>,
        group: PartitionGroup,
        request: &OwnerRequest,
    ) -> Result<OwnerReply, OwnerError> {
        let (deadline, mut is_retry) = (Instant::now() + OWNER_WAIT, false);
        loop {
            let mut view = self.view.clone();
            view.borrow_and_update();
            let target = self.target_by(group, deadline).await?;
            match self.ask_once(target, group, request).await {
                Ok(mut reply) => {
                    if is_retry && let OwnerReply::Attached(grant) = &mut reply {
                        // Many clients subscribe only if Session Present is 0.
                        grant.session_present &= !grant.may_be_new;
                    }
                    return Ok(reply);
                }
                Err(Refusal::NotOwner | Refusal::Owner(OwnerError::Unavailable)) => {
                    is_retry = true;
                    if Instant::now() >= deadline {
                        return Err(OwnerError::Unavailable);
                    }
                    tokio::select! {
                        Ok(()) = view.changed() => {}
                        () = sleep(RETRY_PAUSE) => {}
                    }
                }
                Err(Refusal::Owner(error)) => return Err(error),
            }
        }
    }

    pub(super) async fn ask_once(
        self: &Arc<Self>,
        target: Target,
        group: PartitionGroup,
        request: &OwnerRequest,
    ) -> Result<OwnerReply, Refusal> {
        match target {
            Target::Local(owner) => owner.ask(group, request.clone()).await.map_err(Refusal::Owner),
            Target::Remote(link) => self.ask_over(&link, group, request).await,
        }
    }

    /// Fails with [`Refusal::NotOwner`] when the link ended, so that the request is repeated.
    async fn ask_over(
        self: &Arc<Self>,
        link: &Link,
        group: PartitionGroup,
        request: &OwnerRequest,
    ) -> Result<OwnerReply, Refusal> {
        let (method, body) = call::encode_request(request);
        let mut outgoing = Call::new(method, body);
        outgoing.group = group;
        if let OwnerRequest::Attach(attach) = request {
            outgoing.on_late_response = Some(self.detach_if_granted(group, attach.client_id.clone()));
        }
        let unavailable = Refusal::Owner(OwnerError::Unavailable);
        match timeout(self.answer_wait(request), outgoing.send(link)).await.map_err(|_| unavailable)? {
            Ok(body) => call::decode_response(&body).unwrap_or_else(|error| {
                link.break_off(LinkEnd::Protocol(error));
                Err(Refusal::NotOwner)
            }),
            Err(RequestError::Unreachable) => Err(Refusal::NotOwner),
            Err(RequestError::Overloaded | RequestError::Invalid { .. }) => Err(unavailable),
        }
    }

    /// A grant that arrives after its client has stopped waiting belongs to no connection, so the host returns it.
    fn detach_if_granted(self: &Arc<Self>, group: PartitionGroup, client_id: ByteString) -> LateHandler {
        let directory = Directory { inner: Arc::clone(self) };
        Box::new(move |body: Bytes| {
            if let Ok(Ok(OwnerReply::Attached(grant))) = call::decode_response(&body) {
                directory.tell(group, OwnerNotice::Detach(Detach::unbegun(client_id, grant.connection)));
            }
        })
    }

    fn answer_wait(&self, request: &OwnerRequest) -> Duration {
        let gate = request.waits_for_routes().then(|| (self.durable_gate)(&self.view()));
        gate.unwrap_or_default() + HOST_REQUEST
    }

    /// Completes when the host has closed the connection or is no longer a member. The caller sets the time limit.
    pub(super) async fn take_over(&self, host: &Member, client_id: String, connection: ConnectionEpoch) {
        let body = encode(&ReceiverId { client_id: client_id.into(), connection });
        let mut view = self.view.clone();
        let mut links = self.links.changes();
        loop {
            links.borrow_and_update();
            let is_member =
                view.borrow_and_update().members.get(&host.id).is_some_and(|info| info.member == *host);
            if !is_member {
                return;
            }
            if let Some(link) = self.links.to(host)
                && Call::new(Method::TAKE_OVER, body.clone()).send(&link).await.is_ok()
            {
                return;
            }
            // The link ended before the answer: wait for the next one, or for the end of the host.
            tokio::select! {
                changed = view.changed() => if changed.is_err() { return },
                _ = links.changed() => {}
            }
        }
    }
}
