//! A `read_committed` librdkafka consumer with the client settings of an inbound bridge.

use super::messages::Arrivals;
use super::topic::{MESSAGE_BYTES_MAX, PARTITIONS, Topic};
use super::{LATENCY_WARM_UP, TIMEOUT, fixed_rate_messages, p99_millis};
use anyhow::{Context, Result};
use rdkafka::consumer::Consumer as _;
use rdkafka::message::Headers;
use rdkafka::{Message, Offset, TopicPartitionList};
use std::collections::BTreeSet;
use std::hint::black_box;
use std::sync::Arc;
use std::time::Duration;
use tidemill_contract::config::Kafka;
use tidemill_kafka::{
    ClientSettings, Consumer, Fetch, Isolation, KafkaError, ReaderOptions, assigned_consumer,
};
use tokio::task::{block_in_place, spawn_blocking};

const OPTIONS: ReaderOptions<'static> = ReaderOptions {
    role: "bench",
    group: "bench",
    isolation: Isolation::Committed,
    message_bytes_max: MESSAGE_BYTES_MAX,
    fetch_wait: Duration::from_millis(100),
    fetch: Fetch::Much,
};
/// As in `broker/clients/kafka/src/bridge_consumer.rs`.
const PROPERTIES: [(&str, &str); 4] = [
    ("fetch.max.bytes", "1048576"),
    ("queued.max.messages.kbytes", "8192"),
    ("queued.min.messages", "30000"),
    ("fetch.queue.backoff.ms", "10"),
];

pub(super) struct PlainConsumer {
    client: Arc<Consumer>,
    arrivals: Arrivals,
    /// The partitions whose end was reached at least once.
    ended: BTreeSet<i32>,
}

impl PlainConsumer {
    /// Reads all partitions from the beginning.
    pub(super) fn start(topic: &Topic) -> Result<Self> {
        let mut kafka = Kafka::at(topic.servers.clone());
        kafka.client.extend(PROPERTIES.map(|(name, value)| (name.to_owned(), value.to_owned())));
        let client = assigned_consumer(&ClientSettings::new(&kafka, None), OPTIONS)?;
        let mut partitions = TopicPartitionList::new();
        for partition in 0..PARTITIONS {
            partitions.add_partition_offset(&topic.name, partition, Offset::Offset(0))?;
        }
        tidemill_kafka::connect_to_leader(client.client(), &topic.name, 0);
        client.assign(&partitions)?;
        Ok(Self { client, arrivals: Arrivals::new(), ended: BTreeSet::new() })
    }

    pub(super) fn allow_duplicates(mut self) -> Self {
        self.arrivals.allows_duplicates = true;
        self
    }

    /// Reads `messages`, and then continues to the end of the topic to find duplicates.
    pub(super) fn verify(&mut self, messages: usize) -> Result<()> {
        block_in_place(|| {
            self.receive(messages)?;
            while self.ended.len() < PARTITIONS as usize {
                self.poll()?;
            }
            Ok(())
        })
    }

    /// The latency p99 after a warm-up. `send` sends at the fixed rate for the given time.
    pub(super) async fn p99_millis<T>(
        mut self,
        duration: Duration,
        mut send: impl AsyncFnMut(Duration) -> Result<T>,
    ) -> Result<f64> {
        let mut latencies = Vec::new();
        for phase in [LATENCY_WARM_UP, duration] {
            let receiving =
                spawn_blocking(move || anyhow::Ok((self.receive(fixed_rate_messages(phase))?, self)));
            send(phase).await?;
            (latencies, self) = receiving.await??;
        }
        Ok(p99_millis(latencies))
    }

    fn receive(&mut self, messages: usize) -> Result<Vec<u32>> {
        let mut latencies = Vec::with_capacity(messages);
        while latencies.len() < messages {
            latencies.extend(
                self.poll().with_context(|| format!("after {} of {messages} records", latencies.len()))?,
            );
        }
        Ok(latencies)
    }

    fn poll(&mut self) -> Result<Option<u32>> {
        match self.client.poll(TIMEOUT).context("a record is missing")? {
            Ok(record) => {
                // librdkafka parses headers on first use.
                black_box(record.headers().map(|headers| headers.iter().count()));
                self.arrivals.verify(record.payload().unwrap_or_default())
            }
            Err(KafkaError::PartitionEOF(partition)) => {
                self.ended.insert(partition);
                Ok(None)
            }
            Err(error) => Err(error.into()),
        }
    }
}
