//! The librdkafka consumers of the baselines.

use super::{MESSAGE_BYTES_MAX, Topic};
use anyhow::Result;
use rdkafka::consumer::{BaseConsumer, Consumer as _, ConsumerContext};
use rdkafka::message::Headers;
use rdkafka::{Message, Offset, TopicPartitionList};
use std::hint::black_box;
use std::sync::Arc;
use std::time::Duration;
use tidemill_e2e::kafka::client_config;
use tidemill_kafka::{Fetch, Isolation, KafkaError, ReaderOptions, assigned_consumer};
use tidemill_load::inbox::Inbox;
use tidemill_load::messages::Stamp;
use tokio::task::{JoinHandle, spawn_blocking};

/// After this time without a record, the consumer has reached the end of the topic.
const POLL: Duration = Duration::from_millis(500);
const BRIDGE_OPTIONS: ReaderOptions<'static> = ReaderOptions {
    role: "bench",
    group: "bench",
    isolation: Isolation::Committed,
    message_bytes_max: MESSAGE_BYTES_MAX,
    fetch_wait: Duration::from_millis(100),
    fetch: Fetch::Much,
};
/// As in `broker/clients/kafka/src/bridge_consumer.rs`.
const BRIDGE_PROPERTIES: [(&str, &str); 4] = [
    ("fetch.max.bytes", "1048576"),
    ("queued.max.messages.kbytes", "8192"),
    ("queued.min.messages", "30000"),
    ("fetch.queue.backoff.ms", "10"),
];

impl Topic {
    /// A consumer with the defaults of librdkafka and `properties`. It reads all partitions from the beginning.
    pub(crate) fn plain_consumer(&self, properties: &[(&str, &str)]) -> Result<BaseConsumer> {
        let mut config = client_config(&self.servers);
        for (name, value) in
            [("group.id", "bench.unused"), ("enable.auto.commit", "false")].iter().chain(properties)
        {
            config.set(*name, *value);
        }
        let consumer = config.create()?;
        self.assign(&consumer).map(|()| consumer)
    }

    fn assign<C: ConsumerContext>(&self, consumer: &BaseConsumer<C>) -> Result<()> {
        let mut partitions = TopicPartitionList::new();
        for partition in 0..self.partitions.into() {
            partitions.add_partition_offset(&self.name, partition, Offset::Offset(0))?;
        }
        tidemill_kafka::connect_to_leader(consumer.client(), &self.name, 0);
        Ok(consumer.assign(&partitions)?)
    }
}

/// A thread that passes the records of a topic to an inbox, until this value is dropped.
pub(crate) struct Consumer {
    pub(crate) inbox: Arc<Inbox>,
    is_running: Arc<()>,
    thread: JoinHandle<()>,
}

impl Consumer {
    /// A `read_committed` consumer with the client settings of an inbound bridge.
    pub(crate) fn like_bridge(topic: &Topic, inbox: Arc<Inbox>) -> Result<Self> {
        let client = assigned_consumer(&topic.client_settings(&BRIDGE_PROPERTIES), BRIDGE_OPTIONS)?;
        topic.assign(&client)?;
        Ok(Self::start(client, inbox, drop))
    }

    pub(crate) fn start<C: ConsumerContext + 'static>(
        client: Arc<BaseConsumer<C>>,
        inbox: Arc<Inbox>,
        on_record: impl Fn(Stamp) + Send + 'static,
    ) -> Self {
        let is_running = Arc::new(());
        let (running, own_inbox) = (Arc::downgrade(&is_running), Arc::clone(&inbox));
        let read = move |inbox: &Inbox| loop {
            match client.poll(POLL) {
                None if running.strong_count() == 0 => return anyhow::Ok(()),
                None | Some(Err(KafkaError::PartitionEOF(_))) => {}
                Some(record) => {
                    let record = record?;
                    // librdkafka parses headers on first use.
                    black_box(record.headers().map(|headers| headers.iter().count()));
                    on_record(inbox.record(0, record.payload().unwrap_or_default())?);
                }
            }
        };
        let thread = spawn_blocking(move || read(&own_inbox).unwrap_or_else(|error| own_inbox.fail(error)));
        Self { inbox, is_running, thread }
    }

    /// Waits for `total` records, and then continues to the end of the topic to find duplicates.
    pub(crate) async fn verify(self, total: u64) -> Result<()> {
        self.inbox.wait_for(total).await?;
        drop(self.is_running);
        self.thread.await?;
        self.inbox.wait_for(total).await.map(drop)
    }
}
