//! What a process knows about one open log. Its appenders and its readers share this.

use crate::adapter::{LogKey, LogPartition};
use crate::entry::VALUE_BYTES_MAX;
use crate::session::CALL_TIMEOUT;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;
use tidemill_core::partition::{Offset, Partition, Partitioning};
use tidemill_runtime::health::HealthIssues;
use tidemill_store::intake::{BatchLimit, Intake, PendingAppend};
use tidemill_store::{AppendError, ReadError};
use tokio::sync::SetOnce;
use tokio_util::sync::CancellationToken;

pub(crate) const MISSING: &str = "the partition does not exist in the store";

pub(crate) struct LogState {
    /// Unset until the store has resolved the name of a stream.
    pub(crate) key: SetOnce<LogKey>,
    pub(crate) intake: Intake,
    /// Whether the log is in the queue of the appender.
    pub(crate) is_scheduled: AtomicBool,
    pub(crate) closed: CancellationToken,
    pub(crate) troubles: HealthIssues,
    partitions: Vec<Tail>,
}

#[derive(Default)]
struct Tail {
    confirmed_end: AtomicU64,
    hints: AtomicU64,
}

impl LogState {
    pub(crate) fn new(key: Option<LogKey>, partitioning: Partitioning, closed: CancellationToken) -> Self {
        Self {
            key: SetOnce::new_with(key),
            intake: Intake::new(partitioning, VALUE_BYTES_MAX),
            is_scheduled: AtomicBool::new(false),
            closed,
            troubles: HealthIssues::default(),
            partitions: partitioning.partitions().map(|_| Tail::default()).collect(),
        }
    }

    pub(crate) fn is_retained(&self) -> bool {
        self.key.get() == Some(&LogKey::RETAINED)
    }

    /// Checks `partition`, and waits a limited time for the key of the log.
    pub(crate) async fn locate(&self, partition: Partition) -> Result<LogPartition, ReadError> {
        self.partitions.get(usize::from(partition.0)).ok_or_else(|| unavailable(partition, MISSING))?;
        match self.closed.run_until_cancelled(tokio::time::timeout(CALL_TIMEOUT, self.key.wait())).await {
            Some(Ok(log)) => Ok(LogPartition { log: *log, partition }),
            Some(Err(_)) => Err(unavailable(partition, "the log is not open yet")),
            None => Err(ReadError::Closed),
        }
    }

    /// All records below this offset have the configured durability.
    pub(crate) fn confirmed_end(&self, partition: Partition) -> Offset {
        self.partitions[usize::from(partition.0)].confirmed_end.load(Ordering::Acquire)
    }

    /// Returns whether the confirmed end has increased.
    pub(crate) fn confirm(&self, partition: Partition, end: Offset) -> bool {
        self.partitions[usize::from(partition.0)].confirmed_end.fetch_max(end, Ordering::AcqRel) < end
    }

    /// The number of hints that peers have sent for `partition`.
    pub(crate) fn hints(&self, partition: Partition) -> u64 {
        self.partitions[usize::from(partition.0)].hints.load(Ordering::Acquire)
    }

    pub(crate) fn count_hint(&self, partitions: u64) {
        for (_, tail) in self.partitions.iter().enumerate().filter(|(bit, _)| partitions >> bit & 1 == 1) {
            tail.hints.fetch_add(1, Ordering::AcqRel);
        }
    }

    /// Takes pending appends without waiting, and completes those that the intake has rejected.
    pub(crate) fn take(&self, limit: BatchLimit) -> Vec<PendingAppend> {
        let batch = self.intake.next_batch_until(limit, Some(Instant::now()));
        batch.answers.into_iter().for_each(|(done, error)| done(Err(error)));
        batch.appends
    }

    /// Completes consecutive appends with the offset of the first one, or with an error.
    pub(crate) fn complete(&self, appends: Vec<PendingAppend>, first: &Result<Offset, AppendError>) {
        let (count, bytes) = (appends.len(), appends.iter().map(|append| append.bytes.len()).sum());
        for (append, index) in appends.into_iter().zip(0..) {
            (append.done)(first.clone().map(|first| first + index));
        }
        self.intake.congestion.remove(count, bytes);
    }

    /// Ends the readers and fails the pending appends. It can be repeated.
    pub(crate) fn close(&self) {
        self.intake.close();
        self.closed.cancel();
        let pending = self.take(BatchLimit { records: usize::MAX, bytes: usize::MAX });
        self.complete(pending, &Err(AppendError::Closed));
    }
}

pub(crate) fn unavailable(partition: Partition, reason: impl ToString) -> ReadError {
    ReadError::Unavailable { partition: partition.0, reason: reason.to_string() }
}
