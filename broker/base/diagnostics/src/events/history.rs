//! The events of one client ID. Each category has its own limit, so dropped messages cannot evict connection events.

use super::Event;
use crate::documents::events::ClientEvent;
use crate::documents::time;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::IpAddr;

const CONNECTION_ENTRIES_MAX: usize = 32;
const OTHER_ENTRIES_MAX: usize = 16;
/// Rejections are merged only within this time, so that their rate can be computed.
const REJECTION_MERGE_MS: u64 = 60_000;
/// A client ID that is used for less than this time is short-lived.
const SHORT_LIVED_MS: u64 = 60_000;
/// The entries of a history in the five trees of its shard, if their nodes are half full.
const INDEX_BYTES: usize = 208;

/// One event with its repeats.
#[derive(Debug, Clone)]
pub struct Entry {
    pub first_ms: u64,
    pub last_ms: u64,
    pub count: u64,
    pub event: Event<Box<str>>,
}

impl Entry {
    #[must_use]
    pub fn document(&self, broker: &str) -> ClientEvent {
        ClientEvent {
            last_time: time(self.last_ms),
            count: self.count,
            ..self.event.document(broker, self.first_ms)
        }
    }

    fn bytes(&self) -> usize {
        // The allocator rounds the list of entries up by at most a quarter.
        let mut bytes = size_of::<Self>() * 5 / 4;
        self.event.map(|text| bytes += allocated(text));
        bytes
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Category {
    Connection,
    Rejection,
    Subscription,
    Denial,
    Drop,
}

fn category<S>(event: &Event<S>) -> Category {
    match event {
        Event::Connected { .. } | Event::Closed { .. } | Event::SessionExpired | Event::SessionDeleted => {
            Category::Connection
        }
        Event::Rejected { .. } => Category::Rejection,
        Event::Subscribed { .. } | Event::Unsubscribed { .. } => Category::Subscription,
        Event::SubscribeFailed { .. } | Event::Denied { .. } => Category::Denial,
        Event::Dropped { .. } => Category::Drop,
    }
}

/// Separates the clients behind one address, such as a load balancer.
#[derive(Hash)]
enum State {
    Connected,
    Rejected,
    Offline { is_persistent: bool, is_short_lived: bool },
}

pub(super) struct History {
    pub(super) client_id: Box<str>,
    pub(super) entries: Vec<Entry>,
    pub(super) complete_since_ms: u64,
    pub(super) connections_complete_since_ms: u64,
    pub(super) last_ms: u64,
    /// The hash of the client's address and [`State`]. It is 0 if the broker knows neither.
    pub(super) source: u64,
    /// The position in the eviction order. The shard assigns it.
    pub(super) sequence: u64,
    pub(super) bytes: usize,
}

impl History {
    pub(super) fn new(client_id: &str, complete_since_ms: u64) -> Self {
        Self {
            client_id: client_id.into(),
            entries: Vec::new(),
            complete_since_ms,
            connections_complete_since_ms: complete_since_ms,
            last_ms: 0,
            source: 0,
            sequence: 0,
            bytes: size_of::<Self>() + INDEX_BYTES + allocated(client_id),
        }
    }

    pub(super) fn record(&mut self, now_ms: u64, count: u64, event: Event<&str>) {
        self.last_ms = self.last_ms.max(now_ms);
        if let Some(entry) = self.find_repeated(now_ms, event) {
            (entry.last_ms, entry.count) = (entry.last_ms.max(now_ms), entry.count.saturating_add(count));
            return;
        }
        self.source = self.source_after(now_ms, event).unwrap_or(self.source);
        self.evict_if_full(category(&event));
        let entry = Entry { first_ms: now_ms, last_ms: now_ms, count, event: event.map(Box::from) };
        self.bytes += entry.bytes();
        self.entries.reserve_exact(1);
        self.entries.push(entry);
    }

    /// Merging preserves the order of connections, and the order of changes to one subscription.
    fn find_repeated(&mut self, now_ms: u64, event: Event<&str>) -> Option<&mut Entry> {
        let wanted = category(&event);
        let is_equal = |entry: &&mut Entry| entry.event.map(|text| text) == event;
        let newest_first = self.entries.iter_mut().rev();
        let mut candidates = newest_first
            .take_while(|entry| category(&entry.event) != Category::Connection)
            .filter(|entry| category(&entry.event) == wanted && entry.event.topic() == event.topic());
        match wanted {
            Category::Connection => None,
            Category::Subscription => candidates.next().filter(is_equal),
            Category::Rejection => candidates
                .find(is_equal)
                .filter(|entry| now_ms.saturating_sub(entry.first_ms) < REJECTION_MERGE_MS),
            Category::Denial | Category::Drop => candidates.find(is_equal),
        }
    }

    fn evict_if_full(&mut self, wanted: Category) {
        let limit = if wanted == Category::Connection { CONNECTION_ENTRIES_MAX } else { OTHER_ENTRIES_MAX };
        let entries = self.entries.iter().enumerate().filter(|(_, entry)| category(&entry.event) == wanted);
        if entries.clone().count() < limit {
            return;
        }
        let Some((index, _)) = entries.min_by_key(|(_, entry)| entry.last_ms) else { return };
        let evicted = self.entries.remove(index);
        self.bytes -= evicted.bytes();
        let since_ms = evicted.last_ms.saturating_add(1);
        self.complete_since_ms = self.complete_since_ms.max(since_ms);
        if wanted == Category::Connection {
            self.connections_complete_since_ms = self.connections_complete_since_ms.max(since_ms);
        }
    }

    fn source_after(&self, now_ms: u64, event: Event<&str>) -> Option<u64> {
        let (address, state) = match event {
            Event::Connected { address, .. } => (address, State::Connected),
            Event::Rejected { address, .. } => (address, State::Rejected),
            Event::Closed { address, is_persistent, .. } => {
                let is_short_lived = self
                    .entries
                    .first()
                    .is_some_and(|first| now_ms.saturating_sub(first.first_ms) < SHORT_LIVED_MS);
                (address, State::Offline { is_persistent, is_short_lived })
            }
            Event::Subscribed { .. }
            | Event::SubscribeFailed { .. }
            | Event::Unsubscribed { .. }
            | Event::Denied { .. }
            | Event::Dropped { .. }
            | Event::SessionExpired
            | Event::SessionDeleted => return None,
        };
        // One IPv6 host can use any address of its /64.
        let network = match address.to_canonical() {
            IpAddr::V4(address) => u128::from(address.to_bits()),
            IpAddr::V6(address) => address.to_bits() & !u128::from(u64::MAX),
        };
        Some(BuildHasherDefault::<DefaultHasher>::new().hash_one((network, state)))
    }
}

fn allocated(text: &str) -> usize {
    (text.len() * 5 / 4).next_multiple_of(16)
}
