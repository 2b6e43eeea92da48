//! The recent events of all clients of a broker, in one pool of a fixed size.

mod event;
mod history;
mod shard;
#[cfg(test)]
mod tests;

pub use event::{Event, Initiator};
pub use history::Entry;

use crate::Diagnostics;
use crate::documents::events::EventKind;
use parking_lot::Mutex;
use shard::Shard;
use std::hash::{BuildHasher, RandomState};
use xxhash_rust::xxh3::xxh3_64_with_seed;

const SHARDS_MAX: usize = 4_096;
/// A scan holds the lock of a shard, so a larger pool has more shards instead of larger ones.
const SHARD_BYTES: usize = 512 << 10;
/// The limit for client IDs, topics and other names in documents.
const NAME_BYTES_MAX: usize = 256;
/// The limit for each stored text. A reason can be longer than a name.
const TEXT_BYTES_MAX: usize = 512;

/// Allocates memory only when events are recorded. No other lock is taken under its locks.
pub struct EventPool {
    seed: u64,
    shards: Box<[Mutex<Shard>]>,
}

/// The events of one client ID on one broker.
#[derive(Debug)]
pub struct Recorded {
    /// In the order of their first occurrence. Rejections are last.
    pub entries: Vec<Entry>,
    /// No event since this time was evicted, except for rejections.
    pub complete_since_ms: u64,
    /// The same for [`Event::Connected`] and [`Event::Closed`].
    pub connections_complete_since_ms: u64,
}

impl EventPool {
    #[must_use]
    pub fn new(bytes: usize) -> Self {
        let count = (bytes / SHARD_BYTES).clamp(1, SHARDS_MAX);
        let shards = (0..count).map(|_| Mutex::new(Shard::new(bytes / count))).collect();
        Self { seed: RandomState::new().hash_one(0), shards }
    }

    pub fn record(&self, client_id: &str, now_ms: u64, count: u64, event: Event<&str>) {
        let key = self.key(client_id, event.kind() == EventKind::Rejected);
        self.shard(key).lock().record(key, cut(client_id), now_ms, count, event.map(cut));
    }

    #[must_use]
    pub fn read(&self, client_id: &str) -> Recorded {
        let read = |key| self.shard(key).lock().read(key);
        let mut recorded = read(self.key(client_id, false));
        recorded.entries.extend(read(self.key(client_id, true)).entries);
        recorded
    }

    /// Visits the client IDs with an event since `since_ms`. Rejections are passed in a separate call.
    /// `visit` runs under a lock of the pool.
    pub fn scan(&self, since_ms: u64, mut visit: impl FnMut(&str, &[Entry])) {
        for shard in &self.shards {
            for history in shard.lock().histories().filter(|history| history.last_ms >= since_ms) {
                visit(&history.client_id, &history.entries);
            }
        }
    }

    /// Rejections have their own history, because any client can cause them for any client ID.
    fn key(&self, client_id: &str, is_rejection: bool) -> u64 {
        xxh3_64_with_seed(client_id.as_bytes(), self.seed) ^ u64::from(is_rejection)
    }

    fn shard(&self, key: u64) -> &Mutex<Shard> {
        &self.shards[(key >> 32) as usize % self.shards.len()]
    }
}

impl std::fmt::Debug for EventPool {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("EventPool").finish_non_exhaustive()
    }
}

impl Diagnostics {
    pub fn record_event(&self, client_id: &str, now_ms: u64, event: Event<&str>) {
        self.record_events(client_id, now_ms, 1, event);
    }

    /// Records `count` occurrences, and passes the event to active traces. Callers trace dropped messages themselves.
    pub fn record_events(&self, client_id: &str, now_ms: u64, count: u64, event: Event<&str>) {
        self.events.record(client_id, now_ms, count, event);
        if self.traces.is_active() && event.kind() != EventKind::Dropped {
            let (kind, topic, detail) = (event.kind().name(), event.topic(), &event.reason());
            self.traces.event(crate::traces::ClientEvent { client: client_id, kind, topic, detail }, now_ms);
        }
    }
}

/// A name as events and findings report it.
#[must_use]
pub fn truncated(name: &str) -> String {
    if name.len() <= NAME_BYTES_MAX {
        return name.to_owned();
    }
    format!("{}…", &name[..name.floor_char_boundary(NAME_BYTES_MAX)])
}

fn cut(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]
}

/// Whether a stored text is too short to be the result of [`cut`].
pub(crate) fn is_whole(text: &str) -> bool {
    text.len() + size_of::<char>() <= TEXT_BYTES_MAX
}
