//! The same load with a plain Kafka producer and consumer, on one partition.

use super::load::{self, APPENDED, BATCH, Check, READER, ROUND, SENDERS};
use crate::table::Figure;
use anyhow::{Context, Result, anyhow};
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::producer::{BaseRecord, DeliveryResult, ProducerContext, ThreadedProducer};
use rdkafka::{ClientConfig, ClientContext, Message, Offset, TopicPartitionList};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::{Duration, Instant};
use tidemill_e2e::connection::PATIENCE;
use tidemill_e2e::processes::unique;

pub(super) async fn run(servers: &str, count: usize) -> Result<Vec<Figure>> {
    let (topic, mut config) = (unique("bench.plain"), ClientConfig::new());
    config.set("bootstrap.servers", servers);
    let admin: AdminClient<DefaultClientContext> = config.create()?;
    let options = AdminOptions::new().operation_timeout(Some(PATIENCE));
    for created in
        admin.create_topics([&NewTopic::new(&topic, 1, TopicReplication::Fixed(1))], &options).await?
    {
        created.map_err(|(topic, code)| anyhow!("{topic}: {code}"))?;
    }
    let figures = tokio::task::block_in_place(|| {
        let mut reading = config.clone();
        // By default a consumer whose queue was full pauses for a second.
        reading
            .set("group.id", "bench.unused")
            .set("enable.auto.commit", "false")
            .set("fetch.queue.backoff.ms", "1");
        let consumer: BaseConsumer = reading.create()?;
        // Waits until the new partition has its leader.
        tidemill_kafka::watermarks(&consumer, &topic, 0)?;
        let mut figures = vec![produce(config, &topic, count)?];
        figures.extend(load::percentiles(READER, &consume(&consumer, &topic, count)?));
        Ok(figures)
    });
    admin.delete_topics(&[&topic], &options).await?;
    figures
}

/// Reports the last record of each batch, whose opaque value is 1. The consumer notices a record that has failed.
struct Batches(SyncSender<()>);

impl ClientContext for Batches {}

impl ProducerContext for Batches {
    type DeliveryOpaque = usize;

    fn delivery(&self, _: &DeliveryResult<'_>, is_last: usize) {
        if is_last == 1 {
            let _ = self.0.try_send(());
        }
    }
}

fn produce(mut config: ClientConfig, topic: &str, count: usize) -> Result<Figure> {
    config.set("acks", "all").set("enable.idempotence", "true").set("linger.ms", "1");
    let (report, done) = sync_channel(SENDERS);
    let producer: ThreadedProducer<Batches> = config.create_with_context(Batches(report))?;
    let send = |payload: &[u8], is_last: bool| {
        let record = BaseRecord::<(), _, _>::with_opaque_to(topic, usize::from(is_last));
        producer.send(record.partition(0).payload(payload)).map_err(|(error, _)| error)
    };
    send(b"connects, and gets a producer id", true)?;
    done.recv_timeout(PATIENCE)?;
    let started = Instant::now();
    for round in 0..count / ROUND {
        for sender in 0..SENDERS {
            if round > 0 {
                done.recv_timeout(PATIENCE)?;
            }
            (1..)
                .zip(load::batch(sender, round))
                .try_for_each(|(number, payload)| send(&payload, number == BATCH))?;
        }
    }
    (0..SENDERS).try_for_each(|_| done.recv_timeout(PATIENCE))?;
    Ok(load::rate(APPENDED, count, started.elapsed()))
}

fn consume(consumer: &BaseConsumer, topic: &str, count: usize) -> Result<Vec<Duration>> {
    let mut partitions = TopicPartitionList::new();
    partitions.add_partition_offset(topic, 0, Offset::Offset(1))?;
    consumer.assign(&partitions)?;
    let (mut check, mut times) = (Check::default(), Vec::new());
    while check.count() < count {
        let started = Instant::now();
        let records = (0..BATCH).map(|_| Ok(consumer.poll(PATIENCE).context("no record for 20 s")??));
        let records = records.collect::<Result<Vec<_>>>()?;
        times.push(started.elapsed());
        records.iter().try_for_each(|record| check.message(record.payload().unwrap_or_default()))?;
    }
    Ok(times)
}
