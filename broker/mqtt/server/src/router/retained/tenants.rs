//! Applies `quotas.retainedBytes`.

use super::{Retained, Router};
use std::sync::Arc;
use tidemill_auth::quota::{Account, RETAINED_REASON};
use tidemill_core::message::Message;
use tidemill_core::retained::RetainedStore;
use tidemill_core::tenant;

impl Retained {
    /// The tenant of `message`, and the size of the store at which that tenant has reached its quota.
    pub(super) fn tenant_limit(
        &self,
        store: &RetainedStore,
        message: &Message,
    ) -> Option<(Arc<Account>, usize)> {
        let (name, _) = tenant::split(message.topic.as_str())?;
        let account = self.internal.tenants.account(name)?;
        let free = usize::try_from(account.quotas().retained_bytes?)
            .ok()?
            .saturating_sub(store.bytes_of_tenant(name));
        Some((account, store.bytes().saturating_add(free)))
    }
}

impl Router {
    #[must_use]
    pub fn retained_bytes_of(&self, tenant: &str) -> usize {
        self.retained.get().map_or(0, |retained| retained.store.read().bytes_of_tenant(tenant))
    }

    /// Reports a message for which there was no room. If it `is_rejected`, it was not delivered either.
    pub(in crate::router) fn report_unretained(
        &self,
        retained: &Retained,
        message: &Message,
        is_rejected: bool,
    ) {
        let store = retained.store.read();
        let full =
            retained.tenant_limit(&store, message).filter(|(_, limit)| store.bytes_with(message) > *limit);
        drop(store);
        full.as_ref().inspect(|(account, _)| account.count_exceeded("retainedBytes"));
        match (is_rejected, full) {
            (true, Some(_)) => self.metrics.record_rejection(
                &message.publisher,
                message.topic.as_str(),
                "retained_full",
                RETAINED_REASON,
            ),
            (true, None) => self.metrics.record_retained_full(message),
            (false, _) => self.metrics.count_unretained(message),
        }
    }
}
