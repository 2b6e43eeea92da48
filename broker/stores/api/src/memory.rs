//! The log in memory, for tests. It keeps every promise but durability, can leave gaps between offsets as
//! transactions and compaction do in Kafka, and fails on request.
//!
//! A new log has [`Capabilities::SHARED`]: several brokers use it, and it never reuses an offset.
//! [`MemoryLog::set_capabilities`] makes it behave like another store.
//!
//! One [`MemoryLog`] is what one broker has: the log of the cluster, by [`Logs`] those of streams, and the state.
//! [`MemoryLog::another_broker`] is a second broker on the same storage.

mod faults;
mod reader;
mod retained;
mod state;
mod store;

pub use faults::UnknownCommit;
pub use retained::MemoryRetained;
pub use store::Offsets;

use super::intake::{BatchLimit, Intake, PendingAppend, Phase};
use super::logs::{LogId, Logs, OpenLogError, StreamName};
use super::queue_index::Index;
use super::state::{OpenError, OpenedGroup, PreparedState, State};
use super::{AppendDone, AppendError, Bounds, BuildRecord, Log, LogReader, Loss, ReadError};
use crate::retained::{CompactedLog, CompactionKey, RETAINED_PARTITION};
use crate::{Capabilities, LocalRecovery};
use faults::{Faults, Gate};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use reader::MemoryReader;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread::JoinHandle;
use store::Store;
use tidemill_core::partition::{Offset, Partition, PartitionGroup, Partitioning};
use tidemill_runtime::health::{Affected, HealthIssue};
use tokio::sync::watch;

const RECORD_BYTES_MAX: usize = 1 << 28;
const BATCH: BatchLimit = BatchLimit { records: 1_024, bytes: 4 << 20 };

/// One broker's view of a log in memory. [`Log`], [`Logs`] and [`State`] in one.
pub struct MemoryLog {
    inner: Arc<Inner>,
    committer: Option<JoinHandle<()>>,
    /// The logs of streams that are open.
    streams: Mutex<BTreeMap<StreamName, Arc<MemoryLog>>>,
}

/// What handle, readers and committer share.
struct Inner {
    store: Arc<Store>,
    intake: Intake,
    faults: Faults,
    closed: watch::Sender<bool>,
    failed: watch::Sender<Option<String>>,
}

impl MemoryLog {
    /// An empty log.
    #[must_use]
    pub fn new(partitioning: Partitioning, offsets: Offsets) -> Self {
        Self::on(Arc::new(Store::new(partitioning, offsets)))
    }

    /// Another broker on the same storage, with producer number 1 and sequences from 0.
    #[must_use]
    pub fn another_broker(&self) -> Self {
        Self::on(Arc::clone(&self.inner.store))
    }

    /// What [`Logs::open_stream`] opens, with its faults at hand.
    ///
    /// # Errors
    ///
    /// As there.
    pub fn stream(&self, name: StreamName, partitions: u16) -> Result<Arc<Self>, OpenLogError> {
        if *self.inner.closed.borrow() {
            return Err(OpenLogError::Closed);
        }
        let store = self.inner.store.stream(&name, name.partitioning(partitions)?);
        Ok(Arc::clone(self.streams.lock().entry(name).or_insert_with(|| Arc::new(Self::on(store)))))
    }

    fn on(store: Arc<Store>) -> Self {
        let inner = Arc::new(Inner {
            intake: Intake::new(store.partitioning(), RECORD_BYTES_MAX),
            store,
            faults: Faults::default(),
            closed: watch::Sender::new(false),
            failed: watch::Sender::new(None),
        });
        let for_committer = Arc::clone(&inner);
        let committer = std::thread::spawn(move || for_committer.run_committer());
        Self { inner, committer: Some(committer), streams: Mutex::default() }
    }
}

impl Drop for MemoryLog {
    fn drop(&mut self) {
        // Whatever was not committed yet is lost with this broker.
        self.inner.faults.abandon_appends();
        self.inner.intake.end();
        self.inner.closed.send_replace(true);
        if let Some(committer) = self.committer.take()
            && committer.thread().id() != std::thread::current().id()
        {
            committer.join().expect("the committer does not panic");
        }
    }
}

impl Inner {
    fn run_committer(&self) {
        loop {
            let batch = self.intake.next_batch(BATCH);
            for (done, error) in batch.answers {
                done(Err(error));
            }
            self.commit(batch.appends);
            match batch.phase {
                Phase::Open => {}
                Phase::Closing => {
                    self.closed.send_replace(true);
                }
                Phase::Ended => return,
            }
        }
    }

    fn commit(&self, appends: Vec<PendingAppend>) {
        match self.faults.wait_at_gate() {
            Gate::Open => {}
            Gate::ProducerFailed => {
                let waiting = self.intake.restart_producer();
                return self.refuse(appends.into_iter().chain(waiting), || AppendError::ProducerFailed {
                    reason: "injected".to_owned(),
                });
            }
            Gate::Failed => {
                self.intake.close();
                let waiting = self.intake.take_all();
                return self.refuse(appends.into_iter().chain(waiting), || AppendError::Closed);
            }
        }
        let records = appends.len();
        let bytes = appends.iter().map(|append| append.bytes.len()).sum();
        for PendingAppend { partition, bytes, done } in appends {
            let offset = self.store.append(partition, bytes);
            if !self.faults.is_dead() {
                done(Ok(offset));
            }
        }
        self.intake.congestion.remove(records, bytes);
    }

    fn refuse(&self, appends: impl Iterator<Item = PendingAppend>, error: impl Fn() -> AppendError) {
        for append in appends {
            self.intake.congestion.remove(1, append.bytes.len());
            (append.done)(Err(error()));
        }
    }
}

impl Log for MemoryLog {
    fn append(&self, partition: Partition, build: BuildRecord<'_>, done: AppendDone) {
        self.inner.intake.append(partition, build, done);
    }

    fn capabilities(&self) -> Capabilities {
        self.inner.store.capabilities()
    }

    fn local_recovery(&self) -> Option<&dyn LocalRecovery> {
        (!self.capabilities().multi_writer).then_some(self)
    }

    fn is_congested(&self) -> bool {
        self.inner.intake.congestion.is_congested()
    }

    fn until_uncongested(&self) -> BoxFuture<'static, ()> {
        self.inner.intake.congestion.until_uncongested()
    }

    fn reader(&self, partition: Partition, from: Offset) -> Box<dyn LogReader> {
        Box::new(MemoryReader::new(Arc::clone(&self.inner), partition, from))
    }

    fn bounds(&self, partition: Partition) -> BoxFuture<'static, Result<Bounds, ReadError>> {
        let inner = Arc::clone(&self.inner);
        Box::pin(async move {
            inner.check_readable(partition)?;
            Ok(inner.store.bounds(partition))
        })
    }

    fn trim(&self, partition: Partition, floor: Offset) -> BoxFuture<'static, Result<(), ReadError>> {
        let inner = Arc::clone(&self.inner);
        Box::pin(async move {
            inner.check_readable(partition)?;
            inner.store.trim(partition, floor)
        })
    }
}

/// It never compacts.
impl CompactedLog for MemoryLog {
    fn append_keyed(&self, _key: CompactionKey, build: BuildRecord<'_>, done: AppendDone) {
        self.append(RETAINED_PARTITION, build, done);
    }
}

impl LocalRecovery for MemoryLog {
    fn skip_lost(
        &self,
        partition: Partition,
        until: Offset,
        loss: Loss,
    ) -> BoxFuture<'static, Result<(), ReadError>> {
        let inner = Arc::clone(&self.inner);
        Box::pin(async move {
            inner.check_readable(partition)?;
            inner.store.skip_lost(partition, until, loss)
        })
    }

    fn skip_unsynced(
        &self,
        partition: Partition,
        known_end: Offset,
    ) -> BoxFuture<'static, Result<(), ReadError>> {
        let inner = Arc::clone(&self.inner);
        Box::pin(async move {
            inner.check_readable(partition)?;
            inner.store.leap(partition, known_end);
            Ok(())
        })
    }

    fn admit(&self, partition: Partition) {
        self.inner.intake.admit(partition);
    }

    fn sync_state(&self) -> BoxFuture<'static, Result<(), ReadError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    fn reject(&self, partition: Partition, reason: &str) {
        self.inner.intake.refuse(partition, reason);
    }
}

impl Logs for MemoryLog {
    fn open_log(self: Arc<Self>, log: LogId) -> BoxFuture<'static, Result<Arc<dyn Log>, OpenLogError>> {
        if *self.inner.closed.borrow() {
            return Box::pin(std::future::ready(Err(OpenLogError::Closed)));
        }
        let partitions = self.inner.store.partitioning().partition_count();
        match log {
            LogId::Cluster => Box::pin(std::future::ready(Ok(self as Arc<dyn Log>))),
            LogId::Backlog => self.open_stream(StreamName::backlog(), partitions),
            LogId::Stream(name) => self.open_stream(name, partitions),
        }
    }

    fn open_stream(
        self: Arc<Self>,
        name: StreamName,
        partitions: u16,
    ) -> BoxFuture<'static, Result<Arc<dyn Log>, OpenLogError>> {
        Box::pin(std::future::ready(self.stream(name, partitions).map(|log| log as Arc<dyn Log>)))
    }

    fn delete_stream(self: Arc<Self>, name: StreamName) -> BoxFuture<'static, Result<(), OpenLogError>> {
        Box::pin(async move {
            let open = self.streams.lock().remove(&name);
            if let Some(log) = open {
                log.inner.faults.abandon_appends();
                log.close().await;
            }
            self.inner.store.delete_stream(&name);
            Ok(())
        })
    }

    fn troubles(&self) -> Vec<HealthIssue> {
        let unreadable = self.inner.faults.unreadable_since();
        let reason = "it was made unreadable".to_owned();
        let storage = unreadable.map(|since| HealthIssue { affected: Affected::Storage, since, reason });
        let streams = self.streams.lock();
        let streams = streams
            .iter()
            .flat_map(|(name, log)| log.troubles().into_iter().map(|trouble| name.trouble(trouble)));
        storage.into_iter().chain(self.inner.intake.congestion.trouble()).chain(streams).collect()
    }

    fn failed(&self) -> BoxFuture<'static, String> {
        let mut failed = self.inner.failed.subscribe();
        Box::pin(async move {
            let reason = failed.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
            match reason {
                Some(reason) => reason,
                None => std::future::pending().await,
            }
        })
    }

    fn close(&self) -> BoxFuture<'static, ()> {
        self.inner.intake.close();
        let mut closed = self.inner.closed.subscribe();
        let streams: Vec<_> = self.streams.lock().values().map(|stream| stream.close()).collect();
        Box::pin(async move {
            // An error means that the committer is gone, which is closed too.
            let _ = closed.wait_for(|closed| *closed).await;
            futures::future::join_all(streams).await;
        })
    }
}

impl State for MemoryLog {
    fn open(
        &self,
        group: PartitionGroup,
        partitions: Vec<Partition>,
    ) -> BoxFuture<'static, Result<OpenedGroup, OpenError>> {
        let inner = Arc::clone(&self.inner);
        Box::pin(async move { inner.open_state(group, &partitions) })
    }

    fn prepare(
        &self,
        group: PartitionGroup,
        partitions: Vec<Partition>,
    ) -> BoxFuture<'static, Result<Option<Box<dyn PreparedState>>, OpenError>> {
        Box::pin(std::future::ready(Ok(Some(Arc::clone(&self.inner).prepare_state(group, partitions)))))
    }

    fn index(&self) -> Option<Arc<dyn Index>> {
        Some(Arc::clone(&self.inner) as Arc<dyn Index>)
    }
}

#[cfg(test)]
mod conformance_tests;
#[cfg(test)]
mod tests;
