//! Remembers which entries have moved connected clients into an isolated tenant.
//!
//! Those clients worked without a tenant before. Removing such an entry soon afterwards therefore undoes a wrong edit.

use crate::registry::Registry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Weak;
use std::time::{Duration, Instant};
use tidemill_contract::config::TenantEntry;
use tidemill_core::tenant;

const UNDO_PERIOD: Duration = Duration::from_hours(24);

#[derive(Default)]
pub(super) struct Moves {
    pub(super) connections: Weak<Registry>,
    /// The entries that are configured or stored.
    known: BTreeSet<TenantEntry>,
    /// A release does not delete a time, because a broker with an older config can store the entry again.
    times: BTreeMap<TenantEntry, Instant>,
}

impl Moves {
    /// Must be called before the clients of a new entry are disconnected. While the broker `is_loading` the store, an
    /// unknown entry can be old.
    pub(super) fn update(&mut self, current: BTreeSet<TenantEntry>, is_loading: bool) {
        let previous = std::mem::replace(&mut self.known, current);
        if is_loading || self.known.is_subset(&previous) {
            return;
        }
        self.times.retain(|_, time| time.elapsed() < UNDO_PERIOD);
        let mut clients = self.connections.upgrade().map(|registry| registry.all()).unwrap_or_default();
        clients.retain(|client| tenant::split(&client.request.client_id).is_none());
        for entry in self.known.difference(&previous) {
            if clients
                .iter()
                .any(|client| entry.selects(client.request.user.as_deref(), &client.origin.entrance.name))
            {
                self.times.insert(entry.clone(), Instant::now());
            }
        }
    }

    pub(super) fn recent(&self, now: Instant) -> BTreeSet<TenantEntry> {
        let recent = self.times.iter().filter(|(_, time)| now < **time + UNDO_PERIOD);
        recent.map(|(entry, _)| entry.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_move_is_remembered_after_a_release_until_the_period_ends() {
        let (entry, now, mut moves) = (TenantEntry::User("a".into()), Instant::now(), Moves::default());
        moves.times.insert(entry.clone(), now);
        moves.update([].into(), false);
        moves.update([entry].into(), false);

        assert_eq!([now, now + UNDO_PERIOD].map(|time| moves.recent(time).len()), [1, 0]);
    }
}
