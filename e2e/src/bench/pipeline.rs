//! What Kafka's client library costs by itself: one producer and one consumer, with no broker of ours between them.

use super::pair::Pace;
use super::pairs::{Latencies, Outcome};
use super::process::own_cpu_micros;
use anyhow::{Context, Result, ensure};
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::config::FromClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer, ThreadedProducer};
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};

/// As many as a cluster has by default.
const PARTITIONS: i32 = 32;
/// About what the broker stores for a payload of 64 bytes.
const RECORD_BYTES: usize = 128;
/// For everything that Kafka does once.
const PATIENCE: Duration = Duration::from_secs(20);

/// Sends records for `duration` and reads them: at most the window of `pace` under way, or one per interval. Before that it
/// does the same for `warm_up`, without measuring.
///
/// # Errors
///
/// When a record is missing, or Kafka does not answer for 20 s.
pub async fn run(
    bootstrap_servers: &str,
    pace: Pace,
    warm_up: Duration,
    duration: Duration,
) -> Result<Outcome> {
    let topic = format!("bench.pipeline.{}.{:?}", std::process::id(), Instant::now());
    let topic: String =
        topic.chars().filter(|character| character.is_ascii_alphanumeric() || *character == '.').collect();
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", bootstrap_servers);
    let admin: AdminClient<DefaultClientContext> = config.create()?;
    let new = NewTopic::new(&topic, PARTITIONS, TopicReplication::Fixed(1));
    let options = AdminOptions::new().operation_timeout(Some(PATIENCE));
    for created in admin.create_topics([&new], &options).await? {
        created.map_err(|(topic, code)| anyhow::anyhow!("{topic}: {code}"))?;
    }
    let pipeline = Pipeline { config, topic: topic.clone(), pace };
    let outcome = tokio::task::spawn_blocking(move || {
        let (consumer, producer) = (pipeline.consumer()?, pipeline.producer()?);
        pipeline.run(&consumer, &producer, warm_up)?;
        pipeline.run(&consumer, &producer, duration)
    })
    .await?;
    admin.delete_topics(&[&topic], &options).await?;
    outcome
}

struct Pipeline {
    config: ClientConfig,
    topic: String,
    pace: Pace,
}

impl Pipeline {
    fn run(
        &self,
        consumer: &BaseConsumer,
        producer: &ThreadedProducer<DefaultProducerContext>,
        duration: Duration,
    ) -> Result<Outcome> {
        let window = match self.pace {
            Pace::Window(window) => usize::try_from(window)?,
            Pace::Every(_) => 1 << 20,
        };
        let (under_way, done) = sync_channel(window);
        let started = Instant::now();
        let before = own_cpu_micros();
        let latencies = std::thread::scope(|scope| {
            let reading = scope.spawn(move || read(consumer, &done, started));
            self.send(producer, &under_way, started, duration)?;
            drop(under_way);
            reading.join().expect("the reader does not panic")
        })?;
        let used = own_cpu_micros() - before;
        producer.flush(PATIENCE)?;
        let received = f64::from(u32::try_from(latencies.len()).context("a number of records")?);
        ensure!(received > 0.0, "nothing was sent");
        Ok(Outcome {
            received,
            cpu_micros: used / received,
            latencies: Latencies::new(latencies),
            acks: Latencies::default(),
        })
    }

    fn consumer(&self) -> Result<BaseConsumer> {
        let mut config = self.config.clone();
        config.set("group.id", "bench.unused").set("enable.auto.commit", "false");
        let consumer: BaseConsumer = config.create()?;
        let mut partitions = TopicPartitionList::new();
        for partition in 0..PARTITIONS {
            // Waits until the new partition has its leader.
            tidemill_kafka::watermarks(&consumer, &self.topic, partition)?;
            partitions.add_partition_offset(&self.topic, partition, Offset::Beginning)?;
        }
        consumer.assign(&partitions)?;
        Ok(consumer)
    }

    fn producer(&self) -> Result<ThreadedProducer<DefaultProducerContext>> {
        let mut config = self.config.clone();
        config.set("acks", "all").set("enable.idempotence", "true").set("linger.ms", "1");
        Ok(ThreadedProducer::from_config(&config)?)
    }

    fn send(
        &self,
        producer: &ThreadedProducer<DefaultProducerContext>,
        under_way: &SyncSender<()>,
        started: Instant,
        duration: Duration,
    ) -> Result<()> {
        let mut sent = 0_u32;
        while started.elapsed() < duration {
            if let Pace::Every(interval) = self.pace {
                std::thread::sleep((interval * sent).saturating_sub(started.elapsed()));
            }
            under_way.send(()).context("the reader has ended")?;
            let mut record = [b'x'; RECORD_BYTES];
            record[..8].copy_from_slice(&micros(started).to_le_bytes());
            let partition = i32::try_from(sent)? % PARTITIONS;
            let record = BaseRecord::<(), [u8]>::to(&self.topic).partition(partition).payload(&record[..]);
            producer.send(record).map_err(|(error, _)| error)?;
            sent += 1;
        }
        Ok(())
    }
}

/// Reads one record for each token of `under_way`, until the sender is done. Returns their latencies in µs.
fn read(consumer: &BaseConsumer, under_way: &Receiver<()>, started: Instant) -> Result<Vec<u32>> {
    let mut latencies = Vec::new();
    while under_way.recv().is_ok() {
        let record = consumer.poll(PATIENCE).context("no record for 20 s")??;
        let stamp =
            record.payload().and_then(|payload| payload.first_chunk()).context("a record with a time")?;
        let took = micros(started).saturating_sub(u64::from_le_bytes(*stamp));
        latencies.push(u32::try_from(took).unwrap_or(u32::MAX));
    }
    Ok(latencies)
}

fn micros(since: Instant) -> u64 {
    u64::try_from(since.elapsed().as_micros()).unwrap_or(u64::MAX)
}
