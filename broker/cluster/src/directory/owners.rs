//! Asks owners, and asks hosts to close connections.

use super::requests::Attaching;
use super::{Inner, OWNER_WAIT, TAKE_OVER_WAIT};
use crate::peer::lane::{Crowding, PushError};
use crate::peer::link::Link;
use crate::wire::Body;
use crate::wire::attach::TakeOver;
use crate::wire::call::{Ask, Refusal};
use std::sync::Arc;
use std::time::Duration;
use tidemill_cluster_api::OwnerSide;
use tidemill_core::attach::{ConnectionEpoch, OwnerError, OwnerReply, OwnerRequest};
use tidemill_core::member::Member;
use tidemill_core::partition::PartitionGroup;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// Longest wait for the answer of an owner, longer than the owner itself takes. Changes of subscriptions also wait
/// until their routes are known everywhere; that time is added.
const ANSWER_WAIT: Duration = Duration::from_secs(15);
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
        &self,
        group: PartitionGroup,
        request: &OwnerRequest,
    ) -> Result<OwnerReply, OwnerError> {
        let deadline = Instant::now() + OWNER_WAIT;
        loop {
            let mut view = self.view.clone();
            view.borrow_and_update();
            let target = self.target_by(group, deadline).await?;
            match self.ask_once(target, group, request).await {
                Ok(reply) => return Ok(reply),
                Err(Refusal::NotOwner | Refusal::Owner(OwnerError::Unavailable)) => {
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
        &self,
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
        &self,
        link: &Arc<Link>,
        group: PartitionGroup,
        request: &OwnerRequest,
    ) -> Result<OwnerReply, Refusal> {
        let attaching = if let OwnerRequest::Attach(request) = request {
            Some(Attaching { group, client_id: request.client_id.clone() })
        } else {
            None
        };
        let (number, answer) = self.requests.enter(link, attaching);
        // Only the list of all connections is large, and the number of connections bounds it.
        let is_large = matches!(request, OwnerRequest::Reattach { .. });
        let crowding = if is_large { Crowding::Unbounded } else { Crowding::Waits };
        if let Err(error) = link.send(Body::Ask(Ask::new(number, group, request)), crowding) {
            self.requests.forget(number);
            return Err(unsent(error));
        }
        match timeout(self.answer_wait(request), answer).await {
            Ok(answered) => answered.unwrap_or(Err(Refusal::NotOwner)),
            Err(_) => {
                self.requests.give_up(number);
                Err(Refusal::Owner(OwnerError::Unavailable))
            }
        }
    }

    fn answer_wait(&self, request: &OwnerRequest) -> Duration {
        let gate = request.waits_for_routes().then(|| (self.durable_gate)(&self.view()));
        gate.unwrap_or_default() + ANSWER_WAIT
    }

    /// Completes when the host has closed the connection or is no longer a member. The caller sets the time limit.
    pub(super) async fn take_over(&self, host: &Member, client_id: String, connection: ConnectionEpoch) {
        let mut view = self.view.clone();
        let mut links = self.links.changes();
        loop {
            links.borrow_and_update();
            let is_member =
                view.borrow_and_update().members.get(&host.id).is_some_and(|info| info.member == *host);
            if !is_member {
                return;
            }
            if let Some(link) = self.links.to(host) {
                let (request, closed) = self.takeovers.enter(&link, None);
                let order =
                    TakeOver { request, client_id: client_id.clone(), connection: Some(connection.into()) };
                if link.send(Body::TakeOver(order), Crowding::Waits).is_err() {
                    self.takeovers.forget(request);
                } else if let Ok(Ok(())) = timeout(TAKE_OVER_WAIT, closed).await {
                    return;
                }
            }
            // The link ended before the answer: wait for the next one, or for the end of the host.
            tokio::select! {
                changed = view.changed() => if changed.is_err() { return },
                _ = links.changed() => {}
            }
        }
    }
}

/// Why a request was not sent: `NotOwner` if it can be repeated over the next link.
fn unsent(error: PushError) -> Refusal {
    match error {
        PushError::Full | PushError::Shed => Refusal::NotOwner,
        PushError::TooLarge { .. } => Refusal::Owner(OwnerError::QuotaExceeded),
    }
}
