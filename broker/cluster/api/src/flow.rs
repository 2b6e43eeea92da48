//! The topic filters on which QoS 1 and QoS 2 publishes are paused, for the subscribers of all brokers.
//!
//! Only the original publisher waits, never a link. Each pause has a deadline, so a lost frame or broker cannot prolong it.

mod pacer;

pub use pacer::Pacer;

use bytestring::ByteString;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::hash::RandomState;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;
use tidemill_core::member::MemberId;
use tidemill_core::topic::{TopicFilter, TopicName};
use tidemill_core::trie::FilterTrie;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// A request to pause publishers. It replaces the request with the same ID.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pause {
    /// Unique within the requesting broker.
    pub id: u64,
    /// Zero ends the pause.
    #[serde(with = "tidemill_core::serialization::milliseconds")]
    pub time: Duration,
    /// The client ID or shared subscription.
    pub subscriber: ByteString,
    pub filters: Vec<TopicFilter>,
}

/// The requesting peer, if any, and the ID.
type Key = (Option<MemberId>, u64);
type Announce = Box<dyn Fn(&Pause) + Send + Sync>;

/// The pauses that apply to the publishers of one broker. There is at most one for each connected subscriber.
#[derive(Default)]
pub struct FlowControl {
    /// Whether the table has entries. Each publish reads it without a lock.
    is_active: AtomicBool,
    delay_ms: AtomicU32,
    last_id: AtomicU64,
    table: Mutex<Table>,
    /// The subscribers that recently disconnected without any time left, newest first.
    exhausted: Mutex<VecDeque<(ByteString, Instant)>>,
    announce: OnceLock<Announce>,
}

struct Table {
    entries: BTreeMap<Key, Entry>,
    filters: FilterTrie<Key, RandomState>,
}

struct Entry {
    pause: Pause,
    until: Instant,
    /// Dropping it wakes the publishers.
    waiters: watch::Sender<()>,
}

impl Default for Table {
    fn default() -> Self {
        Self { entries: BTreeMap::new(), filters: FilterTrie::with_hasher(RandomState::new()) }
    }
}

impl Table {
    fn remove(&mut self, key: &Key) {
        for filter in self.entries.remove(key).iter().flat_map(|entry| &entry.pause.filters) {
            self.filters.remove(filter, key);
        }
    }

    fn find(&self, topic: &TopicName) -> Option<&Entry> {
        let mut found = None;
        self.filters.for_each_match(topic, |key| {
            found = found.or_else(|| self.entries.get(key).filter(|entry| entry.until > Instant::now()));
        });
        found
    }
}

impl FlowControl {
    /// Sets `limits.publisherDelayMs`, and ends the longer pauses.
    pub fn set_delay_ms(&self, delay_ms: u32) {
        self.delay_ms.store(delay_ms, Ordering::Relaxed);
        self.remove_if(|entry| entry.pause.time.as_millis() > delay_ms.into());
    }

    /// Sets the function that sends this broker's pauses to its peers, once. It must not block.
    pub fn connect(&self, announce: impl Fn(&Pause) + Send + Sync + 'static) {
        let _ = self.announce.set(Box::new(announce));
    }

    /// Applies a pause of `peer`, or of this broker.
    pub fn apply(&self, peer: Option<&MemberId>, pause: Pause) {
        if let Some(announce) = self.announce.get().filter(|_| peer.is_none()) {
            announce(&pause);
        }
        let (key, mut table) = ((peer.cloned(), pause.id), self.table.lock());
        table.remove(&key);
        if !pause.time.is_zero() {
            for filter in &pause.filters {
                table.filters.insert(filter, key.clone());
            }
            let until = Instant::now() + pause.time;
            table.entries.insert(key, Entry { pause, until, waiters: watch::Sender::default() });
        }
        self.is_active.store(!table.entries.is_empty(), Ordering::Relaxed);
    }

    /// Removes the expired pauses. Call it about once a second.
    pub fn sweep(&self) {
        let now = Instant::now();
        self.remove_if(|entry| entry.until <= now);
    }

    fn remove_if(&self, has_ended: impl Fn(&Entry) -> bool) {
        let mut table = self.table.lock();
        let ended = table.entries.iter().filter(|(_, entry)| has_ended(entry));
        for key in ended.map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            table.remove(&key);
        }
        self.is_active.store(!table.entries.is_empty(), Ordering::Relaxed);
    }

    /// Whether any topic can be paused.
    #[inline]
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Relaxed)
    }

    /// `None` if `topic` is not paused. Otherwise the publisher waits for the future and asks again.
    #[must_use]
    pub fn back_pressure(&self, topic: &TopicName) -> Option<BoxFuture<'static, ()>> {
        let (until, mut end) =
            self.table.lock().find(topic).map(|entry| (entry.until, entry.waiters.subscribe()))?;
        Some(Box::pin(async move { drop(timeout_at(until, end.changed()).await) }))
    }

    /// A subscriber that pauses `topic`.
    #[must_use]
    pub fn subscriber(&self, topic: &TopicName) -> Option<ByteString> {
        self.table.lock().find(topic).map(|entry| entry.pause.subscriber.clone())
    }
}

impl fmt::Debug for FlowControl {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("FlowControl").field("is_active", &self.is_active).finish_non_exhaustive()
    }
}
