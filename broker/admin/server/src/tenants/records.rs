//! Stores the configured tenants, and reports those that cannot work.

use crate::AdminState;
use std::time::Duration;
use tidemill_backup::online::Owners;
use tidemill_contract::config::{TENANTS_MAX, Tenant};
use tokio::time::timeout;

/// Including the removed tenants.
const RECORDS_MAX: usize = 4 * TENANTS_MAX;
/// The entries of one record, including the removed entries.
const ENTRIES_MAX: usize = 256;
const READ_WAIT: Duration = Duration::from_secs(10);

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
        if let Some(entry) = removed.users.iter().chain(&removed.listeners).next() {
            issues.push(format!(
                "tenant {name} no longer lists {entry:?}, so these clients are rejected; restore the entry, or run \
                 `tidemill tenants release {name}`"
            ));
        }
        next.users.extend(removed.users);
        next.listeners.extend(removed.listeners);
        // An entry that a wider entry covers must remain, because an undo can release the wider entry.
        let covered = record.users.iter().filter(|entry| {
            !next.users.contains(entry) && isolated.iter().all(|other| !other.users.contains(entry))
        });
        let room = ENTRIES_MAX.saturating_sub(next.users.len() + next.listeners.len());
        let covered: Vec<_> = covered.take(room).cloned().collect();
        next.users.extend(covered);
        if next != *record && next.users.len() + next.listeners.len() <= ENTRIES_MAX {
            due.push((name.clone(), Some(next)));
        }
    }
    if !due.is_empty() {
        // A record that this broker has not read yet can have removed entries, so it must not be replaced.
        if timeout(READ_WAIT, router.catch_up_retained()).await.is_err() {
            issues.push("cannot store the tenants: the store does not respond".to_owned());
        } else if tenants.records() == records
            && let Err(error) = router.store_tenants(due).await
        {
            issues.push(format!("cannot store the tenants: {error}"));
        }
    } else if let Some(Tenant { name, .. }) =
        isolated.iter().find(|tenant| !records.contains_key(&tenant.name))
    {
        issues.push(format!("the clients of tenant {name} cannot connect yet; purge removed tenants"));
    }
    let changed = others.iter().find(|tenant| records.contains_key(&tenant.name));
    issues.extend(changed.map(|tenant| {
        format!("tenant {} was isolated, so its clients are rejected; set isolated to true", tenant.name)
    }));
    issues.extend(tenants.removed_in_use().map(|name| {
        format!(
            "tenant {name} is not in the config, so its clients are rejected; restore, release or purge it"
        )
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
