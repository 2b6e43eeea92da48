//! Appends to the log in the order of the calls, through one idempotent producer at a time.
//!
//! Every append stays here, in order per partition, until Kafka has confirmed it; the producer gets copies. So a producer
//! that fails, or stands still while Kafka would go on, is replaced by the pump thread, and the next one appends again what
//! was not confirmed, as the same bytes. A record can thereby be in the log twice, and the second copy behind newer records.
//! But no record is there without all records before it of the same partition: owners can drop what they have read by its
//! sequence number.

mod dormancy;
mod findings;
mod inquiry;
mod pipeline;
mod pump;
mod queue;
mod settings;
mod signals;
mod topic_writer;
mod watch;

pub use topic_writer::TopicWriter;

use super::KafkaSettings;
use super::direct::DirectPath;
use super::metrics::KafkaMetrics;
use findings::Findings;
use parking_lot::Mutex;
use pipeline::Pipeline;
use pump::Pump;
use queue::{Append, Content, Queue};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use settings::ProducerSettings;
use signals::{Cause, Phase, Signals};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tidemill_core::partition::Partition;
use tidemill_kafka::{
    GaplessProducer, INVALID_BATCH, ProducerEnd, RecordReports, SHARED_REQUEST_BYTES_MAX, Statistics,
    Timestamps, missing_right,
};
use tidemill_runtime::health::HealthIssue;
use tidemill_store::congestion::Congestion;
use tidemill_store::retained::CompactionKey;
use tidemill_store::{AppendDone, AppendError, BuildRecord, Sequence, StoredRecord};
use watch::StallTimeouts;

/// The default timeout would repeat a large request indefinitely on a slow link. The pump still replaces a stalled
/// producer, at growing intervals.
const SLOW_LINK_TIMEOUT: Duration = Duration::from_secs(300);

/// The `batch.size` for streams. librdkafka has one batch of a partition in flight, and spins while it holds another.
const LARGE_BATCH_BYTES: usize = 1_000_000;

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
    /// One for each partition. Locked while a record is built and sent, which keeps the partition's order. Locked before the
    /// signals.
    lanes: Vec<Mutex<Lane>>,
    signals: Signals,
    congestion: Congestion,
    pipeline: Pipeline,
    findings: Mutex<Findings>,
    metrics: KafkaMetrics,
    direct: OnceLock<Arc<DirectPath>>,
    /// Larger records are refused.
    record_bytes_max: AtomicUsize,
    /// A dormant appender may start its producer.
    is_released: AtomicBool,
    /// A producer has made no progress while Kafka was responding.
    has_stalled: AtomicBool,
    /// The next producer may use [`LARGE_BATCH_BYTES`]. Cleared when Kafka rejects a batch as too large.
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

/// One producer.
struct Client {
    number: u32,
    producer: GaplessProducer<Reports>,
    end: ProducerEnd,
}

struct Reports {
    number: u32,
    batch_bytes: usize,
    shared: Arc<Shared>,
}

impl Appender {
    /// Starts the first producer. Kafka need not be there.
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

    fn share(settings: ProducerSettings, topic: String, metrics: KafkaMetrics) -> Arc<Shared> {
        let settings = Arc::new(settings);
        let lane = |_| {
            let queue = if settings.is_external { Queue::external() } else { Queue::default() };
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
            lanes: (0..settings.partitions).map(lane).collect(),
            signals: Signals::new(),
            congestion: Congestion::new(),
            pipeline: Pipeline::default(),
            findings: Mutex::default(),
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
            if let Some(client) = client.or_else(|| dormancy::wait_for_need(&pumped, &closing)) {
                Pump::new(pumped, client, timeouts, closing).run();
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

    /// Passes each committed record to `path`.
    pub(super) fn offer_to(&self, path: &Arc<DirectPath>) {
        self.shared.direct.get_or_init(|| Arc::clone(path));
    }

    /// Lets a dormant appender append: its topic is as it must be.
    pub(super) fn release(&self) {
        self.shared.is_released.store(true, Ordering::Release);
        self.shared.signals.poke();
    }

    pub(super) fn congestion(&self) -> &Congestion {
        &self.shared.congestion
    }

    /// Answers all appends that wait with [`AppendError::ProducerFailed`], so that their publishers try again elsewhere.
    pub(super) fn give_up(&self, reason: &str) {
        self.shared.signals.give_up(reason);
    }

    /// What to report while appends wait; see [`Congestion::trouble`].
    pub(super) fn troubles(&self) -> Vec<HealthIssue> {
        let waiting = self.shared.congestion.trouble();
        waiting.map_or_else(Vec::new, |waiting| self.shared.findings.lock().complete(waiting))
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

impl Client {
    fn start(shared: &Arc<Shared>, number: u32) -> KafkaResult<Arc<Self>> {
        let is_large = shared.allows_large_batches.load(Ordering::Relaxed)
            && !shared.has_stalled.load(Ordering::Relaxed);
        let batch_bytes = if is_large { LARGE_BATCH_BYTES } else { SHARED_REQUEST_BYTES_MAX };
        let reports = Reports { number, batch_bytes, shared: Arc::clone(shared) };
        let settings = &shared.settings;
        let mut client = settings.client.clone().with_batch_bytes(batch_bytes);
        if settings.is_external && shared.has_stalled.load(Ordering::Relaxed) {
            client = client.with_socket_timeout(SLOW_LINK_TIMEOUT);
        }
        let (producer, end) =
            GaplessProducer::start(&client, &settings.role, settings.message_bytes_max, reports)?;
        Ok(Arc::new(Self { number, producer, end }))
    }
}

impl Shared {
    fn append(&self, partition: Partition, build: impl FnOnce(Sequence) -> Content, done: AppendDone) {
        let refused = |bytes, reason| AppendError::Refused { partition: partition.0, bytes, reason };
        let Some(lane) = self.lanes.get(usize::from(partition.0)) else {
            return self.signals.answer(done, refused(0, "the partition does not exist".to_owned()));
        };
        let mut lane = lane.lock();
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
        self.hand_over(partition, &mut lane);
        if sequence == 0 {
            // The pump may be dormant.
            self.signals.poke();
        }
    }

    /// Takes out all that waits, and answers it with `error`.
    fn refuse_waiting(&self, error: &AppendError) {
        let waiting: Vec<_> = self.lanes.iter().flat_map(|lane| lane.lock().give_up()).collect();
        waiting.into_iter().for_each(|append| self.answer(append, Err(error.clone())));
    }

    /// Gives the client what it may have.
    fn hand_over(&self, partition: Partition, lane: &mut Lane) {
        let Lane { queue, client: Some(client), timestamps, .. } = lane else { return };
        let id = i32::from(partition.0);
        let handed = queue.hand_over(self.pipeline.room(), Instant::now, |sequence, append| {
            let (producer, topic, number) = (&client.producer, &self.topic, sequence as usize);
            match &append.content {
                Content::Log { key: None, record } => producer.send(topic, id, number, record),
                Content::Log { key: Some(key), record } => {
                    producer.send_keyed(topic, id, number, key.topic.as_str(), record, key.deletes)
                }
                Content::External(record) => {
                    producer.send_external(topic, id, number, &**record, timestamps.of(&**record))
                }
            }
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

impl Reports {
    fn lane(&self, partition: i32) -> Option<(Partition, &Mutex<Lane>)> {
        let partition = Partition(u16::try_from(partition).ok()?);
        Some((partition, self.shared.lanes.get(usize::from(partition.0))?))
    }

    /// Kafka rejects a whole batch because of one invalid record. The next producer sends the records of that batch
    /// one at a time, and only a record that Kafka rejects alone is refused.
    fn handle_invalid_batch(
        &self,
        partition: Partition,
        lane: &Mutex<Lane>,
        sequence: u64,
        code: RDKafkaErrorCode,
    ) {
        let mut lane = lane.lock();
        if lane.client_number != self.number {
            return;
        }
        lane.client = None;
        let invalid = lane.queue.take_if_sent_alone(sequence);
        drop(lane);
        let reason =
            format!("each record that Kafka rejects delays the topic ({code}); see the dead letters");
        self.shared.findings.lock().failure = Some((Instant::now(), reason));
        self.shared.signals.replace(self.number, Cause::InvalidRecord);
        if let Some(append) = invalid {
            let error = AppendError::Refused {
                partition: partition.0,
                bytes: append.content.bytes(),
                reason: code.to_string(),
            };
            self.shared.answer(append, Err(error));
        }
    }
}

impl RecordReports for Reports {
    fn stored(&self, partition: i32, id: usize, offset: i64, append_time_ms: Option<u64>) {
        let Some((partition, lane)) = self.lane(partition) else { return };
        let mut lane = lane.lock();
        let append_time_ms = append_time_ms.filter(|_| offset >= 0);
        let offset = lane.queue.locate(offset);
        if lane.client_number == self.number {
            lane.queue.end_probe();
        }
        if let Some(append) = lane.queue.take(id as u64) {
            self.shared.hand_over(partition, &mut lane);
            drop(lane);
            if let (Some(direct), Content::Log { key: None, record }) =
                (self.shared.direct.get(), &append.content)
            {
                let stored = |append_time_ms| StoredRecord { offset, bytes: record.clone(), append_time_ms };
                direct.committed(partition, append_time_ms.map(stored));
            }
            self.shared.answer(append, Ok(offset));
        }
    }

    fn given_up(&self, partition: i32, id: usize, error: &KafkaError) {
        let Some((partition, lane)) = self.lane(partition) else { return };
        let code = error.rdkafka_error_code();
        if let Some(code) =
            code.filter(|code| self.shared.settings.is_external && INVALID_BATCH.contains(code))
        {
            return self.handle_invalid_batch(partition, lane, id as u64, code);
        }
        if code == Some(RDKafkaErrorCode::InvalidTimestamp) {
            self.shared.lanes.iter().for_each(|lane| lane.lock().timestamps.rejected());
        }
        let mut lane = lane.lock();
        let is_too_large = code == Some(RDKafkaErrorCode::MessageSizeTooLarge);
        if is_too_large {
            self.shared.allows_large_batches.store(false, Ordering::Relaxed);
        }
        // A smaller record may only have shared a request that was too large.
        let refused = lane.queue.bytes(id as u64).filter(|bytes| is_too_large && *bytes > self.batch_bytes);
        if let Some(bytes) = refused
            && let Some(append) = lane.queue.take(id as u64)
        {
            drop(lane);
            // Each one that Kafka refuses costs a producer.
            self.shared.record_bytes_max.fetch_min(bytes - 1, Ordering::Relaxed);
            let reason = format!("the record exceeds max.message.bytes of topic {}", self.shared.topic);
            self.shared.answer(append, Err(AppendError::Refused { partition: partition.0, bytes, reason }));
            return;
        }
        if lane.client.as_ref().is_some_and(|client| client.number == self.number) {
            lane.client = None;
        }
        drop(lane);
        self.failed(&error.to_string());
    }

    fn failed(&self, reason: &str) {
        let missing = missing_right(reason, "Write", &self.shared.topic);
        self.shared.signals.fail(self.number, missing.as_deref().unwrap_or(reason));
    }

    fn look(&self, statistics: &Statistics<'_>) {
        let requests = statistics.requests();
        self.shared.metrics.count(&requests);
        self.shared.pipeline.note_connections(requests.connections);
        let mut findings = self.shared.findings.lock();
        if !findings.standstills.is_empty() && !self.shared.signals.is_retired(self.number) {
            findings.leaderless = statistics.leaderless();
        }
    }
}

impl Lane {
    /// Takes out all that waits, for good.
    fn give_up(&mut self) -> Vec<Append> {
        self.producer += 1;
        self.producer_from = self.queue.next();
        self.queue.drain().collect()
    }
}

#[cfg(test)]
mod tests;
