//! Closes banned connections, and copies the bans from other brokers while this broker cannot read the store.

use super::cache;
use crate::AdminState;
use crate::query::{Local, Query};
use crate::readiness::is_storage_silent;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tidemill_auth::access::bans::BanSnapshot;
use tidemill_auth::access::tenants::Records;
use tidemill_diagnostics::documents::MissingBroker;
use tidemill_runtime::tick::sleep_aligned;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

const LOG_TARGET: &str = "tidemill_broker::admin::bans::sync";

/// After this time without a response from the store, a broker queries its peers.
const STORE_WAIT: Duration = Duration::from_millis(500);
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Requests the bans of a broker if they are newer than `version`.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct CopyBans {
    version: Option<u64>,
}

/// Logins start with the bans of a peer, so they also need its tenants.
#[derive(Serialize, Deserialize)]
pub(crate) struct PeerCopy {
    #[serde(flatten)]
    snapshot: BanSnapshot,
    #[serde(default)]
    tenants: Records,
}

impl Query for CopyBans {
    const NAME: &'static str = "bans.copy";
    const TIMEOUT: Duration = Duration::from_secs(3);
    type Answer = Option<PeerCopy>;

    async fn answer(self, local: &Local) -> Self::Answer {
        let bans = local.parts.gate.bans();
        (bans.version() > self.version)
            .then(|| PeerCopy { snapshot: bans.snapshot(), tenants: local.parts.gate.tenants().records() })
    }
}

/// Requests that a broker enforces at least `version`. The answer is whether it does.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ApplyBans {
    version: Option<u64>,
}

impl Query for ApplyBans {
    const NAME: &'static str = "bans.apply";
    type Answer = bool;

    async fn answer(self, local: &Local) -> bool {
        let Some(state) = local.admin() else { return false };
        if state.bans().version() < self.version {
            refresh(&state).await;
        }
        let is_current = state.bans().version() >= self.version;
        close_banned(&state).await;
        is_current
    }
}

/// Returns the brokers that have not confirmed the current version.
pub(super) async fn notify_all(state: &AdminState) -> Vec<MissingBroker> {
    let all = state.brokers().ask_all(&ApplyBans { version: state.bans().version() }).await;
    let outdated = all.answers.into_iter().filter(|(_, is_current)| !is_current).map(|(member, _)| {
        MissingBroker { broker: member.to_string(), reason: "has not read the change yet".to_owned() }
    });
    all.missing.into_iter().chain(outdated).collect()
}

/// Updates the bans from the store, or else from the peers. Returns whether the store or all peers have responded.
pub(super) async fn refresh(state: &AdminState) -> bool {
    if timeout(STORE_WAIT, state.parts.router.catch_up_retained()).await.is_ok() {
        return true;
    }
    let all = state.brokers().ask_all(&CopyBans { version: state.bans().version() }).await;
    let snapshots = all.answers.into_iter().filter_map(|(_, snapshot)| snapshot);
    if let Some(newest) = snapshots.max_by_key(|copy| copy.snapshot.version) {
        state.gate().tenants().fall_back_to(newest.tenants);
        state.bans().fall_back_to(newest.snapshot);
    }
    all.missing.is_empty()
}

/// Runs until it is dropped.
pub(crate) async fn maintain(state: &AdminState) {
    let enforcing = async {
        let mut changes = state.bans().subscribe();
        while changes.changed().await.is_ok() {
            state.brokers().local().parts.gate.report_ban_health();
            close_banned(state).await;
        }
    };
    if !state.parts.router.has_retained_copy() {
        return enforcing.await;
    }
    let path = state.parts.config.borrow().data.directory.join(cache::FILE_NAME);
    tokio::join!(enforcing, follow_outages(state, &path), cache::maintain(state.bans(), &path));
}

async fn follow_outages(state: &AdminState, cache_path: &std::path::Path) {
    let (bans, cluster) = (state.bans(), &state.parts.cluster);
    let is_store_unavailable = || is_storage_silent(&(cluster.troubles)());
    loop {
        if !bans.is_from_store() || is_store_unavailable() {
            // A broker that has joined has links to all peers that it can reach.
            let has_joined = (cluster.waiting_for)().is_empty();
            let has_asked_all = refresh(state).await || has_joined;
            if has_asked_all && !bans.is_available() && is_store_unavailable() {
                let cached = cache::read(cache_path).await;
                tracing::warn!(
                    target: LOG_TARGET,
                    cached = cached.len(),
                    "cannot load the bans from the store or from a peer; enforcing only the cached bans"
                );
                bans.fall_back_to(BanSnapshot { version: None, bans: cached });
            }
        }
        // Without a list, `refresh` has waited for the store.
        if bans.is_available() {
            sleep_aligned(CHECK_EVERY).await;
        }
    }
}

async fn close_banned(state: &AdminState) {
    let mut enforced = state.ban_locks.enforced.lock().await;
    let generation = *state.bans().subscribe().borrow();
    if *enforced == generation {
        return;
    }
    let (bans, registry) = (Arc::clone(state.bans()), Arc::clone(&state.brokers().local().parts.registry));
    let closing =
        spawn_blocking(move || registry.all().iter().for_each(|client| client.close_if_banned(&bans)));
    if closing.await.is_ok() {
        *enforced = generation;
    }
}
