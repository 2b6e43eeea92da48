//! The bans that this broker enforces. The router stores them; see `docs/decisions/0047-store-bans-in-retained-log.md`.

mod table;

pub use table::{BanEntry, BanTarget, StoredBan, Subject};

use super::LoginError;
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use table::Table;
use tidemill_runtime::clock::unix_ms;
use tokio::sync::watch;
use tokio::time::timeout;

/// How long a login waits for the bans after the broker has started.
const LOAD_WAIT: Duration = Duration::from_secs(8);

/// The ban list of one broker.
#[derive(Debug, Default)]
pub struct Bans {
    state: RwLock<State>,
    /// Counts the changes of `state`.
    generation: watch::Sender<u64>,
}

#[derive(Debug, Default)]
struct State {
    stored: Table,
    /// The offset after the last ban record that was read.
    stored_version: u64,
    /// `stored` is incomplete.
    is_loading: bool,
    /// Replaces `stored` until the broker has read the store to its end.
    fallback: Option<Fallback>,
}

#[derive(Debug)]
struct Fallback {
    version: Option<u64>,
    table: Table,
}

/// All active bans, for a broker that cannot read the store.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct BanSnapshot {
    /// `None` if no running broker has read these bans from the store.
    pub version: Option<u64>,
    pub bans: Vec<StoredBan>,
}

impl State {
    fn table(&self) -> &Table {
        self.fallback.as_ref().map_or(&self.stored, |fallback| &fallback.table)
    }

    fn version(&self) -> Option<u64> {
        let stored = (!self.is_loading).then_some(self.stored_version);
        self.fallback.as_ref().map_or(stored, |fallback| fallback.version)
    }

    fn is_available(&self) -> bool {
        !self.is_loading || self.fallback.is_some()
    }
}

impl Bans {
    /// An active ban that matches the client.
    #[must_use]
    pub fn find(&self, subject: Subject<'_>) -> Option<Arc<StoredBan>> {
        self.state.read().table().find(subject, unix_ms()).cloned()
    }

    /// Completes when a ban matches the client. Cancel-safe.
    pub async fn until_banned(&self, subject: Subject<'_>) -> Arc<StoredBan> {
        let mut changes = self.subscribe();
        loop {
            if let Some(ban) = self.find(subject) {
                return ban;
            }
            // The sender is part of `self`.
            let _ = changes.changed().await;
        }
    }

    pub(super) async fn check(&self, subject: Subject<'_>) -> Result<(), LoginError> {
        if !self.is_available() {
            let mut changes = self.subscribe();
            let loading = Box::pin(timeout(LOAD_WAIT, changes.wait_for(|_| self.is_available())));
            if loading.await.is_err() {
                return Err(LoginError::Unavailable("the broker is still loading the bans".to_owned()));
            }
        }
        self.find(subject).map_or(Ok(()), |ban| Err(LoginError::Banned(ban)))
    }

    /// Whether the broker has a list to enforce.
    #[must_use]
    pub fn is_available(&self) -> bool {
        self.state.read().is_available()
    }

    /// Whether the enforced list is the one that this broker has read from the store.
    #[must_use]
    pub fn is_from_store(&self) -> bool {
        let state = self.state.read();
        !state.is_loading && state.fallback.is_none()
    }

    /// Increases with each change in the store. See [`BanSnapshot::version`].
    #[must_use]
    pub fn version(&self) -> Option<u64> {
        self.state.read().version()
    }

    /// The value increases whenever the enforced list may have changed.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.generation.subscribe()
    }

    /// The bans that have not expired, sorted by ID.
    #[must_use]
    pub fn active(&self) -> Vec<BanEntry> {
        let now_ms = unix_ms();
        self.state
            .read()
            .table()
            .by_id
            .values()
            .filter(|entry| entry.ban.expiry_ms > now_ms)
            .cloned()
            .collect()
    }

    #[must_use]
    pub fn snapshot(&self) -> BanSnapshot {
        // The version is read first, so the bans are at least that new.
        let version = self.version();
        BanSnapshot { version, bans: self.active().iter().map(|entry| (*entry.ban).clone()).collect() }
    }

    /// Enforces `snapshot` if it is newer than the current list, or if there is no list.
    pub fn fall_back_to(&self, snapshot: BanSnapshot) {
        let (version, mut table) = (snapshot.version, Table::default());
        snapshot.bans.into_iter().for_each(|ban| table.insert(ban));
        self.change(|state| {
            if version > state.version() || !state.is_available() {
                state.fallback = Some(Fallback { version, table });
            }
        });
    }

    /// Logins wait from now on, until a list is available.
    pub fn begin_load(&self) {
        self.change(|state| state.is_loading = true);
    }

    /// Enforces the current list while the store is read again.
    pub fn begin_reload(&self) {
        self.change(|state| {
            let (version, table) = (state.version(), std::mem::take(&mut state.stored));
            if state.is_available() {
                state.fallback.get_or_insert(Fallback { version, table });
            }
            (state.is_loading, state.stored_version) = (true, 0);
        });
    }

    /// The broker has read the store to its end.
    pub fn finish_load(&self) {
        if !self.is_from_store() {
            self.change(|state| (state.is_loading, state.fallback) = (false, None));
        }
    }

    /// Applies a record of the store. An empty payload deletes the ban.
    pub fn apply(&self, id: &str, payload: &[u8], offset: u64) {
        let ban = serde_json::from_slice::<StoredBan>(payload).ok().filter(|ban| ban.target.id() == id);
        if ban.is_none() && !payload.is_empty() {
            return tracing::error!(target: crate::LOG_TARGET, id, "skipping a corrupt ban; create the ban again");
        }
        self.change(|state| {
            state.stored_version = state.stored_version.max(offset + 1);
            match ban {
                Some(ban) => state.stored.insert(ban),
                None => state.stored.remove(id),
            }
        });
    }

    pub fn stored(&self, id: &str) -> Option<Arc<StoredBan>> {
        self.state.read().stored.by_id.get(id).map(|entry| Arc::clone(&entry.ban))
    }

    pub fn expired_ids(&self, count_max: usize) -> Vec<Arc<str>> {
        let (state, now_ms) = (self.state.read(), unix_ms());
        let expired = state.stored.by_id.values().filter(|entry| entry.ban.expiry_ms <= now_ms);
        expired.take(count_max).map(|entry| Arc::clone(&entry.id)).collect()
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state.write());
        self.generation.send_modify(|generation| *generation += 1);
    }
}

#[cfg(test)]
mod tests;
