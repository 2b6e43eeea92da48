//! A seat is a reader's place in a consumer. There are fewer seats than readers may want, so a reader that nobody is waiting
//! for can lose its seat to another. It keeps its position and takes a seat again when it goes on.

use super::consumers::{AttachError, Attachment, Consumers};
use parking_lot::Mutex;
use rdkafka::error::KafkaError;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tidemill_core::partition::{Offset, Partition};
use tidemill_store::ReadError;

/// How long a reader waits for a seat.
const SEAT_MAX: Duration = Duration::from_secs(10);
/// Pause between two looks for a seat; a seat that comes free ends it.
const SEAT_PAUSE: Duration = Duration::from_millis(50);

/// All seats of one log.
pub(super) struct Seats {
    consumers: Arc<Consumers>,
    of_partition: Mutex<BTreeMap<Partition, Vec<Weak<Seat>>>>,
    clock: AtomicU64,
}

/// Where a reader sits, if it does.
#[derive(Default)]
pub(super) struct Seat {
    taken: Mutex<Option<Taken>>,
    /// When the last read ended, on the clock of [`Seats`]; 0 during a read.
    left_at: AtomicU64,
}

/// What a seated reader has.
pub(super) struct Taken {
    pub(super) attachment: Attachment,
    /// Everything that was fetched from below this offset was taken from the queue.
    pub(super) next: Offset,
    /// The last end of the partition that the reader learnt of, when it took the seat or behind records.
    pub(super) end: Offset,
    /// What followed the records that were taken last. Fetching does not go on in a way that can be relied on.
    pub(super) failure: Option<KafkaError>,
}

/// Keeps a seat from being given away during a read.
pub(super) struct Asked<'a> {
    seats: &'a Seats,
    seat: &'a Seat,
}

impl Seats {
    pub(super) fn new(consumers: Consumers) -> Self {
        Self { consumers: Arc::new(consumers), of_partition: Mutex::default(), clock: AtomicU64::new(1) }
    }

    /// A place for one more reader of `partition`, not seated yet.
    pub(super) fn add(&self, partition: Partition) -> Arc<Seat> {
        let seat = Arc::new(Seat::default());
        let mut seats = self.of_partition.lock();
        let seats = seats.entry(partition).or_default();
        seats.retain(|seat| seat.strong_count() > 0);
        seats.push(Arc::downgrade(&seat));
        seat
    }

    pub(super) fn ask<'a>(&'a self, seat: &'a Seat) -> Asked<'a> {
        seat.left_at.store(0, Ordering::SeqCst);
        Asked { seats: self, seat }
    }

    /// Gives a reader a seat. If none is free, it takes the one whose reader has been idle for longest.
    pub(super) async fn sit(
        &self,
        seat: &Seat,
        partition: Partition,
        position: Offset,
        end: Offset,
    ) -> Result<(), ReadError> {
        let unavailable =
            |error: AttachError| ReadError::Unavailable { partition: partition.0, reason: error.to_string() };
        let deadline = Instant::now() + SEAT_MAX;
        loop {
            let freed = self.consumers.freed().notified();
            let consumers = Arc::clone(&self.consumers);
            let attaching = tokio::task::spawn_blocking(move || consumers.attach(partition, position));
            match attaching.await.map_err(|_| ReadError::Closed)? {
                Ok(attachment) => {
                    *seat.taken.lock() = Some(Taken { attachment, next: position, end, failure: None });
                    // A consumer that was retired meanwhile may have been overlooked here.
                    if !seat.leave_if_retired() {
                        return Ok(());
                    }
                }
                Err(AttachError::Busy) if Instant::now() < deadline => self.make_room(partition),
                Err(error) => return Err(unavailable(error)),
            }
            // In either case the next round looks for a seat.
            let _ = tokio::time::timeout(SEAT_PAUSE, freed).await;
        }
    }

    /// Replaces all consumers. Readers go on in new ones, from where they are.
    pub(super) fn renew(&self) {
        self.consumers.retire_all();
        self.leave_retired();
    }

    /// Replaces the consumer of one reader, and thereby of all that share it.
    pub(super) fn replace_consumer(&self, seat: &Seat) {
        seat.with(|taken| taken.attachment.retire());
        self.leave_retired();
    }

    fn leave_retired(&self) {
        let seats: Vec<_> = self.of_partition.lock().values().flatten().filter_map(Weak::upgrade).collect();
        for seat in seats {
            seat.leave_if_retired();
        }
    }

    fn make_room(&self, partition: Partition) {
        let seats = self.of_partition.lock();
        let seats = seats.get(&partition).into_iter().flatten().filter_map(Weak::upgrade);
        let left =
            seats.filter(|seat| seat.left_at.load(Ordering::SeqCst) > 0 && seat.taken.lock().is_some());
        if let Some(longest) = left.min_by_key(|seat| seat.left_at.load(Ordering::SeqCst)) {
            longest.leave();
        }
    }
}

impl Seat {
    /// Looks at what the reader has, if it is seated.
    pub(super) fn with<T>(&self, look: impl FnOnce(&mut Taken) -> T) -> Option<T> {
        self.taken.lock().as_mut().map(look)
    }

    /// Gives the seat up. A read that waits takes another one.
    pub(super) fn leave(&self) {
        if let Some(taken) = self.taken.lock().take() {
            taken.attachment.wake().notify_one();
        }
    }

    pub(super) fn leave_if_retired(&self) -> bool {
        let is_retired = self.with(|taken| taken.attachment.is_retired()) == Some(true);
        if is_retired {
            self.leave();
        }
        is_retired
    }
}

impl Drop for Asked<'_> {
    fn drop(&mut self) {
        let now = self.seats.clock.fetch_add(1, Ordering::SeqCst);
        self.seat.left_at.store(now, Ordering::SeqCst);
    }
}
