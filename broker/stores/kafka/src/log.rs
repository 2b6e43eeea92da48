//! One log in Kafka: a topic that this broker and others append to.

use super::KafkaSettings;
use super::clients::SharedClients;
use super::consumers::{ConsumerSettings, Consumers};
use super::direct::{DirectPath, Followers};
use super::index::KafkaIndex;
use super::producer::Appender;
use super::source::Source;
use futures::future::BoxFuture;
use rdkafka::error::KafkaResult;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tidemill_core::partition::{Offset, Partition};
use tidemill_kafka::Isolation;
use tidemill_runtime::health::HealthIssue;
use tidemill_store::Capabilities;
use tidemill_store::retained::{CompactedLog, CompactionKey, RETAINED_PARTITION};
use tidemill_store::{AppendDone, Bounds, BuildRecord, Log, LogReader, ReadError};
use tokio::sync::watch;
use tracing::warn;

/// How long Kafka holds a fetch that finds nothing. A partition that is added to a consumer waits for that fetch, so this
/// time is part of the pause in a handover or a failover.
const FETCH_WAIT: Duration = Duration::from_millis(50);
/// The same for the retained messages, whose only partition is read permanently.
const RETAINED_FETCH_WAIT: Duration = Duration::from_secs(1);

/// An append is done when all in-sync replicas have it. The producer never gives up: while Kafka is away appends wait.
pub(super) struct KafkaLog {
    appender: Appender,
    source: Arc<Source>,
    direct: Option<Arc<DirectPath>>,
    followers: OnceLock<Arc<Followers>>,
    /// What is trimmed with the log.
    index: Option<Arc<KafkaIndex>>,
}

impl KafkaLog {
    /// Starts to serve `topic`. Appends wait until [`Self::release`].
    pub(super) fn start(
        settings: &Arc<KafkaSettings>,
        topic: String,
        clients: Arc<SharedClients>,
    ) -> KafkaResult<Self> {
        let appender = Appender::start(Arc::clone(settings), topic.clone(), clients.metrics().clone())?;
        let fetch_wait = if topic == settings.topics.retained() { RETAINED_FETCH_WAIT } else { FETCH_WAIT };
        // It is written without transactions.
        let reading =
            ConsumerSettings { topic, role: "log-reader", isolation: Isolation::Uncommitted, fetch_wait };
        let source = Arc::new(Source::new(settings, clients, reading, appender.closings()));
        Ok(Self::new(appender, source))
    }

    /// Serves the topic of `consumers` from [`Self::release`] on. Until then appends wait and reads fail.
    pub(super) fn unchecked(
        settings: &Arc<KafkaSettings>,
        consumers: Consumers,
        clients: Arc<SharedClients>,
    ) -> KafkaResult<Self> {
        let appender =
            Appender::dormant(Arc::clone(settings), consumers.topic().to_owned(), clients.metrics().clone())?;
        let source = Arc::new(Source::unchecked(settings, clients, consumers, appender.closings()));
        Ok(Self::new(appender, source))
    }

    fn new(appender: Appender, source: Arc<Source>) -> Self {
        Self { appender, source, direct: None, followers: OnceLock::new(), index: None }
    }

    pub(super) fn with_direct_path(self, path: Arc<DirectPath>) -> Self {
        self.appender.offer_to(&path);
        Self { direct: Some(path), ..self }
    }

    /// The topic is valid, and the store has the current storage format.
    pub(super) fn release(&self) {
        self.appender.release();
        self.source.release();
    }

    /// Closes without waiting for Kafka: what it has not confirmed is answered `Closed`.
    pub(super) async fn abandon(&self) {
        self.appender.abandon();
        self.close().await;
    }

    /// Trims `index` with the log.
    pub(super) fn with_index(self, index: Arc<KafkaIndex>) -> Self {
        Self { index: Some(index), ..self }
    }

    /// Replaces the clients. Readers and appends go on where they are.
    pub(super) fn renew(&self) {
        self.appender.renew();
        self.source.renew();
    }

    pub(super) fn troubles(&self) -> Vec<HealthIssue> {
        self.appender.troubles().into_iter().chain(self.source.troubles.all()).collect()
    }

    /// Fails the appends that wait.
    pub(super) fn fail_pending(&self, reason: &str) {
        self.appender.fail_pending(reason);
    }

    /// True when the log is closed for good.
    pub(super) fn closings(&self) -> watch::Receiver<bool> {
        self.appender.closings()
    }

    /// Takes no more appends, and completes when what was taken is answered.
    pub(super) fn close(&self) -> BoxFuture<'static, ()> {
        self.appender.close();
        let mut closings = self.closings();
        Box::pin(async move {
            // An error means that the appender is gone, which is closed too.
            let _ = closings.wait_for(|closed| *closed).await;
        })
    }
}

impl Log for KafkaLog {
    fn append(&self, partition: Partition, build: BuildRecord<'_>, done: AppendDone) {
        self.appender.append(partition, None, build, done);
    }

    fn append_batch(
        &self,
        partition: Partition,
        build: &mut dyn FnMut(usize, tidemill_store::Sequence) -> bytes::Bytes,
        done: Vec<AppendDone>,
    ) {
        self.appender.append_batch(partition, build, done);
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities::EXTERNALLY_MANAGED
    }

    fn segment_age(&self) -> Option<Duration> {
        Some(tidemill_contract::topics::LOG_SEGMENT_AGE)
    }

    fn is_congested(&self) -> bool {
        self.appender.congestion().is_congested()
    }

    fn until_uncongested(&self) -> BoxFuture<'static, ()> {
        self.appender.congestion().until_uncongested()
    }

    fn reader(&self, partition: Partition, from: Offset) -> Box<dyn LogReader> {
        Box::new(self.source.reader(partition, from))
    }

    fn follower(&self, partition: Partition, from: Offset) -> Box<dyn LogReader> {
        match &self.direct {
            Some(path) => {
                self.followers.get_or_init(|| Followers::start(path, &self.source)).add(partition, from)
            }
            None => self.reader(partition, from),
        }
    }

    fn bounds(&self, partition: Partition) -> BoxFuture<'static, Result<Bounds, ReadError>> {
        let source = Arc::clone(&self.source);
        Box::pin(async move { source.bounds(partition).await })
    }

    fn end_offset(&self, partition: Partition) -> BoxFuture<'static, Result<Offset, ReadError>> {
        let source = Arc::clone(&self.source);
        Box::pin(async move { source.end_offset(partition).await })
    }

    fn trim(&self, partition: Partition, floor: Offset) -> BoxFuture<'static, Result<(), ReadError>> {
        let (source, index) = (Arc::clone(&self.source), self.index.clone());
        Box::pin(async move {
            source.trim(partition, floor).await?;
            if let Some(index) = index
                && let Err(error) = index.trim(partition, floor).await
            {
                warn!(partition = partition.0, %error, "cannot trim the queue index; retrying at the next trim");
            }
            Ok(())
        })
    }
}

impl CompactedLog for KafkaLog {
    fn append_keyed(&self, key: CompactionKey, build: BuildRecord<'_>, done: AppendDone) {
        self.appender.append(RETAINED_PARTITION, Some(Box::new(key)), build, done);
    }
}
