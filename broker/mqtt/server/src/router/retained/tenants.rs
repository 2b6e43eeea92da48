//! Stores the records of tenants in the retained log, and applies `quotas.retainedBytes`.

use super::{Retained, Router};
use bytes::Bytes;
use std::sync::Arc;
use tidemill_auth::quota::{Account, RETAINED_REASON};
use tidemill_contract::config::Selectors;
use tidemill_core::message::Message;
use tidemill_core::retained::RetainedStore;
use tidemill_core::tenant;
use tidemill_store::AppendError;

pub(super) const ID_PREFIX: &str = "tenants/";

pub(super) fn encode(record: Option<&Selectors>) -> Bytes {
    record.and_then(|record| serde_json::to_vec(record).ok()).unwrap_or_default().into()
}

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
    /// Stores or deletes the records of tenants.
    ///
    /// # Errors
    ///
    /// [`AppendError`]: some of the changes can be stored.
    pub async fn store_tenants(
        self: &Arc<Self>,
        records: Vec<(String, Option<Selectors>)>,
    ) -> Result<(), AppendError> {
        let changes =
            records.iter().map(|(name, record)| (format!("{ID_PREFIX}{name}"), encode(record.as_ref())));
        self.store_internal(changes.collect()).await.map(drop)
    }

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
