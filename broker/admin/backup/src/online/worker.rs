//! Runs one export step at a time for the coordinator.

use super::BackupParts;
use crate::export::{Exporter, Written};
use crate::manifest::{Name, Part, segment_directory};
use crate::{Progress, Repository};
use anyhow::{Context, Result, bail};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tidemill_core::partition::PartitionGroup;
use tidemill_store::state::StateEntry;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

/// A poll waits this long for the result.
const POLL_WAIT: Duration = Duration::from_secs(2);
/// A job without polls ends after this time, so a failed coordinator does not keep the log from being trimmed.
const ABANDONED_AFTER: Duration = Duration::from_secs(20);
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(120);

/// It is part of the peer protocol.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    pub(super) id: Name,
    pub(super) source: Name,
    pub(super) step: Step,
    pub(super) group: u16,
    pub(super) attempt: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Step {
    Positions,
    Group,
    Retained,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum JobState {
    Running,
    Done(Part),
    Failed(String),
}

pub struct Worker {
    exports: Arc<Exports>,
    current: Mutex<Option<RunningJob>>,
}

struct RunningJob {
    job: Job,
    polled: Arc<Notify>,
    state: watch::Receiver<JobState>,
    _task: AbortOnDropHandle<()>,
}

struct Exports {
    parts: BackupParts,
    repository: Repository,
    progress: Progress,
}

impl Worker {
    pub(super) fn new(parts: BackupParts, bytes_per_second: u64, repository: Repository) -> Self {
        let progress = Progress::limited(bytes_per_second);
        Self { exports: Arc::new(Exports { parts, repository, progress }), current: Mutex::default() }
    }

    /// Starts `job` unless it is the current one. A new job cancels the previous one.
    pub async fn poll(&self, job: Job) -> JobState {
        let mut state = {
            let mut current = self.current.lock();
            current.take_if(|running| running.job != job);
            let running = current.get_or_insert_with(|| self.start(job));
            running.polled.notify_one();
            running.state.clone()
        };
        drop(timeout(POLL_WAIT, state.changed()).await);
        state.borrow().clone()
    }

    fn start(&self, job: Job) -> RunningJob {
        let ((result, state), polled) = (watch::channel(JobState::Running), Arc::new(Notify::new()));
        let (exports, polls, own) = (Arc::clone(&self.exports), Arc::clone(&polled), job.clone());
        let task = tokio::spawn(async move {
            let abandoned = async { while timeout(ABANDONED_AFTER, polls.notified()).await.is_ok() {} };
            result.send_replace(tokio::select! {
                part = Box::pin(exports.run(&own)) => part.map_or_else(|error| JobState::Failed(format!("{error:#}")), JobState::Done),
                () = abandoned => JobState::Failed("the coordinator was unreachable".to_owned()),
            });
        });
        RunningJob { job, polled, state, _task: AbortOnDropHandle::new(task) }
    }
}

impl Exports {
    async fn run(&self, job: &Job) -> Result<Part> {
        let (config, catalog) = (Arc::clone(&self.parts.config.borrow()), self.parts.streams.catalog());
        let mut exporter = Exporter {
            store: &self.parts.store,
            config: &config,
            catalog: &catalog,
            directory: self.repository.root.child(&job.id.0),
            segments: self.repository.root.child(&segment_directory(&job.source)),
            progress: &self.progress,
            unsettled: None,
            written: Written::default(),
        };
        let group = PartitionGroup(job.group);
        match job.step {
            Step::Positions => exporter.positions(&self.snapshot(group).await?).await?,
            Step::Group => {
                let _hold = self.parts.owner.parts().backups.hold(group);
                let starts = exporter.log_starts(group).await?;
                exporter.group(group, self.snapshot(group).await?, starts).await?;
            }
            Step::Retained => exporter.retained().await?,
        }
        exporter.finish().await
    }

    async fn snapshot(&self, group: PartitionGroup) -> Result<Vec<StateEntry>> {
        let snapshot = timeout(SNAPSHOT_TIMEOUT, self.parts.owner.snapshot(group)).await;
        let mut entries =
            snapshot.with_context(|| format!("cannot read the state of partition group {}", group.0))??;
        if let Some(rejected) = self.parts.owner.refused_partitions().await.first() {
            bail!("partition {} is rejected: {}", rejected.partition.0, rejected.reason);
        }
        self.parts.store.remove_foreign(&mut entries);
        Ok(entries)
    }
}
