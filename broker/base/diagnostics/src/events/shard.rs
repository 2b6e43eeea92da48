//! A part of the pool, and its eviction policy.
//!
//! Each history belongs to a source: an address and a connection state. A full shard evicts from its largest source if
//! that source exceeds its share. Otherwise it evicts the least recently updated history.

use super::history::History;
use super::{Event, Recorded};
use std::collections::{BTreeMap, BTreeSet};

/// The share of a source is the capacity divided by this number.
const SHARES: usize = 16;

pub(super) struct Shard {
    capacity: usize,
    histories: BTreeMap<u64, Box<History>>,
    index: Index,
    last_sequence: u64,
    /// No evicted history had an event since this time. Rejections do not count.
    complete_since_ms: u64,
}

#[derive(Default)]
struct Index {
    bytes: usize,
    /// The key of each history, by sequence number.
    by_age: BTreeMap<u64, u64>,
    /// The source and sequence number of each history.
    by_source: BTreeSet<(u64, u64)>,
    source_bytes: BTreeMap<u64, usize>,
    sources_by_size: BTreeSet<(usize, u64)>,
}

impl Shard {
    pub(super) fn new(capacity: usize) -> Self {
        Self {
            capacity,
            histories: BTreeMap::new(),
            index: Index::default(),
            last_sequence: 0,
            complete_since_ms: 0,
        }
    }

    pub(super) fn record(&mut self, key: u64, client_id: &str, now_ms: u64, count: u64, event: Event<&str>) {
        let create = || Box::new(History::new(client_id, self.complete_since_ms));
        let history = self.histories.entry(key).or_insert_with(create);
        let History { source, sequence, bytes, last_ms, .. } = **history;
        history.record(now_ms, count, event);
        // Repeats can occur for each message. They update the index once per second.
        if (source, bytes, last_ms / 1_000) == (history.source, history.bytes, history.last_ms / 1_000) {
            return;
        }
        self.index.remove(source, sequence, bytes);
        self.last_sequence += 1;
        history.sequence = self.last_sequence;
        self.index.insert(key, history);
        while self.index.bytes > self.capacity && self.evict().is_some() {}
    }

    fn evict(&mut self) -> Option<()> {
        let history = self.histories.remove(&self.index.next_to_evict(self.capacity / SHARES)?)?;
        self.index.remove(history.source, history.sequence, history.bytes);
        if !matches!(history.entries.first()?.event, Event::Rejected { .. }) {
            self.complete_since_ms = self.complete_since_ms.max(history.last_ms.saturating_add(1));
        }
        Some(())
    }

    pub(super) fn read(&self, key: u64) -> Recorded {
        let empty = History::new("", self.complete_since_ms);
        let history = self.histories.get(&key).map_or(&empty, Box::as_ref);
        Recorded {
            entries: history.entries.clone(),
            complete_since_ms: history.complete_since_ms,
            connections_complete_since_ms: history.connections_complete_since_ms,
        }
    }

    pub(super) fn histories(&self) -> impl Iterator<Item = &History> {
        self.histories.values().map(Box::as_ref)
    }
}

impl Index {
    fn insert(&mut self, key: u64, history: &History) {
        self.by_age.insert(history.sequence, key);
        self.by_source.insert((history.source, history.sequence));
        self.resize(history.source, |total| total + history.bytes);
    }

    /// Has no effect for a new history.
    fn remove(&mut self, source: u64, sequence: u64, bytes: usize) {
        if self.by_age.remove(&sequence).is_some() {
            self.by_source.remove(&(source, sequence));
            self.resize(source, |total| total - bytes);
        }
    }

    fn resize(&mut self, source: u64, change: impl Fn(usize) -> usize) {
        self.bytes = change(self.bytes);
        let previous = self.source_bytes.remove(&source).unwrap_or(0);
        self.sources_by_size.remove(&(previous, source));
        let bytes = change(previous);
        if bytes > 0 {
            self.source_bytes.insert(source, bytes);
            self.sources_by_size.insert((bytes, source));
        }
    }

    fn next_to_evict(&self, share: usize) -> Option<u64> {
        let &(bytes, source) = self.sources_by_size.last()?;
        if bytes <= share {
            return self.by_age.values().next().copied();
        }
        let (_, sequence) = self.by_source.range((source, 0)..).next()?;
        self.by_age.get(sequence).copied()
    }
}
