//! A storage has several logs, each opened by its id. They have the same partitions and share what is beside them (the
//! state, the disk or the Kafka); offsets, order, floors and congestion are each log's own.

use super::Log;
use super::health::Trouble;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// Names one log of a storage.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LogId {
    /// The log of the cluster: what persistent sessions wait for.
    Cluster,
    /// The log of a stream.
    Stream(StreamName),
}

impl fmt::Display for LogId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster => formatter.write_str("log of the cluster"),
            Self::Stream(name) => write!(formatter, "log of stream {}", name.as_str()),
        }
    }
}

/// The name of a stream: 1 to 63 lower-case letters, digits and hyphens, with a letter or digit at both ends. So it can be
/// a folder and a part of a topic's name as it is.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamName(String);

/// The text is not the name of a stream.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{name:?} is not the name of a stream: allowed are 1 to 63 of a-z, 0-9 and -, not at an end")]
pub struct StreamNameError {
    pub name: String,
}

impl StreamName {
    const LENGTH_MAX: usize = 63;

    /// Takes `name` if it is one.
    ///
    /// # Errors
    ///
    /// [`StreamNameError`] if it has a character that is not allowed, or too many.
    pub fn parse(name: &str) -> Result<Self, StreamNameError> {
        let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        let has_ends = !name.is_empty() && !name.starts_with('-') && !name.ends_with('-');
        if has_ends && name.len() <= Self::LENGTH_MAX && name.bytes().all(is_allowed) {
            Ok(Self(name.to_owned()))
        } else {
            Err(StreamNameError { name: name.to_owned() })
        }
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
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
    /// same log.
    ///
    /// # Errors
    ///
    /// [`OpenLogError`] as described there; other logs are not affected.
    fn open_log(self: Arc<Self>, log: LogId) -> BoxFuture<'static, Result<Arc<dyn Log>, OpenLogError>>;

    /// Opens the log of a stream, as [`Self::open_log`] does.
    fn open_stream(
        self: Arc<Self>,
        name: StreamName,
        _partitions: u16,
    ) -> BoxFuture<'static, Result<Arc<dyn Log>, OpenLogError>> {
        self.open_log(LogId::Stream(name))
    }

    /// Closes the log of a stream, if it is open, and deletes it, if it is there. Appends to it end with `Closed`.
    fn delete_stream(self: Arc<Self>, _name: StreamName) -> BoxFuture<'static, Result<(), OpenLogError>> {
        Box::pin(async { Ok(()) })
    }

    /// What does not work now, of all logs and the state; empty when all is well. Waits for nothing: it is asked every second.
    fn troubles(&self) -> Vec<Trouble>;

    /// Answers all appends that wait with [`AppendError::ProducerFailed`](super::AppendError::ProducerFailed): the storage
    /// answers other brokers, where their publishers are better off. A storage of one broker has no reason for it.
    fn give_up_appends(&self, _reason: &str) {}

    /// Completes with the reason when the storage failed in a way that must end the process (failed fsync).
    fn failed(&self) -> BoxFuture<'static, String>;

    /// Stops taking appends to any log, commits what was taken within a bound, then closes the logs and what is beside them.
    fn close(&self) -> BoxFuture<'static, ()>;
}

/// The logs that a storage has open.
pub(super) struct OpenLogs<L> {
    /// None once the storage is closed.
    logs: Mutex<Option<BTreeMap<LogId, Arc<L>>>>,
}

impl<L> OpenLogs<L> {
    /// A storage opens the log of the cluster together with itself.
    pub(super) fn new(cluster: L) -> Self {
        Self { logs: Mutex::new(Some(BTreeMap::from([(LogId::Cluster, Arc::new(cluster))]))) }
    }

    /// The log `id`, if it is open.
    pub(super) fn get(&self, id: &LogId) -> Result<Option<Arc<L>>, OpenLogError> {
        Ok(self.logs.lock().as_ref().ok_or(OpenLogError::Closed)?.get(id).map(Arc::clone))
    }

    /// The log `id`, which `open` opens if it is not. Others wait meanwhile, so that no log is opened twice.
    pub(super) fn get_or_open(
        &self,
        id: &LogId,
        open: impl FnOnce() -> Result<L, OpenLogError>,
    ) -> Result<Arc<L>, OpenLogError> {
        let mut logs = self.logs.lock();
        let logs = logs.as_mut().ok_or(OpenLogError::Closed)?;
        if let Some(log) = logs.get(id) {
            return Ok(Arc::clone(log));
        }
        let log = Arc::new(open()?);
        logs.insert(id.clone(), Arc::clone(&log));
        Ok(log)
    }

    /// All that are open now.
    pub(super) fn present(&self) -> Vec<Arc<L>> {
        self.logs.lock().iter().flat_map(BTreeMap::values).map(Arc::clone).collect()
    }

    /// Gives all logs away. None can be opened from now on.
    pub(super) fn close(&self) -> Vec<Arc<L>> {
        self.logs.lock().take().unwrap_or_default().into_values().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_name_can_be_a_folder_and_a_part_of_a_topic() {
        let longest = "a".repeat(63);
        for name in ["a", "7", "orders-2026", &longest] {
            assert_eq!(StreamName::parse(name).unwrap().as_str(), name);
        }
        let too_long = "a".repeat(64);
        for name in ["", "-a", "a-", "A", "a.b", "a/b", "..", "ä", &too_long] {
            assert_eq!(StreamName::parse(name), Err(StreamNameError { name: name.to_owned() }));
        }
    }
}
