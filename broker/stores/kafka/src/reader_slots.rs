//! Assigns readers to consumers. A slot is one such assignment.
//!
//! Slots are limited, so an idle reader can lose its slot to another reader. It keeps its position, and acquires a slot
//! at its next read.

use super::consumers::{AttachError, Attachment, Consumers};
use parking_lot::Mutex;
use rdkafka::error::KafkaError;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tidemill_core::partition::{Offset, Partition};
use tidemill_store::ReadError;

/// How long a reader waits for a slot.
const SLOT_WAIT_MAX: Duration = Duration::from_secs(10);
/// Pause between two looks for a slot; a slot that comes free ends it.
const SLOT_RETRY: Duration = Duration::from_millis(50);

/// All slots of one log.
pub(super) struct ReaderSlots {
    consumers: Arc<Consumers>,
    of_partition: Mutex<BTreeMap<Partition, Vec<Weak<ReaderSlot>>>>,
    clock: AtomicU64,
}

/// The current assignment of a reader, if it has one.
#[derive(Default)]
pub(super) struct ReaderSlot {
    assignment: Mutex<Option<Assignment>>,
    /// When the last read ended, on the clock of [`ReaderSlots`]; 0 during a read.
    left_at: AtomicU64,
}

/// A partition that is assigned to a consumer for one reader.
pub(super) struct Assignment {
    pub(super) attachment: Attachment,
    /// Everything that was fetched from below this offset was taken from the queue.
    pub(super) next: Offset,
    /// The last end of the partition that the reader learnt of, when it took the slot or behind records.
    pub(super) end: Offset,
    /// What followed the records that were taken last. Fetching does not go on in a way that can be relied on.
    pub(super) failure: Option<KafkaError>,
}

/// Prevents the eviction of a slot during a read.
pub(super) struct ReadGuard<'a> {
    slots: &'a ReaderSlots,
    slot: &'a ReaderSlot,
}

impl ReaderSlots {
    pub(super) fn new(consumers: Consumers) -> Self {
        Self { consumers: Arc::new(consumers), of_partition: Mutex::default(), clock: AtomicU64::new(1) }
    }

    /// As [`Consumers::keep_one`].
    pub(super) fn keep_one_consumer(&self) {
        self.consumers.keep_one();
    }

    /// Registers a reader of `partition`, without an assignment.
    pub(super) fn add(&self, partition: Partition) -> Arc<ReaderSlot> {
        let slot = Arc::new(ReaderSlot::default());
        let mut slots = self.of_partition.lock();
        let slots = slots.entry(partition).or_default();
        slots.retain(|slot| slot.strong_count() > 0);
        slots.push(Arc::downgrade(&slot));
        slot
    }

    pub(super) fn begin_read<'a>(&'a self, slot: &'a ReaderSlot) -> ReadGuard<'a> {
        slot.left_at.store(0, Ordering::SeqCst);
        ReadGuard { slots: self, slot }
    }

    /// Gives a reader a slot. If none is free, it takes the one whose reader has been idle for longest.
    pub(super) async fn acquire(
        &self,
        slot: &ReaderSlot,
        partition: Partition,
        position: Offset,
        end: Offset,
    ) -> Result<(), ReadError> {
        let unavailable =
            |error: AttachError| ReadError::Unavailable { partition: partition.0, reason: error.to_string() };
        let deadline = Instant::now() + SLOT_WAIT_MAX;
        loop {
            let freed = self.consumers.freed().notified();
            let consumers = Arc::clone(&self.consumers);
            let attaching = tokio::task::spawn_blocking(move || consumers.attach(partition, position));
            match attaching.await.map_err(|_| ReadError::Closed)? {
                Ok(attachment) => {
                    *slot.assignment.lock() =
                        Some(Assignment { attachment, next: position, end, failure: None });
                    // A consumer that was retired meanwhile may have been overlooked here.
                    if !slot.leave_if_retired() {
                        return Ok(());
                    }
                }
                Err(AttachError::Busy) if Instant::now() < deadline => self.make_room(partition),
                Err(error) => return Err(unavailable(error)),
            }
            // In either case the next round looks for a slot.
            let _ = tokio::time::timeout(SLOT_RETRY, freed).await;
        }
    }

    /// Replaces all consumers. Readers go on in new ones, from where they are.
    pub(super) fn renew(&self) {
        self.consumers.retire_all();
        self.leave_retired();
    }

    /// Replaces the consumer of one reader, and thereby of all that share it.
    pub(super) fn replace_consumer(&self, slot: &ReaderSlot) {
        slot.with(|assignment| assignment.attachment.retire());
        self.leave_retired();
    }

    fn leave_retired(&self) {
        let slots: Vec<_> = self.of_partition.lock().values().flatten().filter_map(Weak::upgrade).collect();
        for slot in slots {
            slot.leave_if_retired();
        }
    }

    fn make_room(&self, partition: Partition) {
        let slots = self.of_partition.lock();
        let slots = slots.get(&partition).into_iter().flatten().filter_map(Weak::upgrade);
        let left =
            slots.filter(|slot| slot.left_at.load(Ordering::SeqCst) > 0 && slot.assignment.lock().is_some());
        if let Some(longest) = left.min_by_key(|slot| slot.left_at.load(Ordering::SeqCst)) {
            longest.leave();
        }
    }
}

impl ReaderSlot {
    /// Calls the function with the reader's assignment, if it has one.
    pub(super) fn with<T>(&self, look: impl FnOnce(&mut Assignment) -> T) -> Option<T> {
        self.assignment.lock().as_mut().map(look)
    }

    /// Gives the slot up. A read that waits takes another one.
    pub(super) fn leave(&self) {
        if let Some(assignment) = self.assignment.lock().take() {
            assignment.attachment.wake().notify_one();
        }
    }

    pub(super) fn leave_if_retired(&self) -> bool {
        let is_retired = self.with(|assignment| assignment.attachment.is_retired()) == Some(true);
        if is_retired {
            self.leave();
        }
        is_retired
    }
}

impl Drop for ReadGuard<'_> {
    fn drop(&mut self) {
        let now = self.slots.clock.fetch_add(1, Ordering::SeqCst);
        self.slot.left_at.store(now, Ordering::SeqCst);
    }
}
