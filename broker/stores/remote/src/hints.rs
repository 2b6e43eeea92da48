//! Collects the partitions that this broker has appended to, for its peers. Readers also poll, so a hint may be lost.

use crate::adapter::{LogKey, LogPartition};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use tokio::sync::Notify;

/// A log has new records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hint {
    /// The key of the log.
    pub log: u64,
    /// One bit for each partition.
    pub partitions: u64,
}

/// Holds at most one hint for each open log.
#[derive(Default)]
pub(crate) struct Hints {
    unsent: Mutex<BTreeMap<LogKey, u64>>,
    added: Notify,
}

impl Hints {
    pub(crate) fn add(&self, appended: impl Iterator<Item = LogPartition>) {
        let mut unsent = self.unsent.lock();
        appended.for_each(|at| *unsent.entry(at.log).or_default() |= 1 << at.partition.0);
        self.added.notify_one();
    }

    pub(crate) fn remove(&self, log: LogKey) {
        self.unsent.lock().remove(&log);
    }

    pub(crate) async fn take(&self) -> Vec<Hint> {
        loop {
            let unsent = std::mem::take(&mut *self.unsent.lock());
            if !unsent.is_empty() {
                return unsent.into_iter().map(|(log, partitions)| Hint { log: log.0, partitions }).collect();
            }
            self.added.notified().await;
        }
    }
}
