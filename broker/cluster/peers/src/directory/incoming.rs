//! Handles what peers ask and report: to this broker as the owner of their clients, and as the host of its own.

use super::{Directory, Inner};
use crate::requests::incoming::Incoming;
use crate::wire::call::{self, Refusal, Tell};
use crate::wire::deliver::{Deliver, Release};
use crate::wire::{WireError, decode};
use bytes::Bytes;
use tidemill_cluster_api::LocalParts;
use tidemill_core::attach::{OwnerError, OwnerRequest, ReceiverId};
use tidemill_core::member::Member;
use tidemill_core::partition::PartitionGroup;
use tokio::sync::OwnedSemaphorePermit;

/// Every function fails with a [`WireError`] when the frame is malformed, or the peer speaks for another host; the link
/// must then be broken.
impl Directory {
    /// Passes a request to this broker's owner immediately, in the order of the frames. Holds `permit` until the
    /// response is queued. A request that cannot be decoded gets an error response, because it may be of a newer kind.
    pub(crate) fn handle_owner_request(
        &self,
        incoming: Incoming,
        permit: OwnedSemaphorePermit,
    ) -> Result<(), WireError> {
        let Incoming { method, group, body, responder } = incoming;
        let request = match call::decode_request(method, &body) {
            Ok(request) => request,
            Err(error) => {
                tracing::error!(peer = %responder.peer().id, reason = %error, "cannot process an owner request from a peer");
                responder.reject(error.into());
                return Ok(());
            }
        };
        check_host(responder.peer(), &request)?;
        let running = self.inner.local_owner(group).map(|local| local.owner.ask(group, request));
        tokio::spawn(async move {
            let result = match running {
                Ok(running) => running.await.map_err(Refusal::Owner),
                Err(refusal) => Err(refusal),
            };
            responder.respond(Ok(call::encode_response(&result))).await;
            drop(permit);
        });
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
        let mut deliver: tidemill_core::attach::Deliver = deliver.try_into()?;
        for delivery in &mut deliver.deliveries {
            self.inner.delivered.intern(&mut delivery.message);
        }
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
    pub(crate) fn handle_take_over(&self, incoming: Incoming) -> Result<(), WireError> {
        let Incoming { body, responder, .. } = incoming;
        let ReceiverId { client_id, connection } = decode(&body)?;
        self.inner.repeat_end_of(&client_id);
        let closing = self.inner.local.get().map(|local| local.broker.take_over(&client_id, connection));
        tokio::spawn(async move {
            if let Some(closing) = closing {
                closing.await;
            }
            responder.respond(Ok(Bytes::new())).await;
        });
        Ok(())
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
