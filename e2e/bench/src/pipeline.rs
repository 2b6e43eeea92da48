//! What Kafka's client library costs by itself: one producer and one consumer, with no broker of ours between them.

use crate::kafka::{Kafka, Sample};
use crate::pair::{Pace, WARM_UP_MICROS};
use crate::pairs::Outcome;
use crate::threads::Threads;
use anyhow::{Context, Result, ensure};
use bytes::{Buf, BufMut};
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};
use std::sync::Barrier;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};
use tidemill_e2e::latencies::Latencies;
use tidemill_e2e::processes::unique;
use tidemill_e2e::usage::own_cpu_micros;

/// As many as a cluster has by default.
pub(crate) const PARTITIONS: u16 = 32;
/// About what the broker stores for a payload of 64 bytes.
pub(crate) const RECORD_BYTES: usize = 128;
/// For everything that Kafka does once.
const PATIENCE: Duration = Duration::from_secs(20);

/// Sends records for `duration` and reads them: at most the window of `pace` under way, or one per interval. Before that it
/// does the same for `warm_up`, without measuring.
///
/// # Errors
///
/// When a record is missing, or Kafka does not answer for 20 s.
pub(crate) async fn run(kafka: &Kafka, pace: Pace, warm_up: Duration, duration: Duration) -> Result<Sample> {
    let topic = create_topic(kafka).await?;
    let pipeline = Pipeline { config: config(kafka), topic: topic.clone(), pace };
    let sample = tokio::task::block_in_place(|| {
        let (consumer, producer) = (pipeline.consumer()?, pipeline.producer()?);
        pipeline.run(kafka, &consumer, &producer, warm_up)?;
        pipeline.run(kafka, &consumer, &producer, duration)
    });
    admin(kafka)?.delete_topics(&[&topic], &admin_options()).await?;
    sample
}

/// Creates a topic with [`PARTITIONS`] partitions, and returns its name.
pub(crate) async fn create_topic(kafka: &Kafka) -> Result<String> {
    let (topic, in_sync) = (unique("bench.pipeline"), kafka.min_in_sync_replicas().to_string());
    let new = NewTopic::new(&topic, PARTITIONS.into(), TopicReplication::Fixed(kafka.replicas.into()))
        .set("min.insync.replicas", &in_sync);
    for created in admin(kafka)?.create_topics([&new], &admin_options()).await? {
        created.map_err(|(topic, code)| anyhow::anyhow!("{topic}: {code}"))?;
    }
    Ok(topic)
}

fn config(kafka: &Kafka) -> ClientConfig {
    ClientConfig::new().set("bootstrap.servers", &kafka.servers).clone()
}

/// No admin client exists during a measurement, because its threads would be counted.
fn admin(kafka: &Kafka) -> Result<AdminClient<DefaultClientContext>> {
    Ok(config(kafka).create()?)
}

fn admin_options() -> AdminOptions {
    AdminOptions::new().operation_timeout(Some(PATIENCE))
}

struct Pipeline {
    config: ClientConfig,
    topic: String,
    pace: Pace,
}

impl Pipeline {
    fn run(
        &self,
        kafka: &Kafka,
        consumer: &BaseConsumer,
        producer: &BaseProducer,
        duration: Duration,
    ) -> Result<Sample> {
        let window = match self.pace {
            Pace::Window(window) => usize::try_from(window)?,
            Pace::Every(_) => 1 << 20,
        };
        let (under_way, done) = sync_channel(window);
        let own_threads = || Threads::read(&[std::process::id()]);
        let (kafka_before, threads_before) = (kafka.threads()?, own_threads()?);
        let (cpu_before, started) = (own_cpu_micros(), Instant::now());
        // The counters of a thread are readable only until it exits.
        let measured = Barrier::new(3);
        let (read, used, threads, sent) = std::thread::scope(|scope| {
            // `poll` spins during the last millisecond of its timeout, so one call handles all delivery reports.
            scope.spawn(|| {
                producer.poll(duration);
                measured.wait();
            });
            let sender = scope.spawn(|| {
                let sent = self.send(producer, &under_way, started, duration);
                measured.wait();
                sent
            });
            let read = read(consumer, done, started);
            let (used, threads) = (own_cpu_micros() - cpu_before, own_threads());
            measured.wait();
            (read, used, threads, sender.join().expect("the sender does not panic"))
        });
        let kafka = kafka.usage_since(kafka_before)?;
        let (received, latencies) = sent.and(read)?;
        producer.flush(PATIENCE)?;
        let outcome =
            Outcome { received, cpu_micros: used / received, latencies, acks: Latencies::default() };
        Ok(Sample { outcome, wake_ups: threads?.since(&threads_before).wake_ups, kafka })
    }

    fn consumer(&self) -> Result<BaseConsumer> {
        let mut config = self.config.clone();
        config.set("group.id", "bench.unused").set("enable.auto.commit", "false");
        let consumer: BaseConsumer = config.create()?;
        let mut partitions = TopicPartitionList::new();
        for partition in 0..i32::from(PARTITIONS) {
            // Waits until the new partition has its leader.
            tidemill_kafka::watermarks(&consumer, &self.topic, partition)?;
            partitions.add_partition_offset(&self.topic, partition, Offset::Beginning)?;
        }
        consumer.assign(&partitions)?;
        Ok(consumer)
    }

    fn producer(&self) -> Result<BaseProducer> {
        let mut config = self.config.clone();
        config.set("acks", "all").set("enable.idempotence", "true").set("linger.ms", "1");
        Ok(config.create()?)
    }

    /// A record starts with a timestamp and a count. The count is the total in the last record, and 0 in all others.
    fn send(
        &self,
        producer: &BaseProducer,
        under_way: &SyncSender<()>,
        started: Instant,
        duration: Duration,
    ) -> Result<()> {
        let (mut sent, mut is_last) = (0_u32, false);
        // The channel closes if the reader fails.
        while !is_last && under_way.send(()).is_ok() {
            if let Pace::Every(interval) = self.pace {
                // The timers of the MQTT publishers also have a resolution of 1 ms.
                let due = Duration::from_millis((interval * sent).as_millis().try_into()?);
                std::thread::sleep(due.saturating_sub(started.elapsed()));
            }
            sent += 1;
            is_last = started.elapsed() >= duration;
            let mut record = [b'x'; RECORD_BYTES];
            let mut header = &mut record[..];
            header.put_u64(micros(started));
            header.put_u32(if is_last { sent } else { 0 });
            let partition = i32::try_from(sent)? % i32::from(PARTITIONS);
            let record = BaseRecord::<(), [u8]>::to(&self.topic).partition(partition).payload(&record[..]);
            producer.send(record).map_err(|(error, _)| error)?;
        }
        Ok(())
    }
}

/// Reads all records, and returns their number and latencies. Each record frees one slot of `under_way`.
fn read(consumer: &BaseConsumer, under_way: Receiver<()>, started: Instant) -> Result<(f64, Latencies)> {
    let (mut received, mut total, mut latencies) = (0, 0, Vec::new());
    while total == 0 || received < total {
        let record = consumer.poll(PATIENCE).context("no record for 20 s")??;
        let mut header = record.payload().unwrap_or_default();
        let created = header.try_get_u64()?;
        total += header.try_get_u32()?;
        received += 1;
        if created >= WARM_UP_MICROS {
            latencies.push(u32::try_from(micros(started).saturating_sub(created)).unwrap_or(u32::MAX));
        }
        ensure!(under_way.try_recv().is_ok(), "the consumer received a duplicate record");
    }
    Ok((received.into(), Latencies::new(latencies)))
}

fn micros(since: Instant) -> u64 {
    u64::try_from(since.elapsed().as_micros()).unwrap_or(u64::MAX)
}
