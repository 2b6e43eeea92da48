//! The logs of streams, and the backlog log. They share a consumer pool that is separate from that of the message log.
//!
//! Each stream creates its own producer at its first append. A producer fails as a whole, and one stream's topic must
//! not block other streams.

use super::KafkaSettings;
use super::clients::SharedClients;
use super::consumers::{ConsumerSettings, Consumers};
use super::direct::DirectPath;
use super::log::KafkaLog;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::slice::from_ref;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tidemill_contract::topics::{Topic, TopicId, backlog_topic, compare_topics, stream_topic};
use tidemill_kafka::{Isolation, TopicCreation, TopicsError, ensure_topics};
use tidemill_runtime::health::{Affected, HealthIssue, HealthIssues};
use tidemill_store::logs::{LogId, OpenLogError, StreamName};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

/// How long Kafka holds a fetch that finds nothing. Short, because a reader that begins or has paused waits for the fetch
/// of idle streams in its consumer.
const FETCH_WAIT: Duration = Duration::from_millis(50);
/// Pause between two looks at a topic that is not served yet.
const CHECK_PAUSE: Duration = Duration::from_secs(1);
/// The same at one that is.
const WATCH_PAUSE: Duration = Duration::from_secs(5);
/// The maximum number of concurrent topic inspections. Each blocks a thread, and further ones wait.
const INSPECTIONS_MAX: usize = 4;

/// Starts the logs of streams, and looks after their topics.
pub(super) struct StreamTopics {
    kafka: Arc<Access>,
    consumers: Consumers,
    /// Whether no other broker appends. Brokers do not offer the records of streams to each other.
    pub(super) is_only_writer: Arc<AtomicBool>,
    watches: Mutex<BTreeMap<StreamName, Watch>>,
}

struct Access {
    settings: Arc<KafkaSettings>,
    clients: Arc<SharedClients>,
    creation: TopicCreation,
    inspections: Semaphore,
    /// True when the store has the current storage format.
    is_migrated: watch::Receiver<bool>,
}

struct Watch {
    troubles: Arc<HealthIssues>,
    /// Ends when the log is closed.
    task: JoinSet<()>,
}

/// The result of a topic inspection.
struct TopicStatus {
    id: Option<TopicId>,
    /// Why it is not as it must be, or why that is unknown.
    problem: Option<String>,
}

impl StreamTopics {
    pub(super) fn new(
        settings: Arc<KafkaSettings>,
        clients: Arc<SharedClients>,
        creation: TopicCreation,
        is_migrated: watch::Receiver<bool>,
    ) -> Self {
        // Each stream puts its own topic in.
        let topic = String::new();
        let reading = ConsumerSettings {
            topic,
            role: "stream-reader",
            isolation: Isolation::Uncommitted,
            fetch_wait: FETCH_WAIT,
        };
        let consumers = Consumers::new(Arc::clone(&settings), reading);
        let kafka = Arc::new(Access {
            settings,
            clients,
            creation,
            inspections: Semaphore::new(INSPECTIONS_MAX),
            is_migrated,
        });
        Self { kafka, consumers, is_only_writer: Arc::default(), watches: Mutex::default() }
    }

    /// Starts the log, which is served as soon as its topic is found to be right.
    pub(super) fn start(&self, name: &StreamName, partitions: u16) -> Result<Arc<KafkaLog>, OpenLogError> {
        let partitioning = name.partitioning(partitions)?;
        let settings = Arc::new(KafkaSettings { partitioning, ..KafkaSettings::clone(&self.kafka.settings) });
        let (names, numbers, is_backlog) =
            (&settings.topics, settings.topic_numbers(), name.log() == LogId::Backlog);
        let topic = if is_backlog {
            backlog_topic(names, numbers)
        } else {
            stream_topic(names, name.as_str(), numbers)
        };
        let consumers = self.consumers.of_topic(topic.name.clone());
        let log = KafkaLog::unchecked(&settings, consumers, Arc::clone(&self.kafka.clients));
        let log = log.map_err(|error| unavailable(name, error))?;
        let direct = || DirectPath::new(partitions, Arc::clone(&self.is_only_writer));
        let log = Arc::new(if is_backlog { log } else { log.with_direct_path(direct()) });
        let mut watch = Watch { troubles: Arc::default(), task: JoinSet::new() };
        watch.task.spawn(Arc::clone(&self.kafka).watch(topic, Arc::clone(&log), Arc::clone(&watch.troubles)));
        self.watches.lock().insert(name.clone(), watch);
        Ok(log)
    }

    /// Deletes the topic of a stream whose log is closed, unless somebody else manages the topics.
    pub(super) async fn delete(&self, name: &StreamName) -> Result<(), OpenLogError> {
        let watch = self.watches.lock().remove(name);
        if self.kafka.creation == TopicCreation::Check {
            return Ok(());
        }
        if let Some(watch) = watch {
            // It may just be creating the topic.
            watch.task.join_all().await;
        }
        let topic = self.kafka.settings.topics.stream(name.as_str());
        self.kafka.clients.admin().delete(&topic).await.map_err(|error| unavailable(name, error))
    }

    pub(super) fn troubles(&self) -> Vec<HealthIssue> {
        let watches = self.watches.lock();
        watches
            .iter()
            .flat_map(|(name, watch)| watch.troubles.all().into_iter().map(|trouble| name.trouble(trouble)))
            .collect()
    }
}

fn unavailable(name: &StreamName, error: impl std::error::Error + Send + Sync + 'static) -> OpenLogError {
    OpenLogError::Unavailable { log: name.log(), cause: error.into() }
}

impl Access {
    /// Releases `log` when `topic` is right, then reports what somebody does to the topic.
    async fn watch(self: Arc<Self>, topic: Topic, log: Arc<KafkaLog>, troubles: Arc<HealthIssues>) {
        let (mut closings, mut is_migrated) = (log.closings(), self.is_migrated.clone());
        tokio::select! {
            _ = is_migrated.wait_for(|is_migrated| *is_migrated) => {}
            _ = closings.wait_for(|closed| *closed) => return,
        }
        // A broker creates the topic of the backlog log only at its start.
        let is_stream = topic.name != self.settings.topics.backlog();
        let mut creation = if is_stream { self.creation } else { TopicCreation::Check };
        let (mut pause, mut served_id) = (CHECK_PAUSE, None);
        loop {
            let TopicStatus { id, problem } = self.inspect_topic(&topic, creation).await;
            if served_id.is_some() && id.is_some() && served_id != id {
                // Its offsets begin anew: readers would pass over records, and a trim would delete unread ones.
                let then = if is_stream { ", then accept the data loss of the stream" } else { "" };
                let reason = format!("{} was deleted and recreated; restart the brokers{then}", topic.name);
                troubles.report(HealthIssue::new(Affected::Topics, reason));
                return log.abandon().await;
            }
            if let Some(problem) = problem {
                troubles.report(HealthIssue::new(Affected::Topics, problem));
            } else {
                troubles.end(Affected::Topics);
                log.release();
                // A topic that goes away from now on had messages, and an empty one would hide that.
                (creation, pause, served_id) = (TopicCreation::Check, WATCH_PAUSE, id);
            }
            if timeout(pause, closings.wait_for(|closed| *closed)).await.is_ok() {
                return;
            }
        }
    }

    async fn inspect_topic(&self, topic: &Topic, mut creation: TopicCreation) -> TopicStatus {
        let _turn = self.inspections.acquire().await;
        let KafkaSettings { client, topics, .. } = &*self.settings;
        let unknown = |problem| TopicStatus { id: None, problem: Some(problem) };
        loop {
            let observed = match self.clients.admin().describe(from_ref(&topic.name)).await {
                Ok(observed) => observed,
                Err(error) => return unknown(error.to_string()),
            };
            let problem = TopicsError::check(client, &compare_topics(from_ref(topic), &observed)).err();
            if problem.is_none() || creation == TopicCreation::Check {
                let id = observed.into_values().next().and_then(|observed| observed.id);
                return TopicStatus { id, problem: problem.map(|error| error.to_string()) };
            }
            if let Err(error) = ensure_topics(client, topics, from_ref(topic), creation).await {
                return unknown(error.to_string());
            }
            creation = TopicCreation::Check;
        }
    }
}
