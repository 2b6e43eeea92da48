//! A set-associative table. Each set has its own lock and is allocated at its first use.

use parking_lot::Mutex;
use std::fmt;

/// The slots in one set.
const WAYS: usize = 8;
/// Set in every stored key, so that 0 marks an empty slot.
const USED: u64 = 1;

/// A record. A full set evicts the record with the earliest time.
pub(super) trait Timed: Copy + Default {
    fn time_ms(&self) -> u64;
}

pub(super) struct Table<T> {
    sets: Box<[LockedSet<T>]>,
}

type LockedSet<T> = Mutex<Option<Box<Set<T>>>>;

#[derive(Clone, Default)]
struct Set<T> {
    keys: [u64; WAYS],
    slots: [T; WAYS],
    /// All evicted records are older than this.
    complete_since_ms: u64,
}

impl<T: Timed> Table<T> {
    pub(super) fn new(bytes: usize) -> Self {
        let count = (bytes / (size_of::<Set<T>>() + size_of::<LockedSet<T>>())).max(1);
        Self { sets: (0..count).map(|_| Mutex::new(None)).collect() }
    }

    /// Changes the record of `key`. If the second argument of `change` is true, the slot is new and has arbitrary contents.
    #[inline]
    pub(super) fn upsert(&self, key: u64, change: impl FnOnce(&mut T, bool)) {
        let mut set = self.set_of(key).lock();
        let set = set.get_or_insert_with(Set::allocate);
        let found = set.find(key);
        let way = found.unwrap_or_else(|| set.claim(key));
        change(&mut set.slots[way % WAYS], found.is_none());
    }

    /// Changes the record of `key` if it exists.
    pub(super) fn update(&self, key: u64, change: impl FnOnce(&mut T)) {
        if let Some(set) = &mut *self.set_of(key).lock()
            && let Some(way) = set.find(key)
        {
            change(&mut set.slots[way]);
        }
    }

    /// The record of `key`, and the time since which no record of `key` can have been evicted.
    pub(super) fn get(&self, key: u64) -> (Option<T>, u64) {
        let set = self.set_of(key).lock();
        set.as_ref().map_or((None, 0), |set| (set.find(key).map(|way| set.slots[way]), set.complete_since_ms))
    }

    /// All records. A lock is held only while one set is copied.
    pub(super) fn iter(&self) -> impl Iterator<Item = T> {
        let sets = self.sets.iter().filter_map(|set| set.lock().as_deref().cloned());
        sets.flat_map(|set| set.keys.into_iter().zip(set.slots))
            .filter(|(key, _)| *key != 0)
            .map(|(_, slot)| slot)
    }

    #[inline]
    fn set_of(&self, key: u64) -> &LockedSet<T> {
        &self.sets[((u128::from(key) * self.sets.len() as u128) >> 64) as usize]
    }
}

impl<T: Timed> Set<T> {
    #[cold]
    fn allocate() -> Box<Self> {
        Box::default()
    }

    #[inline]
    fn find(&self, key: u64) -> Option<usize> {
        self.keys.iter().position(|known| *known == key | USED)
    }

    #[inline(never)]
    fn claim(&mut self, key: u64) -> usize {
        let way = (0..WAYS).min_by_key(|way| self.slots[*way].time_ms()).unwrap_or(0);
        if self.keys[way] != 0 {
            self.complete_since_ms = self.complete_since_ms.max(self.slots[way].time_ms().saturating_add(1));
        }
        self.keys[way] = key | USED;
        way
    }
}

impl<T> fmt::Debug for Table<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Table").field("sets", &self.sets.len()).finish()
    }
}
