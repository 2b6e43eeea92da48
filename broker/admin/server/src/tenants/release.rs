//! Lets the clients of removed entries and tenants connect without a tenant.

use crate::AdminState;
use crate::query::{Local, Query};
use axum::extract::{Path, State};
use axum::http::StatusCode;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tidemill_backup::online::Owners;
use tidemill_contract::config::{Selectors, TenantEntry};
use tidemill_streams::http::Failure;
use tokio::time::timeout;

const LOG_TARGET: &str = "tidemill_broker::admin::tenants::release";
const STORE_WAIT: Duration = Duration::from_secs(10);

pub(super) async fn release(
    State(state): State<Arc<AdminState>>,
    Path(name): Path<String>,
) -> Result<StatusCode, Failure> {
    let record =
        state.gate().tenants().records().remove(&name).ok_or_else(|| {
            Failure::new(StatusCode::NOT_FOUND, format!("{name:?} is not an isolated tenant"))
        })?;
    delete(&state, &removed_entries(&state, &name, &record)).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Releases the entries that have recently moved clients into a tenant, when no broker has them in its config any longer.
pub(super) async fn release_undone(state: &AdminState) {
    let records = state.gate().tenants().records();
    let mut removed: BTreeSet<_> =
        records.iter().flat_map(|(name, record)| removed_entries(state, name, record)).collect();
    if removed.is_empty() || !state.is_coordinator() {
        return;
    }
    let all = state.brokers().ask_all(&ReadEntries {}).await;
    let answers = || all.answers.iter().map(|(_, answer)| answer);
    removed.retain(|entry| {
        answers().any(|answer| answer.moved.contains(entry))
            && !answers().any(|answer| answer.configured.contains(entry))
    });
    // After a failure, the next round repeats the work.
    if all.missing.is_empty() && !removed.is_empty() && delete(state, &removed).await.is_ok() {
        tracing::info!(
            target: LOG_TARGET,
            entries = ?removed,
            "tenant entries were undone; their clients connect without a tenant again"
        );
    }
}

/// The entries of a record whose clients are rejected.
pub(super) fn removed_entries(state: &AdminState, name: &str, record: &Selectors) -> BTreeSet<TenantEntry> {
    let config = state.parts.config.borrow();
    let mut removed = record.without(&config.tenants);
    removed.is_prefix_released |= config.tenants.iter().any(|tenant| tenant.name == name);
    removed.entries(name).collect()
}

/// Changes all records, because the previous name of a renamed tenant has the same entries.
async fn delete(state: &AdminState, entries: &BTreeSet<TenantEntry>) -> Result<(), Failure> {
    let storing = async {
        let _writing = state.tenant_writes.lock().await;
        state.parts.router.catch_up_retained().await;
        let changes = state.gate().tenants().records().into_iter().filter_map(|(name, record)| {
            let mut rest = record.clone();
            entries.iter().for_each(|entry| rest.remove(&name, entry));
            (rest != record).then_some((name, Some(rest)))
        });
        state.parts.router.store_tenants(changes.collect()).await.map_err(Failure::unavailable)
    };
    timeout(STORE_WAIT, storing)
        .await
        .map_err(|_| Failure::unavailable("the store does not respond; repeat the request"))?
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ReadEntries {}

#[derive(Serialize, Deserialize)]
pub(crate) struct Entries {
    configured: BTreeSet<TenantEntry>,
    moved: BTreeSet<TenantEntry>,
}

impl Query for ReadEntries {
    const NAME: &'static str = "tenants.entries";
    type Answer = Entries;

    async fn answer(self, local: &Local) -> Entries {
        let tenants = local.parts.gate.tenants();
        Entries { configured: tenants.configured_entries(), moved: tenants.recent_moves() }
    }
}
