//! The handle of one log, and the state that it shares with the readers and the committer.

use super::Occupancy;
use super::disk::Disk;
use super::durability::Durability;
use super::health::Health;
use super::metrics::EmbeddedMetrics;
use super::offset_skips::OffsetSkips;
use super::reader::EmbeddedReader;
use super::segments::Segments;
use super::state::StateStore;
use super::tail::Tail;
use futures::future::BoxFuture;
use parking_lot::{Mutex, RwLock};
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::JoinHandle;
use tidemill_core::partition::{Offset, Partition};
use tidemill_store::intake::Intake;
use tidemill_store::{AppendDone, Bounds, BuildRecord, LEAP, Log, LogReader, Loss, ReadError};
use tidemill_store::{Capabilities, LocalRecovery};
use tokio::sync::{oneshot, watch};

/// Offsets are contiguous, except for those that [`tidemill_store::LocalRecovery`] skips after a possible loss. The
/// [`Durability`] determines when an append completes. While the disk is full, appends wait and the log is congested.
pub(super) struct EmbeddedLog {
    pub(super) inner: Arc<Inner>,
    committer: Option<JoinHandle<()>>,
    state: Arc<StateStore>,
    durability: Durability,
    /// Dropped last, when committer and state have ended.
    _occupancy: Arc<Occupancy>,
}

pub(super) struct Inner {
    /// Where the segments are.
    pub(super) directory: PathBuf,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) health: Arc<Health>,
    pub(super) intake: Intake,
    pub(super) offset_skips: OffsetSkips,
    /// Free bytes that the appends of a stream leave to sessions.
    pub(super) spared_bytes: Option<u64>,
    /// Floors that wait for the committer; bounded by their callers, who wait too.
    pub(super) trims: Mutex<Vec<TrimRequest>>,
    /// Lost offsets to give up that wait for the committer; bounded in the same way.
    pub(super) losses: Mutex<Vec<LossRequest>>,
    /// One of each partition.
    pub(super) tails: Vec<Tail>,
    pub(super) segments: RwLock<Segments>,
    pub(super) metrics: EmbeddedMetrics,
    pub(super) is_deleted: watch::Sender<bool>,
    /// Whether the intake is closed and everything that it took is committed.
    pub(super) is_finished: watch::Sender<bool>,
}

/// Asks to give up everything of `partition` below `until`.
pub(super) struct LossRequest {
    pub(super) partition: Partition,
    pub(super) until: Offset,
    /// `None` for a precautionary skip, where no loss is known.
    pub(super) loss: Option<Loss>,
    pub(super) reply: oneshot::Sender<Result<(), ReadError>>,
}

pub(super) struct TrimRequest {
    pub(super) partition: Partition,
    pub(super) floor: Offset,
    pub(super) reply: oneshot::Sender<Result<(), ReadError>>,
}

impl Inner {
    /// The end of `partition`.
    ///
    /// # Errors
    ///
    /// `Unavailable` if there is no such partition.
    pub(super) fn tail(&self, partition: Partition) -> Result<&Tail, ReadError> {
        self.tails.get(usize::from(partition.0)).ok_or_else(|| ReadError::Unavailable {
            partition: partition.0,
            reason: "the partition does not exist".to_owned(),
        })
    }

    pub(super) fn is_closed(&self) -> bool {
        self.health.is_closed() || *self.is_deleted.borrow()
    }

    /// Moves the end of `partition` up to `until`.
    async fn skip(&self, partition: Partition, until: Offset, loss: Option<Loss>) -> Result<(), ReadError> {
        self.tail(partition)?;
        let (reply, replied) = oneshot::channel();
        self.losses.lock().push(LossRequest { partition, until, loss, reply });
        self.intake.poke();
        self.answered(replied).await
    }

    /// Waits for what the committer replies, or for the end of the storage.
    async fn answered(&self, replied: oneshot::Receiver<Result<(), ReadError>>) -> Result<(), ReadError> {
        let (mut closings, mut deletions) = (self.health.closings(), self.is_deleted.subscribe());
        tokio::select! {
            biased;
            answer = replied => answer.unwrap_or(Err(ReadError::Closed)),
            _ = closings.wait_for(|closed| *closed) => Err(ReadError::Closed),
            _ = deletions.wait_for(|deleted| *deleted) => Err(ReadError::Closed),
        }
    }
}

impl EmbeddedLog {
    /// `committer` is the thread that writes `inner`.
    pub(super) fn new(
        inner: Arc<Inner>,
        committer: JoinHandle<()>,
        state: Arc<StateStore>,
        durability: Durability,
        occupancy: Arc<Occupancy>,
    ) -> Self {
        Self { inner, committer: Some(committer), state, durability, _occupancy: occupancy }
    }

    /// Answers everything with `Closed` from now on. Completes when the committer writes no file any more.
    pub(super) async fn abandon(&self) {
        self.inner.is_deleted.send_replace(true);
        self.inner.intake.close();
        self.finished().await;
    }

    /// Completes when everything that was taken before the intake was closed is committed, or the storage has failed.
    pub(super) async fn finished(&self) {
        let (mut finished, mut closings) = (self.inner.is_finished.subscribe(), self.inner.health.closings());
        tokio::select! {
            _ = finished.wait_for(|finished| *finished) => {}
            _ = closings.wait_for(|closed| *closed) => {}
        }
    }
}

impl Drop for EmbeddedLog {
    fn drop(&mut self) {
        self.inner.intake.end();
        if let Some(committer) = self.committer.take()
            && committer.thread().id() != std::thread::current().id()
        {
            // A panic was reported through `failed`.
            let _ = committer.join();
        }
    }
}

impl Log for EmbeddedLog {
    fn append(&self, partition: Partition, build: BuildRecord<'_>, done: AppendDone) {
        self.inner.intake.append(partition, build, done);
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities::EXCLUSIVE
    }

    fn local_recovery(&self) -> Option<&dyn LocalRecovery> {
        Some(self)
    }

    fn is_congested(&self) -> bool {
        self.inner.intake.congestion.is_congested()
    }

    fn until_uncongested(&self) -> BoxFuture<'static, ()> {
        self.inner.intake.congestion.until_uncongested()
    }

    fn reader(&self, partition: Partition, from: Offset) -> Box<dyn LogReader> {
        Box::new(EmbeddedReader::new(Arc::clone(&self.inner), partition, from))
    }

    fn bounds(&self, partition: Partition) -> BoxFuture<'static, Result<Bounds, ReadError>> {
        let bounds = if self.inner.is_closed() {
            Err(ReadError::Closed)
        } else {
            self.inner.tail(partition).map(Tail::bounds)
        };
        Box::pin(std::future::ready(bounds))
    }

    fn trim(&self, partition: Partition, floor: Offset) -> BoxFuture<'static, Result<(), ReadError>> {
        let inner = Arc::clone(&self.inner);
        // The floor must be durable in the state before the log forgets anything: after a power cut a state without it
        // would ask for the records again.
        let synced = self.sync_state();
        Box::pin(async move {
            inner.tail(partition)?;
            synced.await?;
            let (reply, replied) = oneshot::channel();
            inner.trims.lock().push(TrimRequest { partition, floor, reply });
            inner.intake.poke();
            inner.answered(replied).await
        })
    }
}

impl LocalRecovery for EmbeddedLog {
    fn skip_lost(
        &self,
        partition: Partition,
        until: Offset,
        loss: Loss,
    ) -> BoxFuture<'static, Result<(), ReadError>> {
        let inner = Arc::clone(&self.inner);
        Box::pin(async move { inner.skip(partition, until, Some(loss)).await })
    }

    fn skip_unsynced(
        &self,
        partition: Partition,
        known_end: Offset,
    ) -> BoxFuture<'static, Result<(), ReadError>> {
        let inner = Arc::clone(&self.inner);
        let synced = inner.offset_skips.is_due(partition).then(|| self.sync_state());
        Box::pin(async move {
            let Some(synced) = synced else { return Ok(()) };
            synced.await?;
            let end = inner.tail(partition)?.bounds().end;
            inner.skip(partition, end.max(known_end).saturating_add(LEAP), None).await
        })
    }

    fn sync_state(&self) -> BoxFuture<'static, Result<(), ReadError>> {
        let synced = (self.durability != Durability::Fsync).then(|| self.state.sync());
        Box::pin(async move {
            let Some(synced) = synced else { return Ok(()) };
            synced.await.map_err(|_| ReadError::Closed)
        })
    }

    fn admit(&self, partition: Partition) {
        self.inner.intake.admit(partition);
    }

    fn reject(&self, partition: Partition, reason: &str) {
        self.inner.intake.refuse(partition, reason);
    }
}
