//! The embedded store of a standalone broker, in one data directory. Records are in segment files. The state and the
//! retained messages are in fjall. `docs/internals/formats.md#embedded-log` describes the files.
//!
//! All partitions of a log share the active segment, so one write and one sync commit all their appends. Each log has
//! its own files and committer thread, because logs are trimmed by different rules.

mod clean_stop;
mod committer;
mod copies;
mod copy_forward;
mod disk;
mod durability;
mod foreign;
mod format;
mod health;
pub mod inspect;
mod log;
mod metrics;
mod migrate;
mod offset_skips;
mod open;
mod reader;
mod recovery;
mod retained;
mod salvage;
mod segment;
mod segments;
mod state;
mod tail;

pub use durability::Durability;
pub use metrics::EmbeddedMetrics;
pub use open::OpenStorageError;

use committer::Committer;
use disk::{Disk, DiskBudget, SystemDisk};
use futures::future::BoxFuture;
use health::Health;
use log::{EmbeddedLog, Inner};
use offset_skips::OffsetSkips;
use open::{
    Opened, check_completeness, check_partitioning, create_log_directory, open_segments,
    remove_stream_directory,
};
use parking_lot::{Mutex, RwLock};
use prometheus::Registry;
use state::{StateParts, StateStore};
use std::sync::{Arc, OnceLock};
use tail::Tail;
use tidemill_core::partition::{Partition, PartitionGroup, Partitioning};
use tidemill_runtime::data_directory::DataDirectory;
use tidemill_runtime::health::HealthIssue;
use tidemill_store::intake::Intake;
use tidemill_store::logs::{LogId, Logs, OpenLogError, OpenLogs, StreamName};
use tidemill_store::queue_index::Index;
use tidemill_store::retained::RetainedLog;
use tidemill_store::state::{OpenError, OpenedGroup, State};
use tidemill_store::{LEAP, Log};
use tokio::sync::watch;

/// Largest record. Larger ones are refused.
const RECORD_BYTES_MAX: usize = (256 << 20) + (64 << 10);

/// The logs of one data directory, and the state beside them. A failed sync fails all of it for good
/// ([`Logs::failed`]).
pub struct EmbeddedStorage {
    logs: OpenLogs<EmbeddedLog>,
    /// Held while the directory of a stream is opened or removed.
    stream_files: Mutex<()>,
    /// The format of a directory that was not migrated.
    kept_format: OnceLock<u16>,
    parts: LogParts,
}

/// What every log of the directory is made with.
struct LogParts {
    partitioning: Partitioning,
    durability: Durability,
    disk: Arc<dyn Disk>,
    budget: DiskBudget,
    health: Arc<Health>,
    metrics: EmbeddedMetrics,
    state: Arc<StateStore>,
    /// Dropped last, when the state has ended.
    occupancy: Arc<Occupancy>,
}

/// The use of a data directory by a storage and its logs. It ends with the last of them: then readers that are left are
/// told so, and the directory is unlocked.
struct Occupancy {
    health: Arc<Health>,
    directory: DataDirectory,
}

impl Drop for Occupancy {
    fn drop(&mut self) {
        self.health.close();
    }
}

impl EmbeddedStorage {
    /// Opens `directory` with the log of the cluster, creating it at the first time. Blocks for the time of reading the last
    /// segment. The durability may be another one than before. It keeps the storage format of an existing directory, so a
    /// broker uses [`Self::open_and_migrate`].
    ///
    /// # Errors
    ///
    /// [`OpenStorageError`] if the directory was created with another partitioning, is damaged, or cannot be used: the
    /// broker must not start.
    pub fn open(
        directory: &DataDirectory,
        partitioning: Partitioning,
        durability: Durability,
    ) -> Result<Arc<Self>, OpenStorageError> {
        let disk = SystemDisk;
        let path = directory.path();
        let size =
            disk.size(path).map_err(|source| OpenStorageError::Io { path: path.to_owned(), source })?;
        Self::open_with(directory, partitioning, durability, Arc::new(disk), DiskBudget::of(size))
    }

    fn open_with(
        directory: &DataDirectory,
        partitioning: Partitioning,
        durability: Durability,
        disk: Arc<dyn Disk>,
        budget: DiskBudget,
    ) -> Result<Arc<Self>, OpenStorageError> {
        check_partitioning(directory.path(), partitioning)?;
        check_completeness(directory.path())?;
        let health = Arc::new(Health::new());
        let metrics = EmbeddedMetrics::new();
        let state = StateParts {
            disk: Arc::clone(&disk),
            health: Arc::clone(&health),
            waits_for_space: metrics.state_waits_for_space.clone(),
            retained_waits_for_space: metrics.retained_waits_for_space.clone(),
            durability,
        };
        let state = Arc::new(StateStore::open(directory.path().join("state"), state)?);
        let occupancy = Arc::new(Occupancy { health: Arc::clone(&health), directory: directory.clone() });
        let parts = LogParts { partitioning, durability, disk, budget, health, metrics, state, occupancy };
        let logs = OpenLogs::new(parts.open_log(&LogId::Cluster, partitioning)?);
        Ok(Arc::new(Self { logs, stream_files: Mutex::default(), kept_format: OnceLock::new(), parts }))
    }

    /// The retained messages in the same directory. They close with the storage.
    #[must_use]
    pub fn retained(&self) -> Arc<dyn RetainedLog> {
        Arc::new(self.parts.state.retained())
    }

    /// Appends to the log of the cluster wait from now on until [`Log::admit`] or [`Log::refuse`] of their partition: what
    /// was lost of the log can be told only as long as nothing takes its place.
    pub fn hold_appends(&self) {
        if let Ok(Some(log)) = self.logs.get(&LogId::Cluster) {
            log.inner.intake.hold();
        }
    }

    /// What it counts, of all logs together.
    #[must_use]
    pub fn metrics(&self) -> &EmbeddedMetrics {
        &self.parts.metrics
    }
}

impl LogParts {
    fn open_log(&self, id: &LogId, partitioning: Partitioning) -> Result<EmbeddedLog, OpenStorageError> {
        let path = create_log_directory(self.occupancy.directory.path(), id)?;
        let Opened { segments, mut bounds, resume } =
            open_segments(&path, id, partitioning, &self.disk, &self.metrics)?;
        let partitions = bounds.len();
        let intake = Intake::new(partitioning, RECORD_BYTES_MAX);
        let (offset_skips, spared_bytes) = match id {
            LogId::Cluster | LogId::Backlog => (OffsetSkips::default(), None),
            LogId::Stream(_) => {
                intake.hold();
                clean_stop::remove(&path)
                    .map_err(|source| OpenStorageError::Io { path: path.clone(), source })?;
                // The oldest segment can start after skipped offsets. They were not trimmed, so a reader there has
                // missed nothing.
                for (bounds, floor) in bounds.iter_mut().zip(&resume.floors) {
                    if bounds.start - floor >= LEAP {
                        bounds.start = *floor;
                    }
                }
                let offset_skips = OffsetSkips::open(&path, partitioning, self.durability)
                    .map_err(|source| OpenStorageError::Io { path: path.clone(), source })?;
                (offset_skips, Some(self.budget.spared_by_streams()))
            }
        };
        let inner = Arc::new(Inner {
            directory: path.clone(),
            disk: Arc::clone(&self.disk),
            health: Arc::clone(&self.health),
            intake,
            offset_skips,
            spared_bytes,
            trims: Mutex::default(),
            losses: Mutex::default(),
            tails: bounds.into_iter().map(|bounds| Tail::new(bounds, partitions)).collect(),
            segments: RwLock::new(segments),
            metrics: self.metrics.clone(),
            is_deleted: watch::Sender::new(false),
            is_finished: watch::Sender::new(false),
        });
        // A moved record was durable before, and its original is deleted next.
        let appends = if *id == LogId::Backlog { Durability::Fsync } else { self.durability };
        let committer = Committer::new(Arc::clone(&inner), resume, self.budget, appends);
        let committer = std::thread::Builder::new()
            .name("tidemill-log".to_owned())
            .spawn(move || committer.run())
            .map_err(|source| OpenStorageError::Io { path, source })?;
        let (state, occupancy) = (Arc::clone(&self.state), Arc::clone(&self.occupancy));
        Ok(EmbeddedLog::new(inner, committer, state, self.durability, occupancy))
    }
}

impl Logs for EmbeddedStorage {
    fn open_log(self: Arc<Self>, log: LogId) -> BoxFuture<'static, Result<Arc<dyn Log>, OpenLogError>> {
        self.logs.open_log(&self, log, self.parts.partitioning)
    }

    fn open_stream(
        self: Arc<Self>,
        name: StreamName,
        partitions: u16,
    ) -> BoxFuture<'static, Result<Arc<dyn Log>, OpenLogError>> {
        Box::pin(async move {
            let (partitioning, id) = (name.partitioning(partitions)?, name.log());
            let opening = tokio::task::spawn_blocking(move || {
                let _files = self.stream_files.lock();
                let open = || {
                    self.parts.open_log(&id, partitioning).map(Arc::new).map_err(|error| error.of(id.clone()))
                };
                self.logs.get_or_open(&id, open)
            });
            // The runtime is shutting down if it was not done.
            let log = opening.await.map_err(|_| OpenLogError::Closed)??;
            Ok(log as Arc<dyn Log>)
        })
    }

    fn delete_stream(self: Arc<Self>, name: StreamName) -> BoxFuture<'static, Result<(), OpenLogError>> {
        Box::pin(async move {
            let runtime = tokio::runtime::Handle::current();
            let deleting = tokio::task::spawn_blocking(move || {
                let _files = self.stream_files.lock();
                let id = LogId::Stream(name.clone());
                if let Some(log) = self.logs.get(&id)? {
                    runtime.block_on(log.abandon());
                    self.logs.remove(&id);
                }
                remove_stream_directory(self.parts.occupancy.directory.path(), &name)
                    .map_err(|error| error.of(id))
            });
            deleting.await.map_err(|_| OpenLogError::Closed)?
        })
    }

    fn troubles(&self) -> Vec<HealthIssue> {
        let logs = self.logs.present();
        let of_logs =
            logs.iter().filter_map(|(id, log)| Some(id.trouble(log.inner.intake.congestion.trouble()?)));
        of_logs.chain(self.parts.health.troubles.all()).collect()
    }

    fn register_metrics(&self, registry: &Registry) -> Result<(), prometheus::Error> {
        self.metrics().register(registry)
    }

    fn failed(&self) -> BoxFuture<'static, String> {
        self.parts.health.failed()
    }

    fn close(&self) -> BoxFuture<'static, ()> {
        let logs = self.logs.close();
        for log in &logs {
            log.inner.intake.close();
        }
        let health = Arc::clone(&self.parts.health);
        let state = self.parts.state.close();
        Box::pin(async move {
            for log in logs {
                log.finished().await;
            }
            health.close();
            state.await;
        })
    }
}

impl State for EmbeddedStorage {
    fn storage_format(&self) -> u16 {
        self.kept_format.get().copied().unwrap_or(tidemill_core::format::STORAGE_FORMAT)
    }

    fn open(
        &self,
        group: PartitionGroup,
        partitions: Vec<Partition>,
    ) -> BoxFuture<'static, Result<OpenedGroup, OpenError>> {
        self.parts.state.open_group(group, partitions)
    }

    fn index(&self) -> Option<Arc<dyn Index>> {
        Some(self.parts.state.index())
    }
}

#[cfg(test)]
mod conformance_tests;
#[cfg(test)]
mod copy_forward_tests;
#[cfg(test)]
mod cost_tests;
#[cfg(test)]
mod durability_tests;
#[cfg(test)]
mod fault_tests;
#[cfg(test)]
mod fixture;
#[cfg(test)]
mod reader_tests;
#[cfg(test)]
mod stream_tests;
#[cfg(test)]
mod tests;
