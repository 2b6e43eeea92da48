//! The connection of each client ID, and its attaches that are in progress.

use super::Registered;
use bytestring::ByteString;
use std::borrow::Borrow;
use std::collections::{HashMap, HashSet};
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use tidemill_core::attach::{ConnectionEpoch, Deliver};

/// Batches of deliveries kept for a client whose grant is still on its way; the owner's window bounds what is in them.
const EARLY_BATCHES_MAX: usize = 1_024;

/// The client IDs of one shard.
#[derive(Debug, Default)]
pub(super) struct Slots {
    connected: HashSet<ByClientId>,
    /// Only client IDs with an attach in progress.
    pub(super) attaching: HashMap<ByteString, Attaches>,
}

/// A connection that is its own key, so that a table entry is one pointer.
#[derive(Debug)]
struct ByClientId(Arc<Registered>);

impl Borrow<str> for ByClientId {
    fn borrow(&self) -> &str {
        &self.0.request.client_id
    }
}

impl Hash for ByClientId {
    fn hash<H: Hasher>(&self, state: &mut H) {
        str::hash(&self.0.request.client_id, state);
    }
}

impl PartialEq for ByClientId {
    fn eq(&self, other: &Self) -> bool {
        self.0.request.client_id == other.0.request.client_id
    }
}

impl Eq for ByClientId {}

impl Slots {
    pub(super) fn current(&self, client_id: &str) -> Option<Arc<Registered>> {
        self.connected.get(client_id).map(|entry| Arc::clone(&entry.0))
    }

    pub(super) fn connections(&self) -> impl Iterator<Item = &Arc<Registered>> {
        self.connected.iter().map(|entry| &entry.0)
    }

    /// Returns the previous connection of the client ID.
    pub(super) fn replace(&mut self, registered: Arc<Registered>) -> Option<Arc<Registered>> {
        self.connected.replace(ByClientId(registered)).map(|entry| entry.0)
    }

    /// Does nothing if a newer connection has replaced `registered`.
    pub(super) fn remove(&mut self, registered: &Arc<Registered>) {
        let client_id: &str = &registered.request.client_id;
        if self.connected.get(client_id).is_some_and(|entry| Arc::ptr_eq(&entry.0, registered)) {
            self.connected.remove(client_id);
            if self.connected.len() < self.connected.capacity() / 4 {
                self.connected.shrink_to(self.connected.len() * 2);
            }
        }
    }

    /// Ends an attach that completed or was canceled.
    pub(super) fn end_attach(&mut self, client_id: &str) {
        let Some(attaches) = self.attaching.get_mut(client_id) else { return };
        attaches.count -= 1;
        if attaches.count == 0 {
            self.attaching.remove(client_id);
            if self.attaching.is_empty() {
                self.attaching.shrink_to_fit();
            }
        }
    }
}

/// The attaches of one client ID that are in progress, and the requests that arrived before their grants.
#[derive(Debug, Default)]
pub(super) struct Attaches {
    pub(super) count: u32,
    /// Connections up to this one were taken over while they attached.
    revoked: Option<ConnectionEpoch>,
    /// Deliveries to connections that have no grant yet.
    early: Vec<Deliver>,
}

impl Attaches {
    /// Keeps a delivery until the grant of its connection has arrived. At the bound it is dropped: the owner delivers
    /// again after the next attach.
    pub(super) fn push_early(&mut self, deliver: Deliver) {
        if self.early.len() < EARLY_BATCHES_MAX {
            self.early.push(deliver);
        }
    }

    /// Records a takeover of all connections up to `connection`, for those whose attach is under way.
    pub(super) fn revoke(&mut self, connection: ConnectionEpoch) {
        self.revoked = self.revoked.max(Some(connection));
    }

    /// Whether `connection` was taken over before its grant arrived.
    pub(super) fn is_revoked(&self, connection: ConnectionEpoch) -> bool {
        self.revoked >= Some(connection)
    }

    /// Takes the early deliveries for `connection`, in order; those for older ones are dropped.
    pub(super) fn take_early(&mut self, connection: ConnectionEpoch) -> Vec<Deliver> {
        let mut early = std::mem::take(&mut self.early);
        early.retain(|deliver| deliver.receiver.connection >= connection);
        let (now, later) = early.into_iter().partition(|deliver| deliver.receiver.connection == connection);
        self.early = later;
        now
    }
}
