//! The memory that the catch-up reads of all partitions of a broker share. Half of it is a cache of what was read. The
//! other half limits the number of open log readers.

use parking_lot::Mutex;
use std::any::Any;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tidemill_cluster_api::interner::Interner;
use tidemill_core::message::Message;
use tidemill_runtime::memory::startup_budget;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// The size is this part of the memory budget, up to [`BYTES_MAX`].
const MEMORY_DIVISOR: u64 = 8;
const BYTES_MAX: usize = 128 << 20;
/// The memory of one read: its result, and what the store's client fetches in advance.
pub(crate) const READER_BYTES: usize = 6 << 20;
/// One pass can write while the other waits for its commit.
const MOVES_MAX: usize = 2;
/// The size at which a read ends.
const RESULT_BYTES_MAX: usize = 2 << 20;
/// The memory that an entry of the cache takes without its content.
const ENTRY_BYTES: usize = 256;
/// The estimated size of the record header and the allocations of one message.
const OVERHEAD_BYTES: usize = size_of::<Message>() + 128;
/// The memory of a reference to a shared message.
pub(crate) const REFERENCE_BYTES: usize = 48;
/// Entries above this size, without their large messages, are freed on another thread.
const INLINE_FREE_BYTES_MAX: usize = 256 << 10;
/// How long the cache keeps an entry.
const AGE_MAX: Duration = Duration::from_secs(60);

/// The limits and the cache of all catch-up reads.
pub struct ReadBudget {
    /// A read holds a permit until the queues that waited for it were served.
    pub(crate) reads: Arc<Semaphore>,
    /// A reader holds a permit while it stays open between two reads.
    pub(crate) idle_readers: Arc<Semaphore>,
    /// A pass that moves records to the backlog log holds a permit, because it has a copy of its queues.
    pub(crate) moves: Arc<Semaphore>,
    pub(crate) messages: Interner,
    cache: Mutex<Cache>,
    cache_bytes_max: usize,
    /// Each partition that reads has a reference.
    partitions: Arc<()>,
}

/// Has the only lasting references to its values. The oldest entry is removed first.
#[derive(Default)]
struct Cache {
    entries: VecDeque<Entry>,
    /// How many entries have each large message, by its address. Its size counts once.
    references: HashMap<usize, usize>,
    bytes: usize,
}

struct Entry {
    _value: Arc<dyn Any + Send + Sync>,
    /// Without the large messages.
    bytes: usize,
    large: Vec<Arc<Message>>,
    added: Instant,
}

pub(crate) fn message_bytes(message: &Message) -> usize {
    message.queue_bytes() + OVERHEAD_BYTES
}

/// Counts a partition among those that share the cache.
pub(crate) struct CacheShare(Arc<()>);

impl Default for ReadBudget {
    /// Follows the memory budget of the process.
    fn default() -> Self {
        let share = startup_budget().and_then(|budget| usize::try_from(budget / MEMORY_DIVISOR).ok());
        Self::new(share.map_or(BYTES_MAX, |share| share.min(BYTES_MAX)))
    }
}

impl ReadBudget {
    /// Three readers are always possible, even if they exceed `bytes`.
    #[must_use]
    pub fn new(bytes: usize) -> Self {
        let readers = (bytes / 2 / READER_BYTES).max(3);
        Self {
            reads: Arc::new(Semaphore::new(readers - readers / 3)),
            idle_readers: Arc::new(Semaphore::new(readers / 3)),
            moves: Arc::new(Semaphore::new(MOVES_MAX)),
            messages: Interner::default(),
            cache: Mutex::default(),
            cache_bytes_max: bytes / 2,
            partitions: Arc::default(),
        }
    }

    pub(crate) fn share(&self) -> CacheShare {
        CacheShare(Arc::clone(&self.partitions))
    }

    /// The size of the next read of a partition, so that the cache holds two reads of each.
    pub(crate) fn read_bytes(&self, share: &CacheShare) -> usize {
        let partitions = Arc::strong_count(&share.0) - 1;
        (self.cache_bytes_max / 2 / partitions).min(RESULT_BYTES_MAX)
    }

    /// Keeps `value` in memory until newer values displace it. It consists of `bytes` and `messages`.
    pub(crate) fn keep<'a>(
        &self,
        value: Arc<dyn Any + Send + Sync>,
        mut bytes: usize,
        messages: impl Iterator<Item = &'a Arc<Message>>,
    ) {
        let mut large = Vec::new();
        for message in messages {
            if Interner::applies_to(message) {
                large.push(Arc::clone(message));
            } else {
                bytes += message_bytes(message);
            }
        }
        bytes += ENTRY_BYTES + large.len() * REFERENCE_BYTES;
        let mut cache = self.cache.lock();
        cache.push(Entry { _value: value, bytes, large, added: Instant::now() });
        let removed = cache.remove_while(|_, bytes| bytes > self.cache_bytes_max);
        drop(cache);
        free(removed);
    }

    /// Frees the old entries of the cache.
    pub(crate) fn expire(&self) {
        let mut cache = self.cache.lock();
        let removed = cache.remove_while(|entry, _| entry.added.elapsed() >= AGE_MAX);
        cache.entries.shrink_to_fit();
        cache.references.shrink_to_fit();
        drop(cache);
        free(removed);
    }
}

/// Thousands of small messages take a millisecond to free, which would delay the other clients of the calling group.
fn free(entries: Vec<Entry>) {
    if entries.iter().map(|entry| entry.bytes).sum::<usize>() > INLINE_FREE_BYTES_MAX {
        tokio::task::spawn_blocking(move || drop(entries));
    }
}

impl Cache {
    fn push(&mut self, entry: Entry) {
        self.bytes += entry.bytes;
        for message in &entry.large {
            let references = self.references.entry(Arc::as_ptr(message).addr()).or_default();
            self.bytes += if *references == 0 { message_bytes(message) } else { 0 };
            *references += 1;
        }
        self.entries.push_back(entry);
    }

    fn remove_while(&mut self, is_excess: impl Fn(&Entry, usize) -> bool) -> Vec<Entry> {
        let mut removed = Vec::new();
        while let Some(entry) = self.entries.pop_front_if(|oldest| is_excess(oldest, self.bytes)) {
            self.bytes -= entry.bytes;
            for message in &entry.large {
                let address = Arc::as_ptr(message).addr();
                if *self.references.entry(address).and_modify(|references| *references -= 1).or_default() == 0
                {
                    self.references.remove(&address);
                    self.bytes -= message_bytes(message);
                }
            }
            removed.push(entry);
        }
        removed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Weak;
    use tidemill_core::packet::QoS;
    use tidemill_core::topic::TopicName;

    #[tokio::test(start_paused = true)]
    async fn the_cache_frees_the_oldest_values_at_its_limit_and_all_after_a_minute() {
        let budget = ReadBudget::new(2 * 10 * (1_000 + ENTRY_BYTES));
        let keep = |number: u8| {
            let value = Arc::new(number);
            budget.keep(value.clone(), 1_000, [].iter());
            Arc::downgrade(&value)
        };
        let values = Vec::from_iter((0..30).map(keep));
        let kept = || Vec::from_iter(values.iter().filter_map(Weak::upgrade).map(|value| *value));

        budget.expire();
        assert_eq!(kept(), Vec::from_iter(20..30));

        tokio::time::advance(AGE_MAX).await;
        budget.expire();
        assert!(kept().is_empty());
    }

    #[test]
    fn a_large_message_counts_once_and_until_its_last_entry_is_removed() {
        let budget = ReadBudget::new(2 * 250_000);
        let keep = |message: &Arc<Message>| {
            let value = Arc::new(());
            budget.keep(value.clone(), 0, [message].into_iter());
            Arc::downgrade(&value)
        };
        let [first, second, third] = [1, 2, 3].map(|byte| {
            let topic = TopicName::parse("t").unwrap();
            Arc::new(Message::new(topic, vec![byte; 100_000].into(), QoS::AtLeastOnce, "p".into(), 0))
        });

        let values = Vec::from_iter([&first, &second].into_iter().cycle().take(20).map(keep));
        assert!(values.iter().all(|value| value.strong_count() == 1));

        keep(&third);
        assert_eq!(values.iter().position(|value| value.strong_count() == 1), Some(19));
    }
}
