//! Appends the messages that streams capture. Neither owner nor timestamp is in the way of an acknowledgement.

use futures::future::BoxFuture;
use parking_lot::Mutex;
use prometheus::IntCounter;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tidemill_core::member::Member;
use tidemill_core::message::Message;
use tidemill_core::packet::QoS;
use tidemill_core::partition::{Offset, Partition};
use tidemill_core::record::Record;
use tidemill_core::stream::rules::KeyRule;
use tidemill_core::stream::timestamp::Timestamp;
use tidemill_core::topic::TopicName;
use tidemill_server::mailbox::monotonic_us;
use tidemill_server::router::{Confirmation, PublishContext, Publisher, Sink};
use tidemill_store::{AppendDone, AppendError, Log, Sequence};

/// QoS 0 waits for a log that is only slower than its publishers, and passes one that has committed nothing for so long.
pub(crate) const STALL: Duration = Duration::from_secs(1);

/// Whether a stream takes messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Intake {
    Open,
    /// Or its log is not open.
    Full,
    /// Nobody waits for it any more.
    Deleted,
}

#[derive(Debug)]
pub struct CaptureParts {
    pub name: String,
    pub own: Member,
    pub key: KeyRule,
    pub partitions: u16,
    pub appended: IntCounter,
    pub not_captured: IntCounter,
}

/// Identifies the duplicates of a message.
#[derive(Debug, Clone, Copy)]
pub struct UniqueId {
    pub id: u128,
    /// A duplicate also has the same topic and payload.
    pub covers_content: bool,
}

/// The way into one stream.
pub struct Capture {
    pub log: OnceLock<Arc<dyn Log>>,
    turn: AtomicU64,
    stats: Arc<CaptureStats>,
}

/// What the end of an append needs, which must not own the log.
struct CaptureStats {
    parts: CaptureParts,
    intake: Mutex<Intake>,
    /// When it was first found congested after its last commit; 0 if not.
    congested_us: AtomicU64,
}

impl Sink for Capture {
    fn accept(&self, message: &Arc<Message>, context: PublishContext<'_>, confirmation: Confirmation) {
        if message.qos == QoS::AtMostOnce && self.is_stalled() {
            confirmation.confirm(Ok(()));
            return self.stats.parts.not_captured.inc();
        }
        let unique_id = context.unique_id.map(|id| UniqueId { id, covers_content: false });
        self.append(message, unique_id, move |outcome| confirmation.confirm(outcome.map(drop)));
    }

    fn back_pressure(&self, _: &TopicName, qos: QoS) -> Option<BoxFuture<'static, ()>> {
        if qos == QoS::AtMostOnce && self.is_stalled() { None } else { self.log_back_pressure() }
    }

    /// A send request appends to streams itself, because its response needs the offsets.
    fn accepts_from(&self, publisher: Publisher) -> bool {
        publisher != Publisher::Sender
    }
}

impl Capture {
    #[must_use]
    pub fn new(mut parts: CaptureParts) -> Arc<Self> {
        // The random part of a timestamp is a hash of the record's origin. Sequence numbers are equal in all streams, so
        // each stream needs its own incarnation.
        parts.own.incarnation.0 ^= xxhash_rust::xxh3::xxh3_64(parts.name.as_bytes());
        let (log, turn, congested_us) = Default::default();
        Arc::new(Self {
            log,
            turn,
            stats: Arc::new(CaptureStats { parts, intake: Mutex::new(Intake::Full), congested_us }),
        })
    }

    #[must_use]
    pub fn name(&self) -> &str {
        &self.stats.parts.name
    }

    /// Completes when it is worth asking again; `None` if a message may be appended now.
    pub fn log_back_pressure(&self) -> Option<BoxFuture<'static, ()>> {
        let until_uncongested = match self.intake() {
            Intake::Open => self.log.get().filter(|log| log.is_congested())?.until_uncongested(),
            Intake::Full => Box::pin(std::future::pending()),
            Intake::Deleted => return None,
        };
        Some(Box::pin(async move { drop(tokio::time::timeout(STALL / 4, until_uncongested).await) }))
    }

    pub(crate) fn is_stalled(&self) -> bool {
        let is_for_long = || {
            let now_us = monotonic_us();
            let since_us = self
                .stats
                .congested_us
                .compare_exchange(0, now_us, Ordering::Relaxed, Ordering::Relaxed)
                .err();
            since_us.is_some_and(|since_us| Duration::from_micros(now_us.saturating_sub(since_us)) >= STALL)
        };
        self.intake() == Intake::Full
            || (self.log.get().is_some_and(|log| log.is_congested()) && is_for_long())
    }

    /// Returns the partition and the random part of the timestamp. `done` must not block; it gets no offset if the stream is
    /// deleted first.
    pub fn append(
        &self,
        message: &Arc<Message>,
        unique_id: Option<UniqueId>,
        done: impl FnOnce(Result<Option<Offset>, AppendError>) + Send + 'static,
    ) -> (Partition, u64) {
        let partition = self.partition(message, unique_id);
        let Some(log) = self.log.get() else {
            done(Err(self.not_open()));
            return (partition, 0);
        };
        let mut random = 0;
        let build = &mut |place: Sequence| {
            let record = self.record(message, unique_id, place);
            random = Timestamp::random_of(&record.origin);
            log.capabilities().encode(&record)
        };
        let stats = Arc::clone(&self.stats);
        log.append(partition, build, Box::new(move |outcome| done(stats.count(outcome))));
        (partition, random)
    }

    /// As [`Self::append`], with one batch for each partition. `done` also gets the index of the message.
    pub(crate) fn append_batch(
        &self,
        messages: &[(&Arc<Message>, Option<UniqueId>)],
        done: impl Fn(usize, Result<Option<Offset>, AppendError>) + Send + Sync + 'static,
    ) -> Vec<(Partition, u64)> {
        let mut places: Vec<_> =
            messages.iter().map(|(message, id)| (self.partition(message, *id), 0)).collect();
        let Some(log) = self.log.get() else {
            (0..messages.len()).for_each(|index| done(index, Err(self.not_open())));
            return places;
        };
        let (stats, capabilities) = (Arc::clone(&self.stats), log.capabilities());
        let done = Arc::new(move |index, outcome| done(index, stats.count(outcome)));
        let done_of = |&(_, index): &(Partition, usize)| -> AppendDone {
            let done = Arc::clone(&done);
            Box::new(move |outcome| done(index, outcome))
        };
        let mut order: Vec<_> = places.iter().map(|(partition, _)| *partition).zip(0_usize..).collect();
        order.sort_unstable();
        for batch in order.chunk_by(|first, second| first.0 == second.0) {
            let build = &mut |position: usize, place| {
                let (_, index) = batch[position];
                let (message, unique_id) = messages[index];
                let record = self.record(message, unique_id, place);
                places[index].1 = Timestamp::random_of(&record.origin);
                capabilities.encode(&record)
            };
            log.append_batch(batch[0].0, build, batch.iter().map(done_of).collect());
        }
        places
    }

    /// A duplicate gets the partition of the first message.
    fn partition(&self, message: &Message, unique_id: Option<UniqueId>) -> Partition {
        let CaptureParts { key, partitions, .. } = &self.stats.parts;
        key.partition(message, *partitions, || {
            unique_id.map_or_else(|| self.turn.fetch_add(1, Ordering::Relaxed).into(), |unique| unique.id)
        })
    }

    fn record(&self, message: &Arc<Message>, unique_id: Option<UniqueId>, place: Sequence) -> Record {
        Record {
            mark: unique_id.is_some_and(|unique| unique.covers_content),
            origin: place.origin(&self.stats.parts.own),
            unique_id: unique_id.map(|unique| unique.id),
            message: Arc::clone(message),
        }
    }

    fn not_open(&self) -> AppendError {
        AppendError::ProducerFailed { reason: format!("the log of stream {} is not open", self.name()) }
    }

    #[must_use]
    pub fn intake(&self) -> Intake {
        *self.stats.intake.lock()
    }

    pub fn set_intake(&self, intake: Intake) {
        *self.stats.intake.lock() = intake;
    }
}

impl CaptureStats {
    fn count(&self, outcome: Result<Offset, AppendError>) -> Result<Option<Offset>, AppendError> {
        match outcome {
            Ok(_) => {
                self.parts.appended.inc();
                self.congested_us.store(0, Ordering::Relaxed);
            }
            Err(_) if *self.intake.lock() == Intake::Deleted => return Ok(None),
            Err(_) => self.parts.not_captured.inc(),
        }
        outcome.map(Some)
    }
}

impl fmt::Debug for Capture {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.stats.parts.name)
    }
}
