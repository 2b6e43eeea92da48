//! Restores the queues and sessions of a partition while another broker still owns it.
//!
//! A queue whose stored entries change is removed and restored again from all its entries. The result therefore depends
//! only on the final entries, and equals that of a load without preparation.

use super::OwnedPartition;
use super::stored::{add_queue, decode_queue};
use crate::attach::QueueId;
use crate::binary::FormatError;
use crate::partition::{Offset, Partition};
use crate::queue::limits::QueueLimits;
use crate::state::key::StateKey;
use crate::state::value::PartitionOwner;
use crate::topic::TopicFilter;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher;

/// The stored entries of one partition, and the queues that were restored from them.
#[derive(Debug)]
pub struct PreparedPartition<S> {
    limits: QueueLimits,
    hasher: S,
    queues: BTreeMap<QueueId, QueueEntries>,
    /// The entries that belong to no queue, including those whose key cannot be decoded.
    others: BTreeMap<Bytes, Bytes>,
    /// Its trim floor is the one that the queues were restored with.
    restored: OwnedPartition<S>,
    /// Invariant: equal to the routes of the queues in `restored`.
    routes: BTreeSet<TopicFilter>,
}

#[derive(Debug, Default)]
struct QueueEntries {
    /// Sorted by key.
    entries: Vec<(Bytes, Bytes)>,
    /// One past the highest offset that the entries name.
    known_end: Offset,
    /// Other entries than its cursor affect its progress.
    has_more_progress: bool,
}

impl<S: BuildHasher + Clone> PreparedPartition<S> {
    /// Starts without entries. The hasher must be seeded, because clients choose the keys.
    #[must_use]
    pub fn new(partition: Partition, limits: QueueLimits, hasher: S) -> Self {
        Self {
            restored: OwnedPartition::new(partition, PartitionOwner::default(), 0, limits, hasher.clone()),
            limits,
            hasher,
            queues: BTreeMap::new(),
            others: BTreeMap::new(),
            routes: BTreeSet::new(),
        }
    }

    /// Applies changes of the state in order. `None` deletes a key.
    ///
    /// # Errors
    ///
    /// [`FormatError`] if a value cannot be decoded. The partition must then be discarded.
    pub fn apply(
        &mut self,
        changes: impl IntoIterator<Item = (Bytes, Option<Bytes>)>,
    ) -> Result<(), FormatError> {
        let mut changed = BTreeSet::new();
        let mut trim_floor = self.restored.stored().trim_floor;
        for (key, value) in changes {
            let decoded = StateKey::decode(key.clone()).ok();
            if let (Some(StateKey::Owner { .. }), Some(value)) = (&decoded, &value) {
                trim_floor = PartitionOwner::decode(value.clone())?.trim_floor;
            }
            match (decoded.and_then(queue_of), value) {
                (Some(id), value) => {
                    self.queues.entry(id.clone()).or_default().set(key, value);
                    changed.insert(id);
                }
                (None, Some(value)) => drop(self.others.insert(key, value)),
                (None, None) => drop(self.others.remove(&key)),
            }
        }
        if trim_floor < self.restored.stored.trim_floor {
            return self.restore_all(trim_floor);
        }
        if trim_floor > self.restored.stored.trim_floor {
            self.restored.stored.trim_floor = trim_floor;
            self.restored.queues.raise_restored_floor(trim_floor);
            let affected = self.queues.iter().filter(|(_, queue)| queue.has_more_progress);
            changed.extend(affected.map(|(id, _)| id.clone()));
        }
        changed.iter().try_for_each(|id| self.restore(id))
    }

    /// Takes the entries that belong to no queue. The caller decodes them as in a load without preparation.
    pub fn take_others(&mut self) -> BTreeMap<Bytes, Bytes> {
        std::mem::take(&mut self.others)
    }

    /// One past the highest offset that a queue names; `None` if no queue is stored.
    #[must_use]
    pub fn known_end(&self) -> Option<Offset> {
        self.queues.values().map(|queue| queue.known_end).max()
    }

    /// Moves the queues and sessions into `owned`, which has none.
    pub(super) fn move_into(&mut self, owned: &mut OwnedPartition<S>) {
        let trim_floor = owned.stored().trim_floor;
        if trim_floor != self.restored.stored().trim_floor {
            self.restore_all(trim_floor).expect("`apply` has decoded every entry");
        }
        self.restored.queues.start_at(owned.queues.head());
        std::mem::swap(&mut owned.queues, &mut self.restored.queues);
        std::mem::swap(&mut owned.sessions, &mut self.restored.sessions);
        std::mem::swap(&mut owned.retained_dues, &mut self.restored.retained_dues);
        owned.prepared_routes = Some(std::mem::take(&mut self.routes).into_iter().collect());
    }

    fn restore_all(&mut self, trim_floor: Offset) -> Result<(), FormatError> {
        let owner = PartitionOwner { trim_floor, ..PartitionOwner::default() };
        self.restored =
            OwnedPartition::new(self.restored.number(), owner, 0, self.limits, self.hasher.clone());
        self.routes.clear();
        let ids: Vec<QueueId> = self.queues.keys().cloned().collect();
        ids.iter().try_for_each(|id| self.restore(id))
    }

    fn restore(&mut self, id: &QueueId) -> Result<(), FormatError> {
        let had_session = self.remove(id);
        let Some(queue) = self.queues.get_mut(id) else { return Ok(()) };
        if queue.entries.is_empty() {
            self.queues.remove(id);
        } else {
            let (stored, known_end) = decode_queue(self.restored.number(), &queue.entries)?;
            (queue.known_end, queue.has_more_progress) = (known_end, !stored.has_only_cursor_progress());
            // Between the records of one commit, a client ID can have its old and its new session.
            let other = self.restored.sessions.remove(&id.name);
            add_queue(&mut self.restored, id.clone(), stored);
            if let Some(other) = other {
                let is_newer = self.restored.sessions.get(&id.name).is_none_or(|own| own.id < other.id);
                if is_newer {
                    self.restored.sessions.remove(&id.name);
                    self.restored.sessions.insert(other);
                }
            }
            let queues = &self.restored.queues;
            self.routes.extend(queues.slot(id).into_iter().flat_map(|slot| queues.routes_of(slot)).cloned());
        }
        if had_session && self.restored.sessions.get(&id.name).is_none() {
            return self.restore_older_session(id);
        }
        Ok(())
    }

    /// Restores the session that the session `id` had displaced, if the state still has it.
    fn restore_older_session(&mut self, id: &QueueId) -> Result<(), FormatError> {
        let older = self.queues.range(..id).rev().map(|(older, _)| older);
        let older = older.take_while(|older| older.kind == id.kind && older.name == id.name);
        let older: Vec<QueueId> = older.cloned().collect();
        older.iter().try_for_each(|older| self.restore(older))
    }

    /// Removes a restored queue. Returns whether it had the session of its client ID.
    fn remove(&mut self, id: &QueueId) -> bool {
        let Some(slot) = self.restored.queues.slot(id) else { return false };
        for orphan in self.restored.queues.remove(slot) {
            self.routes.remove(&orphan);
        }
        self.restored.retained_dues.remove_all(slot);
        let sessions = &mut self.restored.sessions;
        sessions.get(&id.name).is_some_and(|session| session.id == *id) && sessions.remove(&id.name).is_some()
    }
}

impl QueueEntries {
    fn set(&mut self, key: Bytes, value: Option<Bytes>) {
        match (self.entries.binary_search_by(|(stored, _)| stored.cmp(&key)), value) {
            (Ok(place), Some(value)) => self.entries[place].1 = value,
            (Ok(place), None) => drop(self.entries.remove(place)),
            (Err(place), Some(value)) => self.entries.insert(place, (key, value)),
            (Err(_), None) => {}
        }
    }
}

/// The queue that is restored from `key`.
fn queue_of(key: StateKey) -> Option<QueueId> {
    match key {
        StateKey::Subscription { queue, .. }
        | StateKey::Cursor { queue }
        | StateKey::Meta { queue }
        | StateKey::SessionOut { session: queue, .. }
        | StateKey::IncomingPublish { session: queue, .. }
        | StateKey::RetainedDue { session: queue, .. } => Some(queue),
        StateKey::Owner { .. }
        | StateKey::Will { .. }
        | StateKey::WillDue { .. }
        | StateKey::WillAttempt { .. }
        | StateKey::Fence { .. }
        | StateKey::Parked { .. }
        | StateKey::Moved { .. }
        | StateKey::Group { .. } => None,
    }
}

#[cfg(test)]
mod tests;
