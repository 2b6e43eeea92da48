//! Remembers which entries have moved connected clients into an isolated tenant.
//!
//! Those clients worked without a tenant before. Removing such an entry soon afterwards therefore undoes a wrong edit.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use tidemill_contract::config::TenantEntry;

const UNDO_PERIOD: Duration = Duration::from_hours(24);

/// Keeps only the entries that select a connected client outside the isolated tenants.
pub(crate) type EntryFilter = Box<dyn Fn(&mut Vec<TenantEntry>) + Send>;

#[derive(Default)]
pub(super) struct Moves {
    pub(super) filter: Option<EntryFilter>,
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
        let Some(filter) = &self.filter else { return };
        let mut added: Vec<_> = self.known.difference(&previous).cloned().collect();
        filter(&mut added);
        self.times.extend(added.into_iter().map(|entry| (entry, Instant::now())));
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
