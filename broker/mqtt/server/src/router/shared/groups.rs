//! Indexes shared subscriptions by name and by ID, and tracks their offline members.

use super::group::ShareGroup;
use crate::mailbox::MailboxLimits;
use bytestring::ByteString;
use parking_lot::Mutex;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tidemill_contract::config::{Config, SharedSubscriptions};
use tidemill_core::shared::ShareId;
use tidemill_core::topic::SharedFilter;

/// The groups. Locks are taken in the order index, group, mailbox.
#[derive(Debug, Default)]
pub(in crate::router) struct Groups {
    pub(super) index: Mutex<Index>,
    /// Number of groups with a backlog. Each group counts itself.
    pub(super) backlogs: Arc<AtomicUsize>,
}

impl Groups {
    pub(super) fn has_backlog(&self) -> bool {
        self.backlogs.load(Ordering::Relaxed) > 0
    }
}

/// The groups, and the persistent sessions that are members without a connection.
#[derive(Debug, Default)]
pub(in crate::router) struct Index {
    groups: HashMap<SharedFilter, Arc<ShareGroup>>,
    by_id: HashMap<ShareId, Arc<ShareGroup>>,
    away: HashMap<ByteString, OfflineMember>,
    next_id: u32,
    /// The groups that have a queue, with or without members.
    pub(super) with_queue: BTreeSet<SharedFilter>,
    pub(super) settings: Settings,
}

/// The part of the config that applies to groups.
#[derive(Debug)]
pub(super) struct Settings {
    pub(super) strategies: SharedSubscriptions,
    /// Of the backlog of each group.
    pub(super) limits: MailboxLimits,
}

impl Settings {
    pub(super) fn of(config: &Config) -> Self {
        Self {
            strategies: config.shared_subscriptions.clone(),
            limits: MailboxLimits::of(config).with_message_limit(),
        }
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self::of(&Config::default())
    }
}

/// A disconnected persistent session.
#[derive(Debug)]
struct OfflineMember {
    /// When the session expires, in milliseconds of the process's clock.
    expires_at_ms: u64,
    /// Its groups. Bounded by the number of subscriptions that a session may have.
    targets: BTreeSet<SharedFilter>,
}

impl Index {
    pub(super) fn find(&self, target: &SharedFilter) -> Option<&Arc<ShareGroup>> {
        self.groups.get(target)
    }

    pub(super) fn by_id(&self, id: ShareId) -> Option<Arc<ShareGroup>> {
        self.by_id.get(&id).cloned()
    }

    pub(super) fn all(&self) -> Vec<Arc<ShareGroup>> {
        self.groups.values().cloned().collect()
    }

    /// Adds a group; `make` gets its id.
    pub(super) fn add(&mut self, make: impl FnOnce(ShareId) -> ShareGroup) -> Arc<ShareGroup> {
        // Terminates, because there are fewer groups than ids.
        while self.by_id.contains_key(&ShareId(self.next_id)) {
            self.next_id = self.next_id.wrapping_add(1);
        }
        let id = ShareId(self.next_id);
        self.next_id = self.next_id.wrapping_add(1);
        let group = Arc::new(make(id));
        self.groups.insert(group.target().clone(), Arc::clone(&group));
        self.by_id.insert(id, Arc::clone(&group));
        group
    }

    pub(super) fn remove(&mut self, group: &Arc<ShareGroup>) {
        self.groups.remove(group.target());
        self.by_id.remove(&group.id());
    }

    /// A member has disconnected, and its session may come back.
    pub(super) fn note_away(&mut self, client_id: &ByteString, target: &SharedFilter, expires_at_ms: u64) {
        let new = || OfflineMember { expires_at_ms, targets: BTreeSet::new() };
        let away = self.away.entry(client_id.clone()).or_insert_with(new);
        away.expires_at_ms = expires_at_ms;
        away.targets.insert(target.clone());
    }

    /// A member has joined again after a reconnect.
    pub(super) fn note_return(&mut self, client_id: &ByteString, target: &SharedFilter) {
        if let Some(away) = self.away.get_mut(client_id) {
            away.targets.remove(target);
            if away.targets.is_empty() {
                self.away.remove(client_id);
            }
        }
    }

    /// The groups that a reconnected client was a member of and has not joined again.
    pub(super) fn take_away(&mut self, client_id: &ByteString) -> Option<BTreeSet<SharedFilter>> {
        self.away.remove(client_id).map(|away| away.targets)
    }

    /// Removes and returns the sessions that have expired.
    pub(super) fn take_expired(&mut self, now_ms: u64) -> Vec<(ByteString, BTreeSet<SharedFilter>)> {
        let expired = self.away.extract_if(|_, away| away.expires_at_ms <= now_ms);
        expired.map(|(client_id, away)| (client_id, away.targets)).collect()
    }
}
