//! The logs and the state in Kafka. Each log is a topic: `<prefix>.log` and `<prefix>.backlog` for the cluster, and
//! `<prefix>.stream-<name>` for a stream. The state is in `<prefix>.state`, retained messages are in `<prefix>.retained`.

mod clients;
mod consumers;
mod direct;
mod index;
mod leaders;
mod log;
mod metrics;
mod producer;
mod reach;
mod reader;
mod reader_slots;
mod renewal;
mod retained;
mod shared_query;
mod source;
mod state;
mod streams;
mod topic_check;
mod topic_ids;
mod topic_watch;

use clients::SharedClients;
pub use direct::{DirectPath, Offer};
use futures::future::BoxFuture;
use index::KafkaIndex;
use log::KafkaLog;
pub use metrics::KafkaMetrics;
pub use producer::TopicWriter;
use prometheus::Registry;
use rdkafka::error::KafkaError;
use reach::AvailabilityMonitor;
use renewal::Renewal;
use state::installation::InstallationCheck;
use state::{StateTopic, migrate};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use streams::StreamTopics;
use tidemill_contract::config::{Kafka, default_partition_groups};
use tidemill_contract::names::Topics;
use tidemill_contract::topics::{RECORD_OVERHEAD_BYTES, Topic, TopicNumbers, desired_topics};
use tidemill_core::format::OlderFormat;
use tidemill_core::partition::{Partition, PartitionGroup, Partitioning, PartitioningError};
use tidemill_kafka::state_writer::{Writer, last_write};
use tidemill_kafka::{ClientSettings, TopicCreation, TopicsError, ensure_topics};
use tidemill_runtime::health::{Affected, HealthIssue};
use tidemill_store::Log;
use tidemill_store::logs::{LogId, Logs, OpenLogError, OpenLogs, StreamName};
use tidemill_store::queue_index::Index;
use tidemill_store::retained::CompactedLog;
use tidemill_store::state::{OpenError, OpenedGroup, PreparedState, State};
use tokio::task::JoinSet;
use topic_check::TopicCheck;

/// What Kafka's batch and record headers need of that.
const BATCH_EXTRA: usize = 1 << 10;

/// Names a consumer group, because the client insists on one. Nobody joins it.
fn consumer_group(log_topic: &str) -> String {
    format!("{log_topic}.unused")
}

/// Which Kafka, and what is expected of it.
#[derive(Debug, Clone)]
pub struct KafkaSettings {
    /// Where Kafka is and how it is reached.
    pub client: ClientSettings,
    /// The names of the topics.
    pub topics: Topics,
    /// Partitions of every topic, and groups.
    pub partitioning: Partitioning,
    /// Least replicas of every topic.
    pub replication_factor: i16,
    /// Least `min.insync.replicas` of every topic.
    pub min_in_sync_replicas: i16,
    /// Largest MQTT packet; the topics must take records of it.
    pub maximum_packet_bytes: u32,
    pub older_format: OlderFormat,
}

impl KafkaSettings {
    /// Takes the section of the config file, for the clients of `member`.
    ///
    /// # Errors
    ///
    /// [`PartitioningError`] if the numbers make no partitioning.
    pub fn new(
        kafka: &Kafka,
        member: Option<&str>,
        topics: Topics,
        maximum_packet_bytes: u32,
    ) -> Result<Self, PartitioningError> {
        let groups = kafka.partition_groups.unwrap_or_else(|| default_partition_groups(kafka.partitions));
        Ok(Self {
            client: ClientSettings::new(kafka, member),
            topics,
            partitioning: Partitioning::new(kafka.partitions, groups)?,
            replication_factor: kafka.replication_factor,
            min_in_sync_replicas: kafka.min_in_sync_replicas,
            maximum_packet_bytes,
            older_format: OlderFormat::Migrate,
        })
    }

    /// For a mocked Kafka whose topics `t.*` have two partitions.
    #[cfg(test)]
    fn of_mock(bootstrap_servers: &str) -> Self {
        Self {
            client: ClientSettings::plaintext(bootstrap_servers),
            topics: Topics::new("t"),
            partitioning: Partitioning::new(2, 1).expect("one group of two partitions"),
            replication_factor: 1,
            min_in_sync_replicas: 1,
            maximum_packet_bytes: 1 << 20,
            older_format: OlderFormat::Migrate,
        }
    }

    #[must_use]
    pub fn topic_numbers(&self) -> TopicNumbers {
        TopicNumbers {
            partitions: self.partitioning.partition_count(),
            replication_factor: self.replication_factor,
            min_in_sync_replicas: self.min_in_sync_replicas,
            maximum_packet_bytes: self.maximum_packet_bytes,
        }
    }

    /// The topics that a process checks or creates at its start. It can start without the backlog log.
    fn startup_topics(&self, creation: TopicCreation) -> Vec<Topic> {
        let mut topics = desired_topics(&self.topics, self.topic_numbers());
        topics.retain(|topic| creation == TopicCreation::Create || topic.name != self.topics.backlog());
        topics
    }

    /// Least `max.message.bytes` of the topics.
    fn message_bytes_max(&self) -> usize {
        self.maximum_packet_bytes as usize + RECORD_OVERHEAD_BYTES as usize
    }

    /// Largest record.
    fn record_bytes_max(&self) -> usize {
        self.message_bytes_max() - BATCH_EXTRA
    }
}

/// The logs of one broker in Kafka, and the state beside them.
pub struct KafkaStorage {
    settings: Arc<KafkaSettings>,
    streams: StreamTopics,
    clients: Arc<SharedClients>,
    index: Arc<KafkaIndex>,
    direct: Arc<DirectPath>,
    logs: OpenLogs<KafkaLog>,
    retained: Arc<KafkaLog>,
    state: Arc<StateTopic>,
    reach: AvailabilityMonitor,
    _renewal: Renewal,
    check: Arc<TopicCheck>,
    /// Checks the topics if Kafka was away at the start, and watches them. Also runs the migration.
    _checking: JoinSet<()>,
}

impl KafkaStorage {
    /// Creates missing topics if `creation` says so, checks them all, and connects. A storage format that the settings
    /// reject fails the storage ([`Logs::failed`]), at once if the state topic can be read.
    ///
    /// # Errors
    ///
    /// [`TopicsError`]: the broker must not start with these topics; while Kafka does not answer it may try again.
    pub async fn connect(settings: KafkaSettings, creation: TopicCreation) -> Result<Arc<Self>, TopicsError> {
        ensure_topics(&settings.client, &settings.topics, &settings.startup_topics(creation), creation)
            .await?;
        let storage = Self::open(Arc::new(settings), creation, TopicCheck::passed())?;
        migrate::attempt(&storage.state).await;
        Ok(storage)
    }

    /// Connects without waiting for Kafka. Until it answers and the topics are right, appends are not answered and no group
    /// is opened; topics that stay wrong fail the storage ([`Logs::failed`]).
    ///
    /// # Errors
    ///
    /// [`TopicsError::Unavailable`] if Kafka's client cannot be started.
    pub fn start(settings: KafkaSettings, creation: TopicCreation) -> Result<Arc<Self>, TopicsError> {
        Self::open(Arc::new(settings), creation, TopicCheck::pending())
    }

    fn open(
        settings: Arc<KafkaSettings>,
        creation: TopicCreation,
        check: TopicCheck,
    ) -> Result<Arc<Self>, TopicsError> {
        let unavailable = |error: KafkaError| TopicsError::unavailable(&settings.client, &error);
        let check = Arc::new(check);
        let clients = Arc::new(SharedClients::connect(Arc::clone(&settings)).map_err(unavailable)?);
        let cluster = KafkaLog::start(&settings, settings.topics.log(), Arc::clone(&clients));
        let direct = DirectPath::new(settings.partitioning.partition_count(), Arc::default());
        let cluster = cluster.map_err(unavailable)?.with_direct_path(Arc::clone(&direct));
        let index = Arc::new(KafkaIndex::new(&settings, Arc::clone(&clients), cluster.closings()));
        let logs = OpenLogs::new(cluster.with_index(Arc::clone(&index)));
        let retained = KafkaLog::start(&settings, settings.topics.retained(), Arc::clone(&clients));
        let retained = Arc::new(retained.map_err(unavailable)?);
        let state = StateTopic::new(
            Arc::clone(&settings),
            Arc::clone(&clients),
            Arc::clone(&index),
            Arc::clone(&check),
        );
        let state = Arc::new(state.map_err(unavailable)?);
        let streams =
            StreamTopics::new(Arc::clone(&settings), Arc::clone(&clients), creation, state.migration.done());
        let reach = AvailabilityMonitor::start(&settings, &clients);
        let mut checking = JoinSet::new();
        checking.spawn(Arc::clone(&check).run(Arc::clone(&settings), Arc::clone(&clients), creation));
        let held = logs.present().into_iter().map(|(_, log)| log).chain([Arc::clone(&retained)]);
        tokio::spawn(migrate::run(Arc::clone(&state), held.map(|log| Arc::downgrade(&log)).collect()));
        Ok(Arc::new_cyclic(|storage| {
            let renewal = Renewal::start(storage.clone());
            Self {
                settings,
                streams,
                clients,
                index,
                direct,
                logs,
                retained,
                state,
                reach,
                _renewal: renewal,
                check,
                _checking: checking,
            }
        }))
    }

    /// The log of the retained messages.
    #[must_use]
    pub fn retained(&self) -> Arc<dyn CompactedLog> {
        Arc::clone(&self.retained) as _
    }

    /// The direct path of the message log.
    #[must_use]
    pub fn direct_path(&self) -> Arc<DirectPath> {
        Arc::clone(&self.direct)
    }

    /// Declares that no other broker appends to the logs, so their followers need no permanent fetch.
    pub fn set_only_writer(&self) {
        self.direct.set_complete(true);
        self.streams.is_only_writer.store(true, Ordering::SeqCst);
    }

    /// Identifies this broker in its state records, and rejects the topics of another running installation.
    /// Call it before the first partition group is opened.
    pub fn identify(&self, own: Writer, is_member: impl Fn(&Writer) -> bool + Send + Sync + 'static) {
        self.state.installation.get_or_init(|| InstallationCheck::new(own, is_member));
    }

    /// Waits while another installation may be running on the topics. Does not wait if Kafka is unavailable.
    ///
    /// # Errors
    ///
    /// A message that names the running installation.
    pub async fn wait_until_unused(&self) -> Result<(), String> {
        self.state.wait_until_unused().await
    }

    /// Reads a number that changes while a broker runs. `None` if the last writer was not a broker of this release. Blocks.
    ///
    /// # Errors
    ///
    /// If the state topic cannot be read.
    pub fn activity(&self) -> Result<Option<u64>, KafkaError> {
        let last =
            last_write(&self.settings.client, &self.settings.topics, 0, self.settings.message_bytes_max())?;
        Ok(last.map(|last| last.offset.cast_unsigned()))
    }

    fn all_logs(&self) -> Vec<Arc<KafkaLog>> {
        let mut logs: Vec<_> = self.logs.present().into_iter().map(|(_, log)| log).collect();
        logs.push(Arc::clone(&self.retained));
        logs
    }

    /// What its logs count.
    #[must_use]
    pub fn metrics(&self) -> &KafkaMetrics {
        self.clients.metrics()
    }

    /// Replaces the clients, for example because certificates have changed. Readers and appends go on where they
    /// are. Blocks shortly.
    ///
    /// # Errors
    ///
    /// If a client cannot be made; then the former ones stay.
    pub fn renew(&self) -> Result<(), KafkaError> {
        self.clients.renew()?;
        self.state.renew();
        self.index.renew();
        self.all_logs().iter().for_each(|log| log.renew());
        Ok(())
    }
}

impl Logs for KafkaStorage {
    fn open_log(self: Arc<Self>, log: LogId) -> BoxFuture<'static, Result<Arc<dyn Log>, OpenLogError>> {
        self.logs.open_log(&self, log, self.settings.partitioning)
    }

    fn open_stream(
        self: Arc<Self>,
        name: StreamName,
        partitions: u16,
    ) -> BoxFuture<'static, Result<Arc<dyn Log>, OpenLogError>> {
        Box::pin(async move {
            let start = || self.streams.start(&name, partitions);
            Ok(self.logs.get_or_open(&name.log(), start)? as Arc<dyn Log>)
        })
    }

    fn delete_stream(self: Arc<Self>, name: StreamName) -> BoxFuture<'static, Result<(), OpenLogError>> {
        Box::pin(async move {
            let id = LogId::Stream(name.clone());
            if let Some(log) = self.logs.get(&id)? {
                log.abandon().await;
                self.logs.remove(&id);
            }
            self.streams.delete(&name).await
        })
    }

    fn troubles(&self) -> Vec<HealthIssue> {
        let mut troubles = self.reach.troubles();
        let is_away = !troubles.is_empty();
        troubles.extend(self.check.troubles());
        troubles.extend(self.state.troubles());
        for (id, log) in self.logs.present().into_iter().chain([(LogId::Cluster, Arc::clone(&self.retained))])
        {
            let of_log = log.troubles().into_iter();
            if is_away {
                // While Kafka does not answer at all, single partitions and streams say nothing new.
                troubles.extend(of_log.filter(|trouble| !matches!(trouble.affected, Affected::Partition(_))));
            } else {
                troubles.extend(of_log.map(|trouble| id.trouble(trouble)));
            }
        }
        if !is_away {
            troubles.extend(self.streams.troubles());
        }
        troubles
    }

    fn fail_pending_appends(&self, reason: &str) {
        self.all_logs().iter().for_each(|log| log.fail_pending(reason));
    }

    /// Only for wrong topics: what else fails in Kafka is repeated or answered, and nothing of it is stored in this process.
    fn register_metrics(&self, registry: &Registry) -> Result<(), prometheus::Error> {
        self.metrics().register(registry)
    }

    fn failed(&self) -> BoxFuture<'static, String> {
        self.check.refusal()
    }

    fn close(&self) -> BoxFuture<'static, ()> {
        let mut logs = self.logs.close();
        logs.push(Arc::clone(&self.retained));
        let closings: Vec<_> = logs.iter().map(|log| log.close()).collect();
        Box::pin(async move {
            futures::future::join_all(closings).await;
            // Not before: a log that is dropped gives up what Kafka does not have yet.
            drop(logs);
        })
    }
}

impl State for KafkaStorage {
    fn identity(&self) -> Option<String> {
        self.clients.identity()
    }

    fn storage_format(&self) -> u16 {
        self.state.migration.format()
    }

    fn entry_bytes_max(&self) -> usize {
        self.settings.record_bytes_max()
    }

    fn open(
        &self,
        group: PartitionGroup,
        partitions: Vec<Partition>,
    ) -> BoxFuture<'static, Result<OpenedGroup, OpenError>> {
        if !self.check.has_passed() {
            let reason = "the Kafka topics have not been checked yet".to_owned();
            return Box::pin(std::future::ready(Err(OpenError::Unavailable { group: group.0, reason })));
        }
        self.state.open(group, partitions)
    }

    fn prepare(
        &self,
        group: PartitionGroup,
        partitions: Vec<Partition>,
    ) -> BoxFuture<'static, Result<Option<Box<dyn PreparedState>>, OpenError>> {
        if !self.check.has_passed() {
            return Box::pin(std::future::ready(Ok(None)));
        }
        let preparing = state::prepared::prepare(Arc::clone(&self.state), group, partitions);
        Box::pin(async move { preparing.await.map(Some) })
    }

    fn index(&self) -> Option<Arc<dyn Index>> {
        Some(Arc::clone(&self.index) as Arc<dyn Index>)
    }
}
