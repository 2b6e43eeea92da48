//! Maps the packets of a client into its tenant, and applies the quotas at CONNECT.

use super::Services;
use super::handshake::HandshakeError;
use crate::mailbox::{CloseReason, Mailbox};
use crate::registry::Registry;
use bytestring::ByteString;
use std::sync::{Arc, Weak};
use tidemill_auth::access::tenants::Tenants;
use tidemill_auth::access::{Guard, LoginEnd};
use tidemill_auth::quota::Seat;
use tidemill_core::packet::{Connect, Packet, ReasonCode};
use tidemill_core::tenant::{self, Tenant};

/// Maps the will. Returns the client ID of the session.
pub(super) fn map_connect(guard: &Guard, connect: &mut Connect) -> Result<ByteString, HandshakeError> {
    let (client, client_id) = (guard.client(), guard.client().session_id());
    if client.isolation.protects(&client_id) || client_id.len() > usize::from(u16::MAX) {
        return Err(HandshakeError::Refused(ReasonCode::CLIENT_IDENTIFIER_NOT_VALID));
    }
    if let Some((tenant, will)) = guard.tenant().zip(connect.will.as_mut()) {
        let cause = ReasonCode::TOPIC_NAME_INVALID;
        let code = if connect.version.is_v5() { cause } else { ReasonCode::NOT_AUTHORIZED };
        will.topic =
            tenant.published(will.topic.clone()).ok_or(HandshakeError::InvalidWill { cause, code })?;
        tenant
            .map_response_topic(&mut will.properties)
            .map_err(|_| HandshakeError::InvalidWill { cause, code })?;
    }
    Ok(client_id)
}

pub(super) async fn take_seat(
    services: &Services,
    guard: Option<&Guard>,
    client_id: &ByteString,
    is_persistent: bool,
) -> Result<Option<Box<Seat>>, HandshakeError> {
    let Some((account, guard)) = guard.and_then(Guard::account).zip(guard) else { return Ok(None) };
    let (cluster, user) = (services.cluster_usage.get().map(Box::as_ref), guard.client().user.clone());
    Ok(Some(Box::new(Box::pin(Arc::clone(account).admit(cluster, client_id, user, is_persistent)).await?)))
}

/// Maps the entries of SUBSCRIBE or UNSUBSCRIBE. An entry that cannot be mapped becomes empty, which is invalid.
pub(super) fn map_filters(services: &Services, tenant: &Tenant, packet: &mut Packet) {
    if let Packet::Subscribe(subscribe) = packet {
        let is_own = |stream: &str| services.tenant_of_stream(stream).as_ref() == Some(tenant);
        subscribe
            .entries
            .iter_mut()
            .for_each(|entry| entry.filter = tenant.subscription(&entry.filter, is_own).unwrap_or_default());
    } else if let Packet::Unsubscribe(unsubscribe) = packet {
        unsubscribe
            .filters
            .iter_mut()
            .for_each(|filter| *filter = tenant.subscription(filter, |_| true).unwrap_or_default());
    }
}

/// A connection from before the first tenant can lack a guard. It could read and write the topics of all tenants.
pub(super) fn close_unguarded(mailbox: &Mailbox) {
    if mailbox.with_guard(|_| ()).is_none() {
        mailbox.close(CloseReason::Broker(LoginEnd::TenantChanged.reason()));
    }
}

/// Lets `tenants` find the connected clients that a new entry moves into a tenant.
pub(super) fn detect_moves(tenants: &Tenants, registry: Weak<Registry>) {
    tenants.detect_moves_with(Box::new(move |entries| {
        let mut clients = registry.upgrade().map(|registry| registry.all()).unwrap_or_default();
        clients.retain(|client| tenant::split(&client.request.client_id).is_none());
        entries.retain(|entry| {
            clients
                .iter()
                .any(|client| entry.selects(client.request.user.as_deref(), &client.origin.entrance.name))
        });
    }));
}
