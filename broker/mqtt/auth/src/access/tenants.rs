//! Assigns clients to tenants. See `docs/decisions/0057-isolate-tenants-with-name-prefix.md`.
//!
//! The store has a record for each isolated tenant until it is purged. Without that record, the clients of a removed
//! tenant would reconnect without a prefix, and so would those on a broker that has an older config.

mod moves;

use crate::access::LoginError;
use crate::quota::{Account, QuotaMetrics};
use moves::{EntryFilter, Moves};
use parking_lot::{Mutex, RwLock};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tidemill_access::client::{Client, Isolation};
use tidemill_contract::config::{self, Selectors, TenantEntry};
use tidemill_core::tenant::{self, Tenant};
use tidemill_metrics::{Metrics, shortened};
use tidemill_reload::Reloads;
use tokio::sync::watch;
use tokio::time::timeout;

/// How long a login waits for the record of a new tenant.
const RECORD_WAIT: Duration = Duration::from_secs(5);
/// How long a rejected client of a removed tenant is reported.
const REJECTION_PERIOD: Duration = Duration::from_secs(300);

/// The stored tenants by name.
pub type Records = BTreeMap<String, Selectors>;

pub struct Tenants {
    state: RwLock<State>,
    /// Locked before `state`.
    moves: Mutex<Moves>,
    last_rejection: Mutex<Option<Rejection>>,
    /// A tenant is configured or stored.
    is_used: AtomicBool,
    /// The same for an isolated tenant.
    has_prefixes: AtomicBool,
    changes: watch::Sender<()>,
    on_first_use: OnceLock<Box<dyn Fn() + Send + Sync>>,
    reloads: Arc<Reloads>,
    metrics: QuotaMetrics,
}

/// A login that failed with [`TenantError::Removed`].
#[derive(Clone)]
struct Rejection {
    time: Instant,
    user: Option<String>,
    listener: String,
    named: Option<String>,
}

#[derive(Default)]
struct State {
    configured: BTreeMap<String, (Selectors, Arc<Account>)>,
    records: Records,
    /// While the store is being read: the records that were not found in it yet.
    unconfirmed: Option<BTreeSet<String>>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum TenantError {
    #[error("the login names the unknown tenant {0:?}")]
    Unknown(String),
    #[error("the client belongs to both tenant {0} and tenant {1}")]
    Ambiguous(String, String),
    #[error(
        "the isolated tenant {0} was removed or no longer lists the client, or this broker does not have its new settings yet"
    )]
    Removed(String),
    #[error("tenant {0} is not stored yet; check the health issues")]
    Unstored(String),
}

impl Tenants {
    pub(crate) fn new(reloads: &Arc<Reloads>, metrics: &Metrics) -> prometheus::Result<Arc<Self>> {
        let (state, moves, last_rejection, is_used, has_prefixes, changes, on_first_use) = Default::default();
        let (reloads, metrics) = (Arc::clone(reloads), QuotaMetrics::register(metrics.registry())?);
        Ok(Arc::new(Self {
            state,
            moves,
            last_rejection,
            is_used,
            has_prefixes,
            changes,
            on_first_use,
            reloads,
            metrics,
        }))
    }

    pub fn configure(&self, tenants: &[config::Tenant]) {
        if tenants.is_empty() && !self.is_used() {
            return;
        }
        self.change(|state| {
            let mut previous = std::mem::take(&mut state.configured);
            for tenant in tenants {
                let account = previous
                    .remove(&tenant.name)
                    .map_or_else(|| Account::new(tenant, &self.metrics), |(_, account)| account);
                account.configure(tenant);
                state.configured.insert(tenant.name.clone(), (tenant.selectors(), account));
            }
            previous.keys().for_each(|name| self.metrics.remove(name));
        });
    }

    /// `action` runs when the first tenant appears.
    pub fn on_first_use(&self, action: impl Fn() + Send + Sync + 'static) {
        self.on_first_use.get_or_init(|| Box::new(action));
    }

    pub fn detect_moves_with(&self, filter: EntryFilter) {
        self.moves.lock().filter = Some(filter);
    }

    /// The entries that have recently moved a client of this broker into an isolated tenant.
    #[must_use]
    pub fn recent_moves(&self) -> BTreeSet<TenantEntry> {
        self.moves.lock().recent(Instant::now())
    }

    /// The entries of the isolated tenants in the config.
    #[must_use]
    pub fn configured_entries(&self) -> BTreeSet<TenantEntry> {
        let state = self.state.read();
        let isolated = state.configured.iter().filter(|(_, (_, account))| account.prefix().is_some());
        isolated.flat_map(|(name, (selectors, _))| selectors.entries(name)).collect()
    }

    /// A removed tenant whose client was rejected recently, and would be rejected again.
    #[must_use]
    pub fn removed_in_use(&self) -> Option<String> {
        let last =
            self.last_rejection.lock().clone().filter(|last| last.time.elapsed() < REJECTION_PERIOD)?;
        match self.select(last.user.as_deref(), &last.listener, last.named.as_deref()) {
            Err(TenantError::Removed(name)) if self.account(&name).is_none() => Some(name),
            _ => None,
        }
    }

    /// While this is true, every client needs a guard.
    #[must_use]
    #[inline]
    pub fn is_used(&self) -> bool {
        self.is_used.load(Ordering::SeqCst)
    }

    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// The configured tenants, sorted by name.
    #[must_use]
    pub fn accounts(&self) -> Vec<Arc<Account>> {
        self.state.read().configured.values().map(|(_, account)| Arc::clone(account)).collect()
    }

    #[must_use]
    pub fn account(&self, name: &str) -> Option<Arc<Account>> {
        self.state.read().configured.get(name).map(|(_, account)| Arc::clone(account))
    }

    /// Whether a tenant is isolated now, or in `config`, which may not be applied yet.
    pub(super) fn isolation_check(
        self: &Arc<Self>,
        config: &tidemill_contract::config::Config,
    ) -> impl Fn(&str) -> bool + Clone + use<> {
        let (tenants, initial) = (Arc::downgrade(self), config.tenants.clone());
        move |name| {
            let account = tenants.upgrade().and_then(|tenants| tenants.account(name));
            account.is_some_and(|account| account.prefix().is_some())
                || initial.iter().any(|tenant| tenant.name == name && tenant.is_isolated())
        }
    }

    #[must_use]
    pub fn records(&self) -> Records {
        self.state.read().records.clone()
    }

    pub fn record(&self, name: &str) -> Option<Selectors> {
        self.state.read().records.get(name).cloned()
    }

    /// Sets or clears the health issue of the tenants.
    pub fn report(&self, issue: Option<String>) {
        self.reloads.complain("tenants", issue);
    }

    /// The isolation of a client that belongs to no isolated tenant.
    pub(crate) fn outside(&self) -> Isolation {
        if self.has_prefixes.load(Ordering::SeqCst) { Isolation::Outside } else { Isolation::Off }
    }

    /// The client of a session, without its user.
    pub(crate) fn client_of(&self, session_id: &str) -> Client {
        let (isolation, client_id) = match (self.outside(), tenant::split(session_id)) {
            (Isolation::Outside, Some((name, client_id))) => {
                (Isolation::Inside(Tenant::new(name)), client_id)
            }
            (isolation, _) => (isolation, session_id),
        };
        Client { isolation, client_id: client_id.into(), ..Client::default() }
    }

    /// Whether the username has the form `TENANT/USER`, but belongs to no tenant although isolated tenants exist.
    #[must_use]
    pub fn has_unknown_prefix(&self, user: &str) -> bool {
        self.outside() == Isolation::Outside
            && user.contains('/')
            && self.state.read().find(Some(user), "").is_none()
    }

    /// Whether only a removed tenant selects this user.
    #[must_use]
    pub fn is_of_removed(&self, tenant: &str, user: &str) -> bool {
        matches!(self.select(Some(user), "", None), Err(TenantError::Removed(name)) if name == tenant)
    }

    /// `user` and `named` must be authenticated.
    pub(crate) fn select(
        &self,
        user: Option<&str>,
        listener: &str,
        named: Option<&str>,
    ) -> Result<Option<Arc<Account>>, TenantError> {
        let state = self.state.read();
        let is_isolated =
            |name: &str| state.configured.get(name).is_some_and(|(_, account)| account.prefix().is_some());
        let (mut selected, mut previous) = (named, Vec::new());
        for (user, listener) in [(user, ""), (None, listener)] {
            let found = state.find(user, listener);
            // A removed listener entry does not affect a user of another isolated tenant.
            if !found.or(selected.filter(|_| user.is_none())).is_some_and(is_isolated) {
                previous
                    .extend(state.records.iter().find(|(name, record)| record.selects(name, user, listener)));
            }
            match (selected, found) {
                (Some(first), Some(second)) if first != second => {
                    return Err(TenantError::Ambiguous(shortened(first).to_owned(), second.to_owned()));
                }
                (first, second) => selected = first.or(second),
            }
        }
        if let Some((name, _)) = previous.into_iter().find(|(name, _)| Some(name.as_str()) != selected) {
            return Err(TenantError::Removed(name.clone()));
        }
        let Some(name) = selected else { return Ok(None) };
        match (state.configured.get(name).map(|(_, account)| account), state.records.contains_key(name)) {
            (None, false) => Err(TenantError::Unknown(shortened(name).to_owned())),
            (Some(account), false) if account.prefix().is_some() && state.unconfirmed.is_none() => {
                Err(TenantError::Unstored(name.to_owned()))
            }
            (Some(account), is_stored) if account.prefix().is_some() || !is_stored => {
                Ok(Some(Arc::clone(account)))
            }
            _ => Err(TenantError::Removed(name.to_owned())),
        }
    }

    pub(crate) async fn log_in(
        &self,
        user: Option<&str>,
        listener: &str,
        named: Option<&str>,
    ) -> Result<Option<Arc<Account>>, LoginError> {
        let (mut changes, select) = (self.subscribe(), || self.select(user, listener, named));
        drop(
            timeout(RECORD_WAIT, changes.wait_for(|()| !matches!(select(), Err(TenantError::Unstored(_)))))
                .await,
        );
        let selected = select();
        if matches!(selected, Err(TenantError::Removed(_))) {
            let [user, named] = [user, named].map(|name| name.map(str::to_owned));
            *self.last_rejection.lock() =
                Some(Rejection { time: Instant::now(), user, listener: listener.to_owned(), named });
        }
        selected.map_err(|error| match error {
            TenantError::Unknown(_) | TenantError::Ambiguous(..) => LoginError::Denied(error.to_string()),
            TenantError::Removed(_) | TenantError::Unstored(_) => LoginError::Unavailable(error.to_string()),
        })
    }

    /// Applies a record of the store. An empty payload deletes it.
    pub fn apply(&self, name: &str, payload: &[u8]) {
        self.change(|state| {
            state.unconfirmed.as_mut().map(|names| names.remove(name));
            if payload.is_empty() {
                state.records.remove(name);
            } else {
                state.records.insert(name.to_owned(), serde_json::from_slice(payload).unwrap_or_default());
            }
        });
    }

    /// Uses the records of a peer until this broker has read the store.
    pub fn fall_back_to(&self, mut records: Records) {
        records.retain(|name, _| self.record(name).is_none());
        if !records.is_empty() {
            self.change(|state| {
                if let Some(unconfirmed) = &mut state.unconfirmed {
                    records.retain(|name, _| !state.records.contains_key(name));
                    unconfirmed.extend(records.keys().cloned());
                    state.records.extend(records);
                }
            });
        }
    }

    pub fn begin_load(&self) {
        let mut state = self.state.write();
        state.unconfirmed = Some(state.records.keys().cloned().collect());
    }

    pub fn finish_load(&self) {
        if self.state.read().unconfirmed.is_some() {
            self.change(|state| {
                state.unconfirmed.take().iter().flatten().for_each(|name| drop(state.records.remove(name)))
            });
        }
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut moves = self.moves.lock();
        let mut state = self.state.write();
        change(&mut state);
        let has_prefixes = !state.records.is_empty()
            || state.configured.values().any(|(_, account)| account.prefix().is_some());
        let is_used = has_prefixes || !state.configured.is_empty();
        self.has_prefixes.store(has_prefixes, Ordering::SeqCst);
        let was_used = self.is_used.swap(is_used, Ordering::SeqCst);
        let stored: Vec<_> = state.records.iter().flat_map(|(name, record)| record.entries(name)).collect();
        let is_loading = state.unconfirmed.is_some();
        drop(state);
        moves.update(self.configured_entries().into_iter().chain(stored).collect(), is_loading);
        drop(moves);
        self.reloads.advance();
        if let Some(action) = self.on_first_use.get().filter(|_| is_used && !was_used) {
            action();
        }
        self.changes.send_replace(());
    }
}

impl State {
    fn find(&self, user: Option<&str>, listener: &str) -> Option<&str> {
        let found =
            self.configured.iter().find(|(name, (selectors, _))| selectors.selects(name, user, listener));
        found.map(|(name, _)| name.as_str())
    }
}

impl fmt::Debug for Tenants {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Tenants")
    }
}
