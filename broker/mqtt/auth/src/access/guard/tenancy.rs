//! The tenant of a login.

use super::Guard;
use crate::access::tenants::{TenantError, Tenants};
use crate::quota::Account;
use std::sync::Arc;
use tidemill_access::client::{Client, Isolation};
use tidemill_access::policy::{Act, Request};
use tidemill_access::reach::Reach;
use tidemill_core::packet::QoS;
use tidemill_core::tenant::Tenant;

/// The first isolated tenant also affects the clients that are already connected.
pub(super) fn updated(client: Client, tenants: &Tenants) -> Client {
    if matches!(client.isolation, Isolation::Inside(_)) {
        client
    } else {
        Client { isolation: tenants.outside(), ..client }
    }
}

impl Guard {
    #[must_use]
    #[inline]
    pub fn account(&self) -> Option<&Arc<Account>> {
        self.account.as_ref()
    }

    /// `None` unless the client belongs to an isolated tenant.
    #[must_use]
    #[inline]
    pub fn tenant(&self) -> Option<&Tenant> {
        self.client.isolation.tenant()
    }

    /// Whether the isolation allows reading a stream of `owner`. The ACL must also allow it.
    pub fn may_read_streams_of(&mut self, owner: Option<&Tenant>) -> bool {
        self.follow_rules();
        let (None, Some(owner)) = (self.tenant(), owner) else { return self.tenant() == owner };
        let request =
            Request { act: Act::Subscribe, topic: &owner.text("#"), qos: QoS::AtLeastOnce, retain: false };
        Reach::Whole.decide_subscription(&self.rights, request).is_allowed
    }

    /// Whether a rule allows each of these filters, with which a stream of `owner` captures client events.
    pub fn may_read_events_of(&self, owner: Option<&Tenant>, filters: &[String]) -> bool {
        filters.iter().all(|filter| {
            let topic = &owner.map_or_else(|| filter.clone(), |owner| owner.text(filter));
            let request = Request { act: Act::Subscribe, topic, qos: QoS::AtLeastOnce, retain: false };
            Reach::Whole.decide_subscription(&self.rights, request).is_allowed
        })
    }

    /// Whether a new login would have another result.
    pub(super) fn has_other_tenant(&mut self) -> bool {
        self.follow_rules();
        let (tenants, client) = (&self.gate.tenants, &self.client);
        if !tenants.is_used() {
            return self.account.is_some();
        }
        match tenants.select(client.user.as_deref(), &client.listener, self.grant.tenant.as_deref()) {
            Ok(account) => {
                account.as_ref().map(Arc::as_ptr) != self.account.as_ref().map(Arc::as_ptr)
                    || client.isolation.protects(&client.client_id)
            }
            Err(TenantError::Unstored(name)) => self.tenant().map(Tenant::name) != Some(&name),
            Err(_) => true,
        }
    }
}
