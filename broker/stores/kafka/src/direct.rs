//! The direct path passes a committed record from the appender to the followers of its partition without a fetch.
//!
//! Such a record is an offer. Offers can be lost, late or out of order. A follower fetches whatever it was not offered.
//! See `docs/decisions/0049-pass-records-directly-to-owner.md`.

mod follower;
mod outbox;
mod tail;

pub(super) use follower::Followers;

use bytes::Bytes;
use outbox::Outbox;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use tail::Tail;
use tidemill_core::partition::{Offset, Partition};
use tidemill_store::StoredRecord;
use tokio::time::Instant;

/// Committed records with consecutive offsets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Offer {
    pub partition: Partition,
    pub first_offset: Offset,
    /// Kafka's `LogAppendTime` of all records.
    pub append_time_ms: u64,
    /// Empty if the partition has new records that must be fetched.
    pub records: Vec<Bytes>,
}

/// The direct path of one log.
pub struct DirectPath {
    /// The followers of each partition.
    tails: Vec<Mutex<Vec<Weak<Mutex<Tail>>>>>,
    /// Whether every broker that appends to the log offers its records. Otherwise followers always fetch.
    is_complete: Arc<AtomicBool>,
    outbox: OnceLock<Outbox>,
}

impl DirectPath {
    pub(super) fn new(partitions: u16, is_complete: Arc<AtomicBool>) -> Arc<Self> {
        let tails = (0..partitions).map(|_| Mutex::default()).collect();
        Arc::new(Self { tails, is_complete, outbox: OnceLock::new() })
    }

    /// Sets whether the offers of all other brokers arrive.
    pub fn set_complete(&self, is_complete: bool) {
        if self.is_complete.swap(is_complete, Ordering::SeqCst) && !is_complete {
            self.require_fetches();
        }
    }

    /// Waits for this broker's appends to partitions that it does not follow. They are collected from the first call on.
    pub async fn outgoing(&self) -> Vec<Offer> {
        self.outbox.get_or_init(Outbox::default).take().await
    }

    /// Takes the offer of another broker.
    pub fn accept(&self, offer: &Offer) {
        self.for_each_tail(offer.partition, |tail, now| {
            if offer.records.is_empty() {
                tail.require_fetch(now);
            }
            for (offset, bytes) in (offer.first_offset..Offset::MAX).zip(&offer.records) {
                tail.offer(
                    StoredRecord { offset, bytes: bytes.clone(), append_time_ms: offer.append_time_ms },
                    now,
                );
            }
        });
    }

    /// Takes appends of this broker. A record is `None` if Kafka did not report its offset and time.
    pub(super) fn committed(
        &self,
        partition: Partition,
        records: impl IntoIterator<Item = Option<StoredRecord>> + Clone,
    ) {
        let is_followed = self.for_each_tail(partition, |tail, now| {
            for record in records.clone() {
                match record {
                    Some(record) => tail.offer(record, now),
                    None => tail.require_fetch(now),
                }
            }
        });
        if !is_followed && let Some(outbox) = self.outbox.get() {
            records.into_iter().for_each(|record| outbox.push(partition, record));
        }
    }

    fn is_complete(&self) -> bool {
        self.is_complete.load(Ordering::SeqCst)
    }

    fn follow(&self, partition: Partition, from: Offset) -> Arc<Mutex<Tail>> {
        let tail = Arc::new(Mutex::new(Tail::new(from, Instant::now())));
        if let Some(tails) = self.tails.get(usize::from(partition.0)) {
            let mut tails = tails.lock();
            tails.retain(|tail| tail.strong_count() > 0);
            tails.push(Arc::downgrade(&tail));
        }
        tail
    }

    /// Returns whether the partition has a follower.
    fn for_each_tail(&self, partition: Partition, change: impl Fn(&mut Tail, Instant)) -> bool {
        let Some(tails) = self.tails.get(usize::from(partition.0)) else { return false };
        let mut is_followed = false;
        for tail in tails.lock().iter().filter_map(Weak::upgrade) {
            Tail::update(&tail, &change);
            is_followed = true;
        }
        is_followed
    }

    fn all_tails(&self) -> Vec<(Partition, Arc<Mutex<Tail>>)> {
        let mut all = Vec::new();
        for (tails, partition) in self.tails.iter().zip((0..).map(Partition)) {
            all.extend(tails.lock().iter().filter_map(|tail| Some((partition, tail.upgrade()?))));
        }
        all
    }

    fn require_fetches(&self) {
        self.all_tails().iter().for_each(|(_, tail)| Tail::update(tail, Tail::require_fetch));
    }
}

/// An estimate of the memory that a queued record uses.
fn memory_of(record: &StoredRecord) -> usize {
    record.bytes.len() + 128
}

#[cfg(test)]
mod tests;
