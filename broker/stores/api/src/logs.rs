//! A storage has several logs, each opened by its id. They share what is beside them (the state, the disk or the
//! Kafka); partitions, offsets, order, floors and congestion are each log's own.

use super::Log;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use prometheus::Registry;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use tidemill_contract::streams::is_stream_name;
use tidemill_core::partition::Partitioning;
use tidemill_runtime::health::{Affected, HealthIssue};

const BACKLOG: &str = "_backlog";

/// Names one log of a storage.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LogId {
    /// The log of the cluster: what persistent sessions wait for.
    Cluster,
    /// The old records that owners have moved out of the log of the cluster. An append is durable with every setting.
    Backlog,
    /// The log of a stream.
    Stream(StreamName),
}

impl LogId {
    /// A trouble of this log, as the storage tells it.
    pub fn trouble(&self, trouble: HealthIssue) -> HealthIssue {
        match self {
            Self::Cluster => trouble,
            Self::Backlog => StreamName::backlog().trouble(trouble),
            Self::Stream(name) => name.trouble(trouble),
        }
    }
}

impl fmt::Display for LogId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster => formatter.write_str("cluster message log"),
            Self::Backlog => formatter.write_str("backlog log"),
            Self::Stream(name) => write!(formatter, "message log of stream {}", name.as_str()),
        }
    }
}

/// The name of a stream, with its generation if it has one: `chat`, `chat.7`. It can be a folder and a part of a topic's
/// name as it is.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamName(String);

/// The text is not the name of a stream.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{name:?} is not a valid stream name: expected 1 to 63 lowercase letters, digits or '-', starting and \
     ending with a letter or digit"
)]
pub struct StreamNameError {
    pub name: String,
}

impl StreamName {
    /// Takes `name` if it is one.
    ///
    /// # Errors
    ///
    /// [`StreamNameError`] if it has a character that is not allowed, or too many.
    pub fn parse(name: &str) -> Result<Self, StreamNameError> {
        let (stem, generation) = name.split_once('.').unwrap_or((name, "0"));
        if is_stream_name(stem)
            && generation.parse::<u64>().is_ok_and(|number| number.to_string() == generation)
        {
            Ok(Self(name.to_owned()))
        } else {
            Err(StreamNameError { name: name.to_owned() })
        }
    }

    /// The name of the backlog log in a store that keeps it like the log of a stream. No stream can have it.
    #[must_use]
    pub fn backlog() -> Self {
        Self(BACKLOG.to_owned())
    }

    /// The log with this name.
    #[must_use]
    pub fn log(&self) -> LogId {
        if self.0 == BACKLOG { LogId::Backlog } else { LogId::Stream(self.clone()) }
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Of a log with `partitions`. Groups mean nothing to it.
    ///
    /// # Errors
    ///
    /// [`OpenLogError::Unusable`] if the number of partitions is out of range.
    pub fn partitioning(&self, partitions: u16) -> Result<Partitioning, OpenLogError> {
        Partitioning::new(partitions, 1)
            .map_err(|error| OpenLogError::Unusable { log: self.log(), cause: error.into() })
    }

    /// A trouble of this stream's log, told so that nobody takes it for one of the sessions.
    pub fn trouble(&self, HealthIssue { affected, since, reason }: HealthIssue) -> HealthIssue {
        let (log, of) = match self.log() {
            LogId::Stream(_) => (format!("stream {}", self.0), Affected::Streams),
            log @ (LogId::Cluster | LogId::Backlog) => (log.to_string(), Affected::Topics),
        };
        let reason = if let Affected::Partition(partition) = affected {
            format!("{log}, partition {}: {reason}", partition.0)
        } else {
            format!("{log}: {reason}")
        };
        HealthIssue { affected: of, since, reason }
    }
}

/// The error of the storage that opened the log.
type Cause = Box<dyn std::error::Error + Send + Sync>;

/// A log was not opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenLogError {
    /// Opening it again can succeed.
    #[error("{log} is unavailable")]
    Unavailable {
        log: LogId,
        #[source]
        cause: Cause,
    },
    /// What is stored of it is damaged or not as it must be; somebody has to look at it.
    #[error("{log} cannot be used")]
    Unusable {
        log: LogId,
        #[source]
        cause: Cause,
    },
    /// The storage is closed for good.
    #[error("storage is closed")]
    Closed,
}

/// The logs of one storage.
pub trait Logs: Send + Sync + 'static {
    /// Opens `log`, which is created at the first time. It stays open until the storage is closed: every call answers the
    /// same log. That of a stream gets as many partitions as the cluster has.
    ///
    /// # Errors
    ///
    /// [`OpenLogError`] as described there; other logs are not affected.
    fn open_log(self: Arc<Self>, log: LogId) -> BoxFuture<'static, Result<Arc<dyn Log>, OpenLogError>>;

    /// Opens the log of a stream, as [`Self::open_log`] does; `partitions` never change. It does not wait for Kafka: until
    /// the topic is there and right, appends wait and reads are `Unavailable`. Appends may also wait for [`crate::LocalRecovery::admit`].
    fn open_stream(
        self: Arc<Self>,
        name: StreamName,
        partitions: u16,
    ) -> BoxFuture<'static, Result<Arc<dyn Log>, OpenLogError>>;

    /// Closes the log of a stream, if it is open, and deletes it, if it is there. Appends and reads end with `Closed`. A
    /// broker that does not create topics deletes none.
    fn delete_stream(self: Arc<Self>, name: StreamName) -> BoxFuture<'static, Result<(), OpenLogError>>;

    /// What does not work now, of all logs and the state; empty when all is well. Waits for nothing: it is asked every second.
    fn troubles(&self) -> Vec<HealthIssue>;

    /// Answers all appends that wait with [`AppendError::ProducerFailed`](super::AppendError::ProducerFailed): the storage
    /// answers other brokers, where their publishers are better off. A storage of one broker has no reason for it.
    fn fail_pending_appends(&self, _reason: &str) {}

    /// Adds the metrics of this store to `registry`.
    ///
    /// # Errors
    ///
    /// [`prometheus::Error`] if a name is registered already.
    fn register_metrics(&self, _registry: &Registry) -> Result<(), prometheus::Error> {
        Ok(())
    }

    /// Completes with the reason when the storage failed in a way that must end the process (failed fsync).
    fn failed(&self) -> BoxFuture<'static, String>;

    /// Stops taking appends to any log, commits what was taken within a bound, then closes the logs and what is beside them.
    fn close(&self) -> BoxFuture<'static, ()>;
}

/// The logs that a storage has open.
pub struct OpenLogs<L> {
    /// None once the storage is closed.
    logs: Mutex<Option<BTreeMap<LogId, Arc<L>>>>,
}

impl<L> OpenLogs<L> {
    /// A storage opens the log of the cluster together with itself.
    pub fn new(cluster: L) -> Self {
        Self { logs: Mutex::new(Some(BTreeMap::from([(LogId::Cluster, Arc::new(cluster))]))) }
    }

    /// The log `id`, if it is open.
    ///
    /// # Errors
    ///
    /// [`OpenLogError::Closed`] if the store is closed.
    pub fn get(&self, id: &LogId) -> Result<Option<Arc<L>>, OpenLogError> {
        Ok(self.logs.lock().as_ref().ok_or(OpenLogError::Closed)?.get(id).map(Arc::clone))
    }

    /// The log `id`, which `open` opens if it is not. Others wait meanwhile, so that no log is opened twice.
    ///
    /// # Errors
    ///
    /// [`OpenLogError::Closed`] if the store is closed, or the error of `open`.
    pub fn get_or_open(
        &self,
        id: &LogId,
        open: impl FnOnce() -> Result<Arc<L>, OpenLogError>,
    ) -> Result<Arc<L>, OpenLogError> {
        let mut logs = self.logs.lock();
        let logs = logs.as_mut().ok_or(OpenLogError::Closed)?;
        if let Some(log) = logs.get(id) {
            return Ok(Arc::clone(log));
        }
        let log = open()?;
        logs.insert(id.clone(), Arc::clone(&log));
        Ok(log)
    }

    /// Implements [`Logs::open_log`] for the `store` that owns these logs. `partitioning` is that of the cluster.
    pub fn open_log(
        &self,
        store: &Arc<impl Logs>,
        id: LogId,
        partitioning: Partitioning,
    ) -> BoxFuture<'static, Result<Arc<dyn Log>, OpenLogError>>
    where
        L: Log,
    {
        match id {
            LogId::Cluster => {
                let log = self.get_or_open(&id, || Err(OpenLogError::Closed));
                Box::pin(std::future::ready(log.map(|log| log as _)))
            }
            LogId::Backlog => {
                Arc::clone(store).open_stream(StreamName::backlog(), partitioning.partition_count())
            }
            LogId::Stream(name) => Arc::clone(store).open_stream(name, partitioning.partition_count()),
        }
    }

    /// All that are open now.
    pub fn present(&self) -> Vec<(LogId, Arc<L>)> {
        self.logs.lock().iter().flatten().map(|(id, log)| (id.clone(), Arc::clone(log))).collect()
    }

    /// Takes the log `id` out, if it is open.
    pub fn remove(&self, id: &LogId) -> Option<Arc<L>> {
        self.logs.lock().as_mut()?.remove(id)
    }

    /// Gives all logs away. None can be opened from now on.
    pub fn close(&self) -> Vec<Arc<L>> {
        self.logs.lock().take().unwrap_or_default().into_values().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_name_can_be_a_folder_and_a_part_of_a_topic() {
        let longest = "a".repeat(63);
        for name in ["a", "7", "orders-2026", "chat.7", &longest] {
            assert_eq!(StreamName::parse(name).unwrap().as_str(), name);
        }
        let too_long = "a".repeat(64);
        for name in ["", "-a", "a-", "A", "a.b", "a.", "a.+7", "a.7.7", "a/b", "..", "ä", &too_long] {
            assert_eq!(StreamName::parse(name), Err(StreamNameError { name: name.to_owned() }));
        }
    }
}
