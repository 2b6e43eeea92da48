//! A producer whose records are stored in the order in which it gets them, without a gap.

use crate::context::Context;
use crate::external::{ExternalRecord, to_base_record};
use crate::producer::durable;
use crate::settings::ClientSettings;
use crate::statistics::Statistics;
use rdkafka::ClientContext;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::message::Message;
use rdkafka::message::{Header, OwnedHeaders, Timestamp};
use rdkafka::producer::{
    BaseProducer, BaseRecord, DeliveryResult, Producer as _, ProducerContext, PurgeConfig,
};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The header that has the record of a deletion.
pub const RECORD_HEADER: &str = "tidemill-record";
/// Most bytes that small records share in one request. A larger record has a request of its own, so that Kafka refuses it
/// alone if it is too large.
pub const SHARED_REQUEST_BYTES_MAX: usize = 256 << 10;

/// How long the first record of a request waits for others.
pub const LINGER: Duration = Duration::from_millis(1);

/// While so many records of a partition are sent and not confirmed, the client library sends no more of it. If it has more
/// by then, and room on the connection, its thread spins until Kafka answers: callers keep them back.
pub const UNCONFIRMED_RECORDS_MAX: usize = 5;

/// How long the thread for reports waits at a time.
const POLL_MAX: Duration = Duration::from_secs(1);
/// How late the kernel may end that wait. The client library rounds it down to milliseconds and spins for the rest, unless it
/// wakes late. A report wakes the thread at once.
const POLL_SLACK_NANOS: u64 = 10_000_000;

/// Learns what becomes of the records of a [`GaplessProducer`], on a thread of that producer. `id` is what
/// [`GaplessProducer::send`] got.
pub trait RecordReports: Send + Sync + 'static {
    /// All in-sync replicas have the record. `offset` is negative if Kafka does not tell it: it had the record already when
    /// a request was repeated. `append_time_ms` is the `LogAppendTime`, if Kafka reports one.
    fn stored(&self, partition: i32, id: usize, offset: i64, append_time_ms: Option<u64>);

    /// The producer gave the record up. It may be stored all the same.
    fn given_up(&self, partition: i32, id: usize, error: &KafkaError);

    /// The producer failed and stores nothing any more.
    fn failed(&self, reason: &str);

    /// Comes each second.
    fn look(&self, _: &Statistics<'_>) {}
}

/// Stores records in the order of the calls, without a gap in any partition. While Kafka is away they wait. If Kafka
/// refuses one for good, the producer fails with it, and nothing behind it is stored.
///
/// Dropping it gives up what it has not sent. Its connections and threads end within about two seconds; nobody waits for
/// them.
pub struct GaplessProducer<R: RecordReports> {
    // Dropped before `_ending`, so that it is the thread for reports that closes the client: this can take a second.
    client: Arc<BaseProducer<Reporting<R>>>,
    _ending: Ending,
}

/// Whether all threads and connections of a producer that was dropped are gone.
#[derive(Clone, Default)]
pub struct ProducerEnd(Arc<AtomicBool>);

struct Ending(Arc<AtomicBool>);

impl<R: RecordReports> GaplessProducer<R> {
    /// Starts the client. Kafka need not be there.
    ///
    /// # Errors
    ///
    /// If librdkafka cannot start the client, or there is no thread for it.
    pub fn start(
        settings: &ClientSettings,
        role: &str,
        message_bytes_max: usize,
        reports: R,
    ) -> KafkaResult<(Self, ProducerEnd)> {
        let mut config = durable(settings, role, message_bytes_max);
        config
            .set("message.timeout.ms", "0")
            .set("enable.gapless.guarantee", "true")
            .set("linger.ms", LINGER.as_millis().to_string())
            .set("batch.size", SHARED_REQUEST_BYTES_MAX.to_string())
            // The caller bounds what it hands over.
            .set("queue.buffering.max.messages", "0")
            .set("queue.buffering.max.kbytes", i32::MAX.to_string())
            // Kafka answers before the connection is given up. Repeating a request stores nothing twice.
            .set("request.timeout.ms", "8000")
            .set("socket.connection.setup.timeout.ms", "10000")
            .set("reconnect.backoff.max.ms", "1000")
            .set("statistics.interval.ms", "1000");
        let reporting = Reporting { context: settings.context(), reports };
        let client: Arc<BaseProducer<_>> = config.create(reporting)?;
        let (ending, ended) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicBool::new(false)));
        let (polled, is_ending, has_ended) = (Arc::clone(&client), Arc::clone(&ending), Arc::clone(&ended));
        std::thread::Builder::new()
            .name("kafka-reports".to_owned())
            .spawn(move || {
                tidemill_runtime::platform::set_timer_slack(POLL_SLACK_NANOS);
                poll_until_ending(&polled, &is_ending);
                drop(polled);
                has_ended.store(true, Ordering::Release);
            })
            .map_err(|error| {
                KafkaError::ClientCreation(format!("cannot start the delivery report thread: {error}"))
            })?;
        Ok((Self { client, _ending: Ending(ending) }, ProducerEnd(ended)))
    }

    /// As [`crate::connect_to_leader`].
    pub fn connect_to_leader(&self, topic: &str, partition: i32) {
        crate::connect_to_leader(self.client.client(), topic, partition);
    }

    /// Takes a copy of `record`. Never waits.
    ///
    /// # Errors
    ///
    /// The producer failed, or does not know the partition. It did not take the record.
    pub fn send(&self, topic: &str, partition: i32, id: usize, record: &[u8]) -> KafkaResult<()> {
        let outgoing =
            BaseRecord::<(), [u8], _>::with_opaque_to(topic, id).partition(partition).payload(record);
        self.client.send(outgoing).map_err(|(error, _)| error)
    }

    /// As [`Self::send`], with a key and headers. Without `timestamp_ms`, the record gets the current time.
    ///
    /// # Errors
    ///
    /// As [`Self::send`].
    pub fn send_external(
        &self,
        topic: &str,
        partition: i32,
        id: usize,
        record: &dyn ExternalRecord,
        timestamp_ms: Option<i64>,
    ) -> KafkaResult<()> {
        let outgoing = to_base_record(topic, partition, record, timestamp_ms, id);
        self.client.send(outgoing).map_err(|(error, _)| error)
    }

    /// As [`Self::send`], for a compacted topic. If the record `deletes` its key it travels in a header, because Kafka knows a
    /// deletion by its missing value.
    ///
    /// # Errors
    ///
    /// As [`Self::send`].
    pub fn send_keyed(
        &self,
        topic: &str,
        partition: i32,
        id: usize,
        key: &(impl AsRef<[u8]> + ?Sized),
        record: &[u8],
        deletes: bool,
    ) -> KafkaResult<()> {
        let outgoing =
            BaseRecord::<[u8], [u8], _>::with_opaque_to(topic, id).partition(partition).key(key.as_ref());
        let outgoing = if deletes {
            outgoing.headers(OwnedHeaders::new().insert(Header { key: RECORD_HEADER, value: Some(record) }))
        } else {
            outgoing.payload(record)
        };
        self.client.send(outgoing).map_err(|(error, _)| error)
    }
}

fn poll_until_ending<R: RecordReports>(producer: &BaseProducer<Reporting<R>>, is_ending: &AtomicBool) {
    let Reporting { context, reports } = &**producer.context();
    let mut has_failed = false;
    while !is_ending.load(Ordering::Acquire) {
        producer.poll(POLL_MAX);
        context.rebootstrap_if_needed(producer.client());
        // The error callback gets the code of the cause, so it cannot recognize a fatal error.
        if !has_failed && let Some((_, reason)) = producer.client().fatal_error() {
            has_failed = true;
            reports.failed(&reason);
        }
    }
}

impl<R: RecordReports> Drop for GaplessProducer<R> {
    fn drop(&mut self) {
        // At once: until the thread for reports sees the end, the client would go on sending.
        self.client.purge(PurgeConfig::default().queue().inflight().non_blocking());
    }
}

impl Drop for Ending {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
    }
}

impl ProducerEnd {
    pub(crate) fn set(&self) {
        self.0.store(true, Ordering::Release);
    }

    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }
}

/// Passes reports to their receiver and everything else to the common context.
struct Reporting<R> {
    context: Context,
    reports: R,
}

impl<R: RecordReports> ClientContext for Reporting<R> {
    fn log(&self, level: RDKafkaLogLevel, facility: &str, message: &str) {
        self.context.log(level, facility, message);
    }

    fn stats_raw(&self, statistics: &[u8]) {
        self.reports.look(&Statistics(statistics));
    }

    fn error(&self, error: KafkaError, reason: &str) {
        self.context.error(error, reason);
    }
}

impl<R: RecordReports> ProducerContext for Reporting<R> {
    // A number and no pointer: nothing is allocated for a record.
    type DeliveryOpaque = usize;

    fn delivery(&self, result: &DeliveryResult<'_>, id: usize) {
        match result {
            Ok(message) => {
                let append_time_ms = match message.timestamp() {
                    Timestamp::LogAppendTime(time) => time.try_into().ok(),
                    Timestamp::CreateTime(_) | Timestamp::NotAvailable => None,
                };
                self.reports.stored(message.partition(), id, message.offset(), append_time_ms);
            }
            Err((error, message)) => self.reports.given_up(message.partition(), id, error),
        }
    }
}
