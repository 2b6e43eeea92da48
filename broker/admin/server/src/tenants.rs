//! `/v1/tenants`, and the tasks that run while tenants exist.

pub(super) mod purge;
mod records;
pub(super) mod release;
pub(super) mod usage;

use super::AdminState;
use super::route::{Parameter, Route};
use axum::Json;
use axum::extract::State;
use axum::http::Method;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tidemill_auth::quota::{RATE_KEYS, Usage};
use tidemill_diagnostics::documents::tenants::{Tenant, TenantList, TenantPurge, TenantState};
use tidemill_runtime::tick::sleep_aligned;
use usage::ReadUsage;

const ROUND: Duration = Duration::from_secs(1);

pub(super) fn routes() -> Vec<Route> {
    let list = async |State(state): State<Arc<AdminState>>| Json(list(&state).await);
    vec![
        Route::new(Method::GET, "/v1/tenants", list, "listTenants", "List the tenants with their usage")
            .json::<TenantList>(200, "All tenants."),
        Route::new(
            Method::POST,
            "/v1/tenants/{tenant}/release",
            release::release,
            "releaseTenantClients",
            "Release the clients that a tenant no longer lists",
        )
        .parameter(Parameter::path::<String>("tenant", "The name of the tenant."))
        .empty(204, "The clients of removed `users` and `listeners` entries can connect without a tenant.")
        .problem(404, "The tenant does not exist or is not isolated.")
        .problem(503, "The store is unavailable."),
        Route::new(
            Method::DELETE,
            "/v1/tenants/{tenant}",
            purge::purge,
            "purgeTenant",
            "Purge a removed tenant",
        )
        .parameter(Parameter::path::<String>("tenant", "The name of the tenant."))
        .query::<purge::Options>()
        .json::<TenantPurge>(200, "Some or all of the data is deleted.")
        .problem(400, "A parameter is invalid.")
        .problem(404, "The tenant does not exist.")
        .problem(409, "The tenant is still configured, or still has a stream or a user.")
        .problem(503, "The store or a broker is unavailable."),
    ]
}

/// Runs until it is dropped.
pub(super) async fn maintain(state: &AdminState) {
    tokio::join!(
        repeat(state, || usage::exchange(state)),
        repeat(state, || records::update(state)),
        repeat(state, || release::release_undone(state))
    );
}

/// Runs `round` after each change of the tenants or the config, and once per second while there are tenants.
async fn repeat<F: Future<Output = ()>>(state: &AdminState, round: impl Fn() -> F) {
    let tenants = state.gate().tenants();
    // The config is replaced after the tenants have changed.
    let (mut changes, mut config) = (tenants.subscribe(), state.parts.config.clone());
    loop {
        round().await;
        let has_streams =
            || state.parts.streams.streams.definitions().iter().any(|stream| stream.tenant.is_some());
        tokio::select! {
            _ = changes.changed() => {}
            Ok(()) = config.changed() => {}
            () = sleep_aligned(ROUND), if tenants.is_used() || has_streams() => {}
        }
    }
}

pub(super) async fn list(state: &AdminState) -> TenantList {
    let (tenants, all) = (state.gate().tenants(), state.brokers().ask_all(&ReadUsage {}).await);
    let (accounts, records) = (tenants.accounts(), tenants.records());
    let names: BTreeSet<_> =
        accounts.iter().map(|account| account.name()).chain(records.keys().map(String::as_str)).collect();
    let build = |name: &str| {
        let (account, is_stored) = (tenants.account(name), records.contains_key(name));
        let has_prefix = account.as_ref().is_some_and(|account| account.prefix().is_some());
        let parts = || all.answers.iter().filter_map(|(_, report)| report.get(name));
        let sum = |value: fn(&Usage) -> u64| parts().map(value).sum();
        let delaying =
            RATE_KEYS.iter().enumerate().filter(|(index, _)| parts().any(|usage| usage.delayed[*index]));
        let removed =
            records.get(name).map(|record| release::removed_entries(state, name, record)).unwrap_or_default();
        Tenant {
            name: name.to_owned(),
            state: match (has_prefix, is_stored) {
                (true, false) => TenantState::Pending,
                (false, true) => TenantState::Removed,
                _ => TenantState::Active,
            },
            isolated: has_prefix || is_stored,
            quotas: account.map(|account| account.quotas()).unwrap_or_default(),
            connections: sum(|usage| usage.connections),
            sessions: sum(|usage| usage.sessions),
            publishes_per_second: sum(|usage| usage.rates[0]),
            publish_bytes_per_second: sum(|usage| usage.rates[1]),
            retained_bytes: state.parts.router.retained_bytes_of(name) as u64,
            removed_entries: removed.iter().map(ToString::to_string).collect(),
            throttled_by: delaying.map(|(_, key)| (*key).to_owned()).collect(),
        }
    };
    TenantList { tenants: names.into_iter().map(build).collect(), missing: all.missing }
}
