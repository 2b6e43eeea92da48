//! Trims the backlog log. This is independent of the passes, because a pass waits while the store is full.

use super::Group;
use super::commit::CommitWaiter;
use super::job::{Job, Jobs};
use super::partition_run::{ServedPartition, served_one};
use std::sync::Arc;
use tidemill_core::partition::{Offset, Partition};
use tidemill_store::ReadError;
use tracing::warn;

pub(super) struct BacklogTrim {
    /// The backlog log may have records below the first block.
    pub(super) is_due: bool,
    /// The end of the backlog log before the next commit. That commit proves that no later owner has appended below it.
    end: Option<Offset>,
}

impl BacklogTrim {
    pub(super) fn new(is_due: bool) -> Self {
        Self { is_due, end: None }
    }
}

impl ServedPartition<'_> {
    pub(super) fn plan_backlog_trim(&mut self, jobs: &mut Jobs) {
        if std::mem::take(&mut self.run.backlog_trim.is_due) {
            let (partition, log) = (self.run.partition, Arc::clone(&self.run.log));
            jobs.push(async move {
                let end = async { log.backlog().await?.end_offset(partition).await };
                Job::BacklogEnd { partition, end: end.await }
            });
        }
    }

    /// Call it for a commit that has all cursors and blocks.
    pub(super) fn take_backlog_trim(&mut self) -> Option<CommitWaiter> {
        let end = self.run.backlog_trim.end.take()?;
        let needed = self.owned.moved().first_position().into_iter().chain(*self.run.log.written_from.lock());
        Some(CommitWaiter::BacklogTrim {
            partition: self.run.partition,
            floor: needed.fold(end, Offset::min),
        })
    }
}

impl Group {
    /// Also takes the error of a trim. The next scan then repeats it.
    pub(super) fn handle_backlog_end(&mut self, partition: Partition, end: Result<Offset, ReadError>) {
        let Some(run) = self.runs.get_mut(&partition) else { return };
        match end {
            Ok(end) => {
                run.backlog_trim.end = Some(end);
                self.commits.store_soon();
            }
            Err(error) => {
                warn!(partition = partition.0, %error, "cannot trim the backlog log");
                run.backlog_trim.is_due = true;
            }
        }
    }

    /// The committed blocks need nothing below `floor`.
    pub(super) fn start_backlog_trim(&mut self, partition: Partition, floor: Offset) {
        let Some(served) = served_one(&mut self.owner, &mut self.runs, partition) else { return };
        if self.parts.backups.is_held(self.group) {
            served.run.backlog_trim.is_due = true;
            return;
        }
        let log = Arc::clone(&served.run.log);
        self.jobs.push(async move {
            let trimmed = async { log.backlog().await?.trim(partition, floor).await };
            trimmed.await.err().map_or(Job::Nothing, |error| Job::BacklogEnd { partition, end: Err(error) })
        });
    }
}
