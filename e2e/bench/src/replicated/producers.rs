//! The acknowledgment latency of the two Kafka producers without a broker.

use crate::kafka::Kafka;
use crate::pair::WARM_UP_MICROS;
use crate::pipeline::{self, PARTITIONS, RECORD_BYTES};
use anyhow::{Context, Result, anyhow};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant, UNIX_EPOCH};
use tidemill_core::partition::Partition;
use tidemill_e2e::connection::PATIENCE;
use tidemill_e2e::latencies::Latencies;
use tidemill_kafka::{ClientSettings, ExternalRecord, GaplessProducer, KafkaError, RecordReports};
use tidemill_store::AppendDone;
use tidemill_store_kafka::TopicWriter;

const VALUE: &[u8] = &[b'x'; RECORD_BYTES];
const BATCH_BYTES_MAX: usize = 1_000_000;
/// A producer blocks when this many acknowledgments are unread.
const ACKS_MAX: usize = 1 << 16;

/// The number of a record, and the time of its acknowledgment.
type Ack = Result<(usize, Instant)>;

/// Both producers write to the same topic.
pub(super) struct Producers {
    acks: Receiver<Ack>,
    reports: Reports,
    topic: String,
    native: TopicWriter,
    librdkafka: GaplessProducer<Reports>,
}

impl Producers {
    pub(super) async fn start(kafka: &Kafka) -> Result<Self> {
        let topic = pipeline::create_topic(kafka).await?;
        let client = ClientSettings::new(&tidemill_contract::config::Kafka::at(&kafka.servers), None);
        let (sender, acks) = sync_channel(ACKS_MAX);
        let reports = Reports(sender);
        let (librdkafka, _) = GaplessProducer::start(&client, "bench", BATCH_BYTES_MAX, reports.clone())?;
        let native = TopicWriter::start(client, "bench", &topic, PARTITIONS, BATCH_BYTES_MAX)?;
        Ok(Self { acks, reports, topic, native, librdkafka })
    }

    pub(super) fn native(&self, rate: u32, duration: Duration) -> Result<Latencies> {
        let record: Arc<dyn ExternalRecord> = Arc::new(Record(UNIX_EPOCH.elapsed()?.as_millis().try_into()?));
        self.run(rate, duration, |partition, id| {
            let reports = self.reports.clone();
            let done: AppendDone = Box::new(move |result| match result {
                Ok(_) => reports.acknowledge(id),
                Err(error) => reports.failed(&error.to_string()),
            });
            self.native.write(Partition(partition), Arc::clone(&record), done);
            Ok(())
        })
    }

    pub(super) fn librdkafka(&self, rate: u32, duration: Duration) -> Result<Latencies> {
        self.run(rate, duration, |partition, id| {
            self.librdkafka.send(&self.topic, partition.into(), id, VALUE)?;
            Ok(())
        })
    }

    fn run(
        &self,
        rate: u32,
        duration: Duration,
        send: impl Fn(u16, usize) -> Result<()>,
    ) -> Result<Latencies> {
        let started = Instant::now();
        let (mut sent, mut acks) = (Vec::<Instant>::new(), Vec::<Ack>::new());
        for partition in (0..PARTITIONS).cycle().take_while(|_| started.elapsed() < duration) {
            // The timers of the MQTT publishers also have a resolution of 1 ms.
            let due = Duration::from_millis(sent.len() as u64 * 1_000 / u64::from(rate));
            std::thread::sleep(due.saturating_sub(started.elapsed()));
            sent.push(Instant::now());
            send(partition, sent.len() - 1)?;
            acks.extend(self.acks.try_iter());
        }
        while acks.len() < sent.len() {
            acks.push(self.acks.recv_timeout(PATIENCE).context("no acknowledgment for 20 s")?);
        }
        let mut micros = Vec::new();
        for ack in acks {
            let (id, time) = ack?;
            if sent[id] - started >= Duration::from_micros(WARM_UP_MICROS) {
                micros.push(u32::try_from((time - sent[id]).as_micros())?);
            }
        }
        Ok(Latencies::new(micros))
    }
}

#[derive(Clone)]
struct Reports(SyncSender<Ack>);

impl Reports {
    fn acknowledge(&self, id: usize) {
        drop(self.0.send(Ok((id, Instant::now()))));
    }
}

impl RecordReports for Reports {
    fn stored(&self, _: i32, id: usize, _: i64, _: Option<u64>) {
        self.acknowledge(id);
    }

    fn given_up(&self, _: i32, _: usize, error: &KafkaError) {
        self.failed(&error.to_string());
    }

    fn failed(&self, reason: &str) {
        drop(self.0.send(Err(anyhow!("the producer failed: {reason}"))));
    }
}

/// Contains the timestamp in milliseconds.
struct Record(i64);

impl ExternalRecord for Record {
    fn key(&self) -> Option<&[u8]> {
        None
    }

    fn value(&self) -> Option<&[u8]> {
        Some(VALUE)
    }

    fn timestamp_ms(&self) -> i64 {
        self.0
    }

    fn for_each_header(&self, _: &mut dyn FnMut(&str, &[u8])) {}

    fn bytes(&self) -> usize {
        RECORD_BYTES + 100
    }
}
