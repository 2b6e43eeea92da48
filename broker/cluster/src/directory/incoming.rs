//! Handles what peers ask and report: to this broker as the owner of their clients, and as the host of its own.

use super::{Directory, Inner};
use crate::peer::lane::Crowding;
use crate::peer::link::Link;
use crate::wire::attach::{TakeOver, TakenOver};
use crate::wire::call::{Answer, Ask, Refusal, Tell};
use crate::wire::deliver::Deliver;
use crate::wire::exactly_once::Release;
use crate::wire::{Body, WireError, required};
use std::sync::Arc;
use tidemill_cluster_api::LocalParts;
use tidemill_cluster_api::OwnerSide;
use tidemill_core::attach::{ConnectionEpoch, Detach, OwnerError, OwnerNotice, OwnerReply, OwnerRequest};
use tidemill_core::member::Member;
use tidemill_core::partition::PartitionGroup;

/// Every function fails with a [`WireError`] when the frame is malformed, or the peer speaks for another host; the link
/// must then be broken.
impl Directory {
    /// Passes a request to this broker's owner at once, in the order of the frames, and sends the answer when it is
    /// ready.
    pub(crate) fn handle_ask(&self, link: &Arc<Link>, ask: &Ask) -> Result<(), WireError> {
        let (group, request) = ask.read()?;
        check_host(link.peer(), &request)?;
        let permit = Arc::clone(&self.inner.permits).try_acquire_owned();
        let owner = match permit {
            Ok(_) => self.inner.local_owner(group),
            Err(_) => Err(Refusal::Owner(OwnerError::Unavailable)),
        };
        let answering = owner.map(|local| local.owner.ask(group, request));
        let (link, number) = (Arc::clone(link), ask.number);
        tokio::spawn(async move {
            let answer = match answering {
                Ok(answering) => answering.await.map_err(Refusal::Owner),
                Err(refusal) => Err(refusal),
            };
            // If the link has ended, its peer asks again over the next one.
            let _ = link.send(Body::Answer(Answer::new(number, &answer)), Crowding::Waits);
            drop(permit);
        });
        Ok(())
    }

    pub(crate) fn handle_answer(&self, link: &Arc<Link>, answer: &Answer) -> Result<(), WireError> {
        let unwanted = self.inner.requests.answer(link, answer.number, answer.read()?);
        if let Some((attaching, Ok(OwnerReply::Attached(grant)))) = unwanted {
            // The client has given up, so there is no such connection.
            let detach = Detach::unbegun(attaching.client_id, grant.connection);
            self.tell(attaching.group, OwnerNotice::Detach(detach));
        }
        Ok(())
    }

    /// Ignored when this broker is not the owner: the owner learns the same from the next re-attach.
    pub(crate) fn handle_tell(&self, tell: &Tell) -> Result<(), WireError> {
        let (group, notice) = tell.read()?;
        if let Ok(local) = self.inner.local_owner(group) {
            local.owner.tell(group, notice);
        }
        Ok(())
    }

    pub(crate) fn handle_deliver(&self, deliver: Deliver) -> Result<(), WireError> {
        let deliver = deliver.try_into()?;
        if let Some(local) = self.inner.local.get() {
            local.broker.deliver(deliver);
        }
        Ok(())
    }

    pub(crate) fn handle_release(&self, release: Release) -> Result<(), WireError> {
        let release = release.try_into()?;
        if let Some(local) = self.inner.local.get() {
            local.broker.release(release);
        }
        Ok(())
    }

    /// Closes a connection for an owner, and answers when it is closed.
    pub(crate) fn handle_take_over(&self, link: &Arc<Link>, order: TakeOver) -> Result<(), WireError> {
        let connection: ConnectionEpoch = required(order.connection, "connection")?.into();
        self.inner.repeat_end_of(&order.client_id);
        let local = self.inner.local.get();
        let closing = local.map(|local| local.broker.take_over(&order.client_id, connection));
        let link = Arc::clone(link);
        tokio::spawn(async move {
            if let Some(closing) = closing {
                closing.await;
            }
            let _ = link.send(Body::TakenOver(TakenOver { request: order.request }), Crowding::Waits);
        });
        Ok(())
    }

    /// A host has closed a connection.
    pub(crate) fn handle_taken_over(&self, link: &Arc<Link>, closed: TakenOver) {
        self.inner.takeovers.answer(link, closed.request, ());
    }
}

impl Inner {
    /// The local owner, if this broker owns `group`.
    fn local_owner(&self, group: PartitionGroup) -> Result<&LocalParts, Refusal> {
        if !self.owns(group) {
            return Err(Refusal::NotOwner);
        }
        self.local.get().ok_or(Refusal::Owner(OwnerError::Unavailable))
    }
}

/// A host may speak for its own connections only.
fn check_host(peer: &Member, request: &OwnerRequest) -> Result<(), WireError> {
    let check = |host: &Member| {
        let is_peer = host == peer;
        is_peer.then_some(()).ok_or(WireError::Value { field: "host", value: host.incarnation.0 })
    };
    if let OwnerRequest::Attach(request) = request {
        check(&request.host)?;
    } else if let OwnerRequest::Reattach { host, attachments } = request {
        check(host)?;
        attachments.attached.iter().try_for_each(|attachment| check(&attachment.request.host))?;
        attachments.members.listed.iter().try_for_each(|member| check(&member.host))?;
    } else if let OwnerRequest::Join(member) = request {
        check(&member.host)?;
    }
    // All other requests name a connection, which the owner checks.
    Ok(())
}
