//! The read access to one topic, which its readers share: partition bounds and consumers.

use super::KafkaSettings;
use super::clients::SharedClients;
use super::consumers::{ConsumerSettings, Consumers};
use super::leaders::Leaders;
use super::metrics::KafkaMetrics;
use super::reader::KafkaReader;
use super::reader_slots::ReaderSlots;
use super::shared_query::SharedQuery;
use rdkafka::error::KafkaResult;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tidemill_core::partition::{Offset, Partition};
use tidemill_kafka::{end_offsets, missing_right, watermarks};
use tidemill_runtime::health::HealthIssues;
use tidemill_store::{Bounds, ReadError};
use tokio::sync::{Semaphore, watch};

/// The maximum number of concurrent end offset queries. While Kafka is unavailable, each blocks a thread for seconds.
const END_QUERIES_MAX: usize = 4;
/// How long an idle reader waits before it queries the end offset.
const END_QUERY_INTERVAL: Duration = Duration::from_secs(2);
/// Scales that interval with the number of partitions. A query is cheap, but all partitions can be idle at once.
const END_QUERY_INTERVAL_PER_PARTITION: Duration = Duration::from_millis(20);
/// How long a read waits for a topic that may just be being created.
const RELEASE_MAX: Duration = Duration::from_secs(2);

/// The partitions whose end offsets one request returns.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum EndQuery {
    Leader(i32),
    Partition(Partition),
}

pub(super) struct Source {
    topic: String,
    is_released: watch::Sender<bool>,
    clients: Arc<SharedClients>,
    watermarks: Arc<SharedQuery<Partition, KafkaResult<(i64, i64)>>>,
    end_offsets: Arc<SharedQuery<EndQuery, Arc<BTreeMap<u16, Offset>>>>,
    /// Empty unless the topic is the message log.
    pub(super) leaders: Arc<Leaders>,
    pub(super) slots: ReaderSlots,
    pub(super) end_queries: Semaphore,
    end_query_interval: Duration,
    /// Partitions that cannot be read now.
    pub(super) troubles: HealthIssues,
    /// True when the log is closed for good.
    closed: watch::Receiver<bool>,
}

impl Source {
    pub(super) fn new(
        settings: &Arc<KafkaSettings>,
        clients: Arc<SharedClients>,
        reading: ConsumerSettings,
        closed: watch::Receiver<bool>,
    ) -> Self {
        Self::of(settings, clients, Consumers::new(Arc::clone(settings), reading), closed)
    }

    /// For a topic that cannot be read before [`Self::release`].
    pub(super) fn unchecked(
        settings: &KafkaSettings,
        clients: Arc<SharedClients>,
        consumers: Consumers,
        closed: watch::Receiver<bool>,
    ) -> Self {
        Self { is_released: watch::Sender::new(false), ..Self::of(settings, clients, consumers, closed) }
    }

    fn of(
        settings: &KafkaSettings,
        clients: Arc<SharedClients>,
        consumers: Consumers,
        closed: watch::Receiver<bool>,
    ) -> Self {
        let query = {
            let (clients, topic) = (Arc::clone(&clients), consumers.topic().to_owned());
            move |partition: Partition| watermarks(&clients.probe(), &topic, partition.0.into())
        };
        let is_message_log = consumers.topic() == settings.topics.log();
        let leaders = if is_message_log { Arc::clone(&clients.log_leaders) } else { Arc::default() };
        let query_ends = {
            let (clients, leaders) = (Arc::clone(&clients), Arc::clone(&leaders));
            let topic = consumers.topic().to_owned();
            move |query| {
                let partitions = match query {
                    EndQuery::Leader(id) => leaders.partitions_of(id),
                    EndQuery::Partition(partition) => [partition.0].into(),
                };
                Arc::new(end_offsets(&clients.probe(), &topic, &partitions).unwrap_or_default())
            }
        };
        Self {
            topic: consumers.topic().to_owned(),
            is_released: watch::Sender::new(true),
            clients,
            watermarks: SharedQuery::new(query),
            end_offsets: SharedQuery::new(query_ends),
            leaders,
            slots: ReaderSlots::new(consumers),
            end_queries: Semaphore::new(END_QUERIES_MAX),
            end_query_interval: END_QUERY_INTERVAL
                .max(END_QUERY_INTERVAL_PER_PARTITION * u32::from(settings.partitioning.partition_count())),
            troubles: HealthIssues::default(),
            closed,
        }
    }

    pub(super) fn release(&self) {
        self.is_released.send_replace(true);
    }

    pub(super) fn topic(&self) -> &str {
        &self.topic
    }

    pub(super) fn metrics(&self) -> &KafkaMetrics {
        self.clients.metrics()
    }

    /// How long a reader that gets nothing waits before it asks whether there is more.
    pub(super) fn end_query_interval(&self) -> Duration {
        self.end_query_interval
    }

    pub(super) fn closed(&self) -> watch::Receiver<bool> {
        self.closed.clone()
    }

    pub(super) fn reader(self: &Arc<Self>, partition: Partition, from: Offset) -> KafkaReader {
        KafkaReader::new(Arc::clone(self), partition, from)
    }

    /// Replaces the consumers, for example because certificates have changed. Readers lose nothing and do not fail.
    pub(super) fn renew(&self) {
        self.slots.renew();
    }

    /// First offset and high watermark, asked from the leader.
    pub(super) async fn bounds(&self, partition: Partition) -> Result<Bounds, ReadError> {
        let unavailable = |reason: String| ReadError::Unavailable { partition: partition.0, reason };
        if *self.closed.borrow() {
            return Err(ReadError::Closed);
        }
        let mut released = self.is_released.subscribe();
        if tokio::time::timeout(RELEASE_MAX, released.wait_for(|released| *released)).await.is_err() {
            return Err(unavailable(format!("topic {} is not ready in Kafka", self.topic)));
        }
        let asking = self.watermarks.ask(partition);
        let (start, end) =
            asking.await.map_err(|_| ReadError::Closed)?.map_err(|error| unavailable(error.to_string()))?;
        match (u64::try_from(start), u64::try_from(end)) {
            (Ok(start), Ok(end)) => Ok(Bounds { start, end }),
            _ => Err(unavailable("Kafka did not return valid start and end offsets".to_owned())),
        }
    }

    /// The high watermark. It takes one request, which concurrent callers share.
    pub(super) async fn end_offset(&self, partition: Partition) -> Result<Offset, ReadError> {
        let is_open = !*self.closed.borrow() && *self.is_released.borrow();
        let query =
            self.leaders.leader_of(partition).map_or(EndQuery::Partition(partition), EndQuery::Leader);
        if is_open
            && let Ok(ends) = self.end_offsets.ask(query).await
            && let Some(end) = ends.get(&partition.0)
        {
            return Ok(*end);
        }
        // An error of any partition fails the shared request. This query also retries during a leader change.
        Ok(self.bounds(partition).await?.end)
    }

    /// The high watermarks that Kafka reports in time.
    pub(super) async fn ends(&self, partitions: BTreeSet<u16>) -> BTreeMap<u16, Offset> {
        let (clients, topic) = (Arc::clone(&self.clients), self.topic.clone());
        let query = move || end_offsets(&clients.probe(), &topic, &partitions).unwrap_or_default();
        tokio::task::spawn_blocking(query).await.unwrap_or_default()
    }

    /// Deletes the records below `floor`, which must not be beyond the end.
    pub(super) async fn trim(&self, partition: Partition, floor: Offset) -> Result<(), ReadError> {
        let Bounds { start, end } = self.bounds(partition).await?;
        if floor > end {
            return Err(ReadError::OutOfRange { partition: partition.0, offset: floor, start, end });
        }
        if floor <= start {
            return Ok(());
        }
        // In a topic that was made again these would be records that nobody has read.
        let confirmed = self.clients.confirm_topics().await;
        confirmed
            .map_err(|error| ReadError::Unavailable { partition: partition.0, reason: error.to_string() })?;
        let floor = i64::try_from(floor).unwrap_or(i64::MAX);
        let deleted = self.clients.admin().delete_records(&self.topic, partition.0.into(), floor).await;
        deleted.map_err(|error| {
            let reason = error.to_string();
            let missing = missing_right(&reason, "Delete", &self.topic);
            ReadError::Unavailable { partition: partition.0, reason: missing.unwrap_or(reason) }
        })
    }
}
