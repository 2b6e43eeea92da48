//! Runs the schedule, the requested backups and the retention.

use super::metrics::BackupMetrics;
use super::worker::Step;
use super::{BackupParts, Job, JobState, Owners};
use crate::Repository;
use crate::manifest::{Manifest, Name, Part};
use crate::repository::read_manifest;
use anyhow::{Context, Result, anyhow, bail};
use std::convert::Infallible;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use tidemill_contract::admin::backups::{Backup, BackupState};
use tidemill_contract::config;
use tidemill_core::partition::PartitionGroup;
use tidemill_runtime::clock::calendar_ms;
use tidemill_runtime::health::{Affected, HealthIssue};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

const TICK: Duration = Duration::from_secs(1);
/// A step waits this long for a failover.
const OWNER_TIMEOUT: Duration = Duration::from_secs(90);
const ATTEMPTS_MAX: u32 = 4;
/// The first and the longest delay after a failure.
const RETRY_MS: (u64, u64) = (10_000, 600_000);

pub struct Coordinator {
    parts: BackupParts,
    settings: config::Backup,
    repository: Repository,
    source: Name,
    directory_id: Option<String>,
    metrics: BackupMetrics,
    /// The last attempt, until it succeeds.
    attempt: watch::Sender<Option<Attempt>>,
}

#[derive(Clone)]
struct Attempt {
    manifest: Manifest,
    failure: Option<String>,
}

impl Coordinator {
    pub(super) fn new(
        parts: BackupParts,
        settings: config::Backup,
        repository: Repository,
        config: &config::Config,
        registry: &prometheus::Registry,
    ) -> prometheus::Result<Self> {
        Ok(Self {
            parts,
            settings,
            repository,
            source: super::source(config),
            directory_id: super::directory_id(config),
            metrics: BackupMetrics::register(registry)?,
            attempt: watch::Sender::default(),
        })
    }

    /// The end of the IDs of this store.
    #[must_use]
    pub fn source(&self) -> &str {
        &self.source.0
    }

    /// The backup that is running, or the last one if it has failed.
    pub fn attempt(&self) -> Option<Backup> {
        let Attempt { manifest, failure } = self.attempt.borrow().clone()?;
        let state = if failure.is_some() { BackupState::Failed } else { BackupState::Running };
        Some(Backup {
            problems: Vec::from_iter(failure),
            ..manifest.summary(self.repository.root.url(&manifest.id.0), state)
        })
    }

    /// Requests a backup. `None` if one is running.
    pub fn start(&self) -> Option<Backup> {
        let manifest = Manifest::new(&self.parts.config.borrow(), Some(self.source.clone()));
        let backup = manifest.summary(self.repository.root.url(&manifest.id.0), BackupState::Running);
        let is_new = self.attempt.send_if_modified(|attempt| {
            let is_idle = !is_running(attempt);
            if is_idle {
                *attempt = Some(Attempt { manifest, failure: None });
            }
            is_idle
        });
        is_new.then_some(backup)
    }

    /// Runs until it is dropped.
    pub async fn run(&self, owners: &dyn Owners) {
        let mut tick = tidemill_runtime::tick::every(TICK);
        loop {
            tick.tick().await;
            let mut term = Box::pin(self.coordinate(owners));
            // The check precedes each step, so a broker that was frozen deletes nothing that its successor writes.
            std::future::poll_fn(|context| match owners.is_coordinator() {
                true => term.as_mut().poll(context).map(drop),
                false => Poll::Ready(()),
            })
            .await;
            self.attempt.send_replace(None);
            self.metrics.set(None, None);
            self.report(&Ok(()));
        }
    }

    async fn coordinate(&self, owners: &dyn Owners) -> Infallible {
        let (elected_ms, every_ms) = (calendar_ms(), self.settings.every.map(|every| every.ms()));
        let publish = |last: Option<&Manifest>| {
            let since_ms = last.map_or(elected_ms, |last| last.start_ms.min(calendar_ms()));
            self.metrics.set(last, every_ms.map(|every_ms| since_ms + 2 * every_ms));
            every_ms.map_or(u64::MAX, |every_ms| last.map_or(0, |_| since_ms + every_ms))
        };
        publish(None);
        // It is `None` until the location was read.
        let (mut due_ms, mut retry_at_ms, mut delay_ms) = (None, 0, RETRY_MS.0);
        loop {
            let requested = self.attempt.borrow().clone().filter(|attempt| attempt.failure.is_none());
            let result = if let Some(Attempt { manifest, .. }) = requested {
                self.back_up(manifest, owners, |manifest| due_ms = Some(publish(Some(manifest)))).await
            } else if calendar_ms() < due_ms.unwrap_or(0).max(retry_at_ms) {
                drop(timeout(TICK, self.attempt.subscribe().wait_for(is_running)).await);
                continue;
            } else if due_ms.is_none() {
                self.last_backup().await.map(|last| due_ms = Some(publish(last.as_ref())))
            } else {
                self.start();
                continue;
            };
            self.report(&result);
            (retry_at_ms, delay_ms) = match result {
                Ok(()) => (0, RETRY_MS.0),
                Err(_) => {
                    (calendar_ms() + delay_ms.min(every_ms.unwrap_or(u64::MAX)), RETRY_MS.1.min(2 * delay_ms))
                }
            };
        }
    }

    async fn back_up(
        &self,
        manifest: Manifest,
        owners: &dyn Owners,
        publish: impl FnOnce(&Manifest),
    ) -> Result<()> {
        match self.export(manifest.clone(), owners).await {
            Ok(manifest) => {
                publish(&manifest);
                self.attempt.send_replace(None);
                let keep = self.settings.keep.unwrap_or(config::Backup::KEEP).into();
                self.repository.prune(&manifest, keep).await.context("cannot delete old backups")
            }
            Err(error) => {
                self.attempt.send_modify(|attempt| {
                    attempt.iter_mut().for_each(|attempt| attempt.failure = Some(format!("{error:#}")))
                });
                // This frees a full location, and deletes no complete backup.
                drop(self.repository.prune(&manifest, usize::MAX).await);
                Err(anyhow!("the last backup failed: {error:#}"))
            }
        }
    }

    async fn export(&self, mut manifest: Manifest, owners: &dyn Owners) -> Result<Manifest> {
        tracing::info!(id = manifest.id.0, "backup started");
        let config = Arc::clone(&self.parts.config.borrow());
        let has_positions =
            config.bridges.iter().any(|bridge| bridge.kafka.is_some() && !bridge.inbound.is_empty());
        // A bridge moves messages from its buffer to the retained log, so that log is last.
        let groups = config.group_count();
        for (step, groups) in
            [(Step::Positions, groups * u16::from(has_positions)), (Step::Group, groups), (Step::Retained, 1)]
        {
            for group in 0..groups {
                let job =
                    Job { id: manifest.id.clone(), source: self.source.clone(), step, group, attempt: 1 };
                manifest.parts.push(run_job(job, owners).await?);
                self.attempt.send_replace(Some(Attempt { manifest: manifest.clone(), failure: None }));
            }
        }
        manifest.store_id = self.parts.store.state.identity().or_else(|| self.directory_id.clone());
        let Backup { id, counts, problems, .. } = self.repository.complete(&manifest).await?;
        tracing::info!(id, %counts, ?problems, "backup complete");
        Ok(manifest)
    }

    async fn last_backup(&self) -> Result<Option<Manifest>> {
        for id in self.repository.ids().await.context("the backup location is unavailable")? {
            if id.ends_with(&self.source.0)
                && let Some(Ok(manifest)) = read_manifest(&self.repository.root.child(&id)).await?
            {
                return Ok(Some(manifest));
            }
        }
        Ok(None)
    }

    fn report(&self, result: &Result<()>) {
        let issues = &self.parts.owner.parts().troubles;
        match result {
            Ok(()) => issues.end(Affected::Backups),
            Err(error) => issues.report(HealthIssue::new(Affected::Backups, format!("{error:#}"))),
        }
    }
}

fn is_running(attempt: &Option<Attempt>) -> bool {
    attempt.as_ref().is_some_and(|attempt| attempt.failure.is_none())
}

/// A new owner does not know the job, and starts it again.
async fn run_job(mut job: Job, owners: &dyn Owners) -> Result<Part> {
    let mut reached = Instant::now();
    loop {
        match owners.poll(PartitionGroup(job.group), job.clone()).await {
            Ok(JobState::Done(part)) => return Ok(part),
            Ok(JobState::Running) => reached = Instant::now(),
            Ok(JobState::Failed(reason)) if job.attempt >= ATTEMPTS_MAX => bail!("{reason}"),
            Ok(JobState::Failed(_)) => {
                job.attempt += 1;
                sleep(TICK).await;
            }
            Err(reason) if reached.elapsed() >= OWNER_TIMEOUT => bail!("{reason}"),
            Err(_) => sleep(TICK).await,
        }
    }
}
