//! Stores the configured tenants, and reports those that cannot work.

use crate::AdminState;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use std::sync::Arc;
use std::time::Duration;
use tidemill_backup::online::Owners;
use tidemill_cluster::peer::protocol::TENANTS;
use tidemill_contract::config::{TENANTS_MAX, Tenant};
use tidemill_streams::http::Failure;
use tokio::time::timeout;

/// Including the removed tenants.
const RECORDS_MAX: usize = 4 * TENANTS_MAX;
/// The entries of one record, including the removed entries.
const ENTRIES_MAX: usize = 256;
const STORE_WAIT: Duration = Duration::from_secs(10);

/// Deletes the entries that the config no longer has.
pub(super) async fn release(
    State(state): State<Arc<AdminState>>,
    Path(name): Path<String>,
) -> Result<StatusCode, Failure> {
    let unavailable = |_| Failure::unavailable("the store does not respond; repeat the request");
    let _writing = timeout(STORE_WAIT, state.tenant_writes.lock()).await.map_err(unavailable)?;
    let config = state.parts.config.borrow().clone();
    let records = state.gate().tenants().records();
    let is_stored = records.contains_key(&name);
    let tenant = config.tenants.iter().find(|tenant| tenant.name == name && is_stored);
    let tenant = tenant.ok_or_else(|| {
        Failure::new(StatusCode::NOT_FOUND, format!("{name:?} is not an active, isolated tenant"))
    })?;
    let (released, mut changes) = (records[&name].without(&config.tenants), Vec::new());
    // After a rename, the record of the previous name has the same entries.
    for (other, record) in
        records.iter().filter(|(other, _)| config.tenants.iter().all(|it| it.name != **other))
    {
        let mut rest = record.clone();
        rest.users.retain(|entry| !released.users.contains(entry));
        rest.listeners.retain(|entry| !released.listeners.contains(entry));
        changes.extend((rest != *record).then(|| (other.clone(), Some(rest))));
    }
    changes.push((name, Some(tenant.selectors())));
    let stored = timeout(STORE_WAIT, state.parts.router.store_tenants(changes)).await;
    stored.map_err(unavailable)?.map_err(Failure::unavailable)?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn update(state: &AdminState) {
    let _writing = state.tenant_writes.lock().await;
    let (tenants, router) = (state.gate().tenants(), &state.parts.router);
    let (config, records) = (state.parts.config.borrow().clone(), tenants.records());
    let (isolated, others): (Vec<_>, Vec<_>) = config.tenants.iter().partition(|tenant| tenant.is_isolated());
    let (mut due, mut issues) = (Vec::new(), Vec::new());
    for tenant in &isolated {
        let (name, mut next) = (&tenant.name, tenant.selectors());
        let Some(record) = records.get(name) else {
            due.extend((records.len() < RECORDS_MAX).then(|| (name.clone(), Some(next))));
            continue;
        };
        // Brokers apply a config at different times, so only one of them replaces a record.
        if !state.is_coordinator() {
            continue;
        }
        let removed = record.without(&config.tenants);
        issues.extend(removed.users.iter().chain(&removed.listeners).next().map(|entry| format!(
"tenant {name} no longer lists {entry:?}, so these clients are rejected; restore the entry, or run \
                 `tidemill tenants release {name}`")));
        next.users.extend(removed.users);
        next.listeners.extend(removed.listeners);
        if next != *record && next.users.len() + next.listeners.len() <= ENTRIES_MAX {
            due.push((name.clone(), Some(next)));
        }
    }
    if !due.is_empty() && state.may_store(TENANTS) {
        issues.extend(
            router.store_tenants(due).await.err().map(|error| format!("cannot store the tenants: {error}")),
        );
    } else if let Some(Tenant { name, .. }) =
        isolated.iter().find(|tenant| !records.contains_key(&tenant.name))
    {
        let remedy = if records.len() < RECORDS_MAX {
            "upgrade all brokers and remove allowRollback"
        } else {
            "purge removed tenants"
        };
        issues.push(format!("the clients of tenant {name} cannot connect yet; {remedy}"));
    }
    let changed = others.iter().find(|tenant| records.contains_key(&tenant.name));
    issues.extend(changed.map(|tenant| {
        format!("tenant {} was isolated, so its clients are rejected; set isolated to true", tenant.name)
    }));
    let streams = state.parts.streams.streams.definitions();
    let mut unstored = streams
        .iter()
        .filter(|stream| stream.tenant.as_ref().is_some_and(|name| !records.contains_key(name)));
    let unknown = unstored
        .find_map(|stream| config.check_tenant_of("streams", &stream.name, stream.tenant.as_deref()).err());
    issues.extend(unknown.map(|error| error.to_string()));
    tenants.report((!issues.is_empty() && router.has_loaded_retained()).then(|| issues.join("; ")));
}
