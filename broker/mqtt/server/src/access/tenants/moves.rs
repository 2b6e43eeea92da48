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
    /// Each entry that is configured or stored, with the time at which it moved a client.
    entries: BTreeMap<TenantEntry, Option<Instant>>,
}

impl Moves {
    /// Must be called before the clients of a new entry are disconnected.
    pub(super) fn update(&mut self, current: BTreeSet<TenantEntry>) {
        self.entries.retain(|entry, _| current.contains(entry));
        if self.entries.len() == current.len() {
            return;
        }
        let mut clients = self.connections.upgrade().map(|registry| registry.all()).unwrap_or_default();
        clients.retain(|client| tenant::split(&client.request.client_id).is_none());
        for entry in current {
            self.entries.entry(entry).or_insert_with_key(|entry| {
                clients
                    .iter()
                    .any(|client| entry.selects(client.request.user.as_deref(), &client.origin.entrance.name))
                    .then(Instant::now)
            });
        }
    }

    pub(super) fn recent(&self, now: Instant) -> BTreeSet<TenantEntry> {
        let recent =
            self.entries.iter().filter(|(_, time)| time.is_some_and(|time| now < time + UNDO_PERIOD));
        recent.map(|(entry, _)| entry.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_move_is_forgotten_after_the_period_and_after_a_release() {
        let (entry, now, mut moves) = (TenantEntry::User("a".into()), Instant::now(), Moves::default());
        moves.entries.insert(entry.clone(), Some(now));
        assert_eq!([now, now + UNDO_PERIOD].map(|time| moves.recent(time).len()), [1, 0]);

        moves.update([].into());
        moves.update([entry].into());
        assert!(moves.recent(now).is_empty());
    }
}
