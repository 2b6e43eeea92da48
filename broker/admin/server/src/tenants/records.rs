//! Stores the configured tenants, and reports those that cannot work.

use crate::AdminState;
use tidemill_backup::online::Owners;
use tidemill_cluster::peer::protocol::TENANTS;
use tidemill_contract::config::{TENANTS_MAX, Tenant};

/// Including the removed tenants.
const RECORDS_MAX: usize = 4 * TENANTS_MAX;

pub(super) async fn update(state: &AdminState) {
    let (tenants, router) = (state.gate().tenants(), &state.parts.router);
    let (config, records) = (state.parts.config.borrow().clone(), tenants.records());
    let (isolated, others): (Vec<_>, Vec<_>) = config.tenants.iter().partition(|tenant| tenant.is_isolated());
    // Brokers apply a config at different times, so only one of them replaces a record.
    let is_due = |tenant: &&&Tenant| match records.get(&tenant.name) {
        None => records.len() < RECORDS_MAX,
        Some(record) => *record != tenant.selectors() && state.is_coordinator(),
    };
    let due: Vec<_> = isolated
        .iter()
        .filter(is_due)
        .map(|tenant| (tenant.name.clone(), Some(tenant.selectors())))
        .collect();
    let mut issues = Vec::new();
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
