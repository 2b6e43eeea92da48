//! Appends to the log in the order of the calls, through one idempotent producer at a time.
//!
//! Each append stays in the queue of its partition until Kafka has acknowledged it. The pump thread replaces a producer that
//! has failed or has old credentials. The next producer sends the unacknowledged records again, as the same bytes.
//!
//! A record can therefore be in the log twice, and its second copy can follow newer records. Its first copy always follows
//! all earlier records of the partition, so owners drop repeats by their sequence numbers.

mod client;
mod diagnosis;
mod lazy_start;
mod leader_check;
mod pipeline;
mod pump;
mod queue;
mod reports;
mod settings;
mod signals;
mod stalls;
mod topic_writer;

pub use topic_writer::TopicWriter;

use super::KafkaSettings;
use super::direct::DirectPath;
use super::metrics::KafkaMetrics;
use bytes::Bytes;
use client::Client;
use diagnosis::Diagnosis;
use parking_lot::{Mutex, MutexGuard};
use pipeline::{Pipeline, Room};
use pump::Pump;
use queue::{Append, Content, Queue};
use rdkafka::error::{KafkaError, KafkaResult};
use settings::ProducerSettings;
use signals::{Phase, Signals};
use stalls::StallTimeouts;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::Instant;
use tidemill_core::partition::Partition;
use tidemill_kafka::Timestamps;
use tidemill_runtime::health::HealthIssue;
use tidemill_store::congestion::Congestion;
use tidemill_store::retained::CompactionKey;
use tidemill_store::{AppendDone, AppendError, BuildRecord, Sequence};

/// Appends to one topic.
pub(super) struct Appender {
    shared: Arc<Shared>,
    closed: tokio::sync::watch::Receiver<bool>,
    pump: Option<JoinHandle<()>>,
}

/// What callers, the pump and the reports of the client share.
struct Shared {
    settings: Arc<ProducerSettings>,
    topic: String,
    /// Otherwise the producers are librdkafka clients.
    is_native: bool,
    /// One for each partition. Locked while a record is built and sent, which keeps the partition's order. Locked before the
    /// signals.
    lanes: Vec<Mutex<Lane>>,
    signals: Signals,
    congestion: Congestion,
    pipeline: Pipeline,
    diagnosis: Mutex<Diagnosis>,
    metrics: KafkaMetrics,
    direct: OnceLock<Arc<DirectPath>>,
    /// Larger records are refused.
    record_bytes_max: AtomicUsize,
    /// Appends may go to the topic.
    is_released: AtomicBool,
    /// A producer has made no progress while Kafka was responding.
    has_stalled: AtomicBool,
    /// The next producer may use batches of 1 MB. Cleared when Kafka rejects a batch as too large.
    allows_large_batches: AtomicBool,
}

struct Lane {
    queue: Queue,
    /// What records name as their producer. Replacements of the client go on with the sequence. After appends were given up
    /// the next number begins, so that no owner misses them.
    producer: u32,
    /// Where in the queue that producer began.
    producer_from: u64,
    /// `None` while the client is replaced. It owns its reports, which own all lanes: the pump takes it away at the end.
    client: Option<Arc<Client>>,
    /// The number of the client that has records of the queue, or 0.
    client_number: u32,
    timestamps: Timestamps,
}

impl Appender {
    /// Starts the first producer. Kafka need not be there. Appends wait until [`Self::release`].
    pub(super) fn start(
        settings: Arc<KafkaSettings>,
        topic: String,
        metrics: KafkaMetrics,
    ) -> KafkaResult<Self> {
        Self::with_timeouts(settings, topic, metrics, StallTimeouts::DEFAULT)
    }

    fn with_timeouts(
        settings: Arc<KafkaSettings>,
        topic: String,
        metrics: KafkaMetrics,
        timeouts: StallTimeouts,
    ) -> KafkaResult<Self> {
        let shared = Self::share(ProducerSettings::of_log(&settings), topic, metrics);
        let client = Client::start(&shared, 1)?;
        Self::pump(shared, Some(client), timeouts)
    }

    /// Has no producer, and none of its threads, until it is released and has an append.
    pub(super) fn dormant(
        settings: Arc<KafkaSettings>,
        topic: String,
        metrics: KafkaMetrics,
    ) -> KafkaResult<Self> {
        let shared = Self::share(ProducerSettings::of_log(&settings), topic, metrics);
        shared.allows_large_batches.store(true, Ordering::Relaxed);
        Self::pump(shared, None, StallTimeouts::DEFAULT)
    }

    /// The appender of the state journal. Its producer starts with the first record.
    pub(super) fn for_journal(settings: &KafkaSettings) -> KafkaResult<Self> {
        let producer = ProducerSettings { role: "journal".to_owned(), ..ProducerSettings::of_log(settings) };
        let shared = Self::share(producer, settings.topics.state(), KafkaMetrics::new());
        Self::pump(shared, None, StallTimeouts::DEFAULT).inspect(Self::release)
    }

    fn share(settings: ProducerSettings, topic: String, metrics: KafkaMetrics) -> Arc<Shared> {
        let settings = Arc::new(settings);
        let is_native = settings.client.uses_native_producer();
        let lane = |_| {
            let queue = if settings.is_external && !is_native { Queue::external() } else { Queue::default() };
            Mutex::new(Lane {
                queue,
                producer: 1,
                producer_from: 0,
                client: None,
                client_number: 0,
                timestamps: Timestamps::default(),
            })
        };
        Arc::new(Shared {
            topic,
            is_native,
            lanes: (0..settings.partitions).map(lane).collect(),
            signals: Signals::new(),
            congestion: Congestion::new(),
            pipeline: Pipeline::default(),
            diagnosis: Mutex::default(),
            metrics,
            direct: OnceLock::new(),
            record_bytes_max: AtomicUsize::new(settings.record_bytes_max),
            has_stalled: AtomicBool::new(false),
            allows_large_batches: AtomicBool::new(false),
            is_released: AtomicBool::new(false),
            settings,
        })
    }

    fn pump(shared: Arc<Shared>, client: Option<Arc<Client>>, timeouts: StallTimeouts) -> KafkaResult<Self> {
        let (closing, closed) = tokio::sync::watch::channel(false);
        let pumped = Arc::clone(&shared);
        let run = move || {
            if let Some((client, cause)) = lazy_start::wait_for_need(&pumped, client, &closing) {
                Pump::new(pumped, client, timeouts, closing).run(cause);
            }
        };
        let pump = std::thread::Builder::new()
            .name("tidemill-pump".to_owned())
            .spawn(run)
            .map_err(|error| KafkaError::ClientCreation(error.to_string()))?;
        Ok(Self { shared, closed, pump: Some(pump) })
    }

    pub(super) fn append(
        &self,
        partition: Partition,
        key: Option<Box<CompactionKey>>,
        build: BuildRecord<'_>,
        done: AppendDone,
    ) {
        self.shared.append(partition, |sequence| Content::Log { key, record: build(sequence) }, done);
    }

    /// The producer gets the records after all are built, so they share a request.
    pub(super) fn append_batch(
        &self,
        partition: Partition,
        build: &mut dyn FnMut(usize, Sequence) -> Bytes,
        done: Vec<AppendDone>,
    ) {
        let mut lane = self.shared.lock_lane(partition);
        for (index, done) in done.into_iter().enumerate() {
            let build = |sequence| Content::Log { key: None, record: build(index, sequence) };
            self.shared.enqueue(partition, lane.as_deref_mut(), build, done);
        }
        self.shared.submit(partition, lane);
    }

    /// Fails with [`AppendError::ProducerFailed`] if the offset is unknown or the record can have a second copy.
    pub(super) fn append_to_journal(&self, partition: Partition, key: Bytes, value: Bytes, done: AppendDone) {
        self.shared.append(partition, |_| Content::Journal { key, value }, done);
    }

    /// Passes each committed record to `path`.
    pub(super) fn offer_to(&self, path: &Arc<DirectPath>) {
        self.shared.direct.get_or_init(|| Arc::clone(path));
    }

    /// Lets the appends go to the topic.
    pub(super) fn release(&self) {
        self.shared.is_released.store(true, Ordering::Release);
        self.shared.signals.wake_pump();
    }

    pub(super) fn congestion(&self) -> &Congestion {
        &self.shared.congestion
    }

    /// Answers all appends that wait with [`AppendError::ProducerFailed`], so that their publishers try again elsewhere.
    pub(super) fn fail_pending(&self, reason: &str) {
        self.shared.signals.fail_pending(reason);
    }

    /// What to report while appends wait; see [`Congestion::trouble`].
    pub(super) fn troubles(&self) -> Vec<HealthIssue> {
        let waiting = self.shared.congestion.trouble();
        waiting.map_or_else(Vec::new, |waiting| self.shared.diagnosis.lock().complete(waiting))
    }

    /// Replaces the producer by one that reads certificates and passwords again. No append fails by it.
    pub(super) fn renew(&self) {
        self.shared.signals.renew();
    }

    /// Takes no more appends; what was taken is answered within a bound.
    pub(super) fn close(&self) {
        self.shared.signals.advance(Phase::Closing);
    }

    /// Closes without waiting for Kafka.
    pub(super) fn abandon(&self) {
        self.shared.signals.advance(Phase::Abandoned);
    }

    /// Tells when everything is answered and the log is closed.
    pub(super) fn closings(&self) -> tokio::sync::watch::Receiver<bool> {
        self.closed.clone()
    }
}

impl Drop for Appender {
    fn drop(&mut self) {
        self.shared.signals.advance(Phase::Ended);
        if let Some(pump) = self.pump.take()
            && pump.thread().id() != std::thread::current().id()
        {
            pump.join().expect("the pump does not panic");
        }
    }
}

impl Shared {
    fn append(&self, partition: Partition, build: impl FnOnce(Sequence) -> Content, done: AppendDone) {
        let mut lane = self.lock_lane(partition);
        self.enqueue(partition, lane.as_deref_mut(), build, done);
        self.submit(partition, lane);
    }

    fn lock_lane(&self, partition: Partition) -> Option<MutexGuard<'_, Lane>> {
        self.lanes.get(usize::from(partition.0)).map(Mutex::lock)
    }

    fn enqueue(
        &self,
        partition: Partition,
        lane: Option<&mut Lane>,
        build: impl FnOnce(Sequence) -> Content,
        done: AppendDone,
    ) {
        let refused = |bytes, reason| AppendError::Refused { partition: partition.0, bytes, reason };
        let Some(lane) = lane else {
            return self.signals.answer(done, refused(0, "the partition does not exist".to_owned()));
        };
        if !self.signals.is_open() {
            return self.signals.answer(done, AppendError::Closed);
        }
        let sequence = lane.queue.next() - lane.producer_from;
        let content = build(Sequence { producer: lane.producer, sequence });
        let bytes = content.bytes();
        let bytes_max = self.record_bytes_max.load(Ordering::Relaxed);
        if bytes + content.compaction_key_bytes() > bytes_max {
            return self.signals.answer(done, refused(bytes, format!("larger than {bytes_max} bytes")));
        }
        self.congestion.add(bytes);
        lane.queue.push(Append { content, done });
    }

    fn submit(&self, partition: Partition, lane: Option<MutexGuard<'_, Lane>>) {
        if let Some(mut lane) = lane.filter(|lane| lane.queue.oldest().is_some()) {
            self.send_queued(partition, &mut lane);
            self.signals.note_append();
        }
    }

    /// Takes out all that waits, and answers it with `error`.
    fn refuse_waiting(&self, error: &AppendError) {
        let waiting: Vec<_> = self.lanes.iter().flat_map(|lane| lane.lock().take_pending()).collect();
        waiting.into_iter().for_each(|append| self.answer(append, Err(error.clone())));
    }

    /// Gives the client what it may have.
    fn send_queued(&self, partition: Partition, lane: &mut Lane) {
        let Lane { queue, client: Some(client), timestamps, .. } = lane else { return };
        // Only librdkafka spins on records that it cannot send yet.
        let room = if self.is_native { Room::Full } else { self.pipeline.room() };
        let handed = queue.submit(room, Instant::now, |sequence, append| {
            client.send(&self.topic, partition, sequence, &append.content, *timestamps)
        });
        self.pipeline.note_partition(partition, queue.is_with_client());
        if let Err(error) = handed {
            self.signals.fail(client.number, &error.to_string());
            // No later record may overtake this one.
            lane.client = None;
        }
    }

    fn answer(&self, append: Append, outcome: Result<u64, AppendError>) {
        self.congestion.remove(1, append.content.bytes());
        (append.done)(outcome);
    }
}

impl Lane {
    /// Takes out all that waits, for good.
    fn take_pending(&mut self) -> Vec<Append> {
        self.producer += 1;
        self.producer_from = self.queue.next();
        self.queue.drain().collect()
    }
}

#[cfg(test)]
mod tests;
