//! Reads the state of a group and restores its queues before this broker owns the group. A preparation writes nothing
//! and serves nothing. If it fails or expires, the group is loaded without it.

use crate::metrics::Phase;
use crate::parts::OwnerParts;
use futures::future::try_join_all;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::hash::RandomState;
use std::sync::Arc;
use std::time::Duration;
use tidemill_core::binary::FormatError;
use tidemill_core::owner::prepared::PreparedPartition;
use tidemill_core::partition::{Partition, PartitionGroup};
use tidemill_store::state::{OpenError, OpenedGroup, PreparedState, StateEntry, StateWrite};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{Instant, sleep, timeout};
use tracing::info;

/// How long a preparation exists at most.
const LIFETIME: Duration = Duration::from_secs(60);
/// Pause between two reads of the changes that the present owner commits.
const FOLLOW_PAUSE: Duration = Duration::from_millis(100);

pub(crate) type PreparedPartitions = BTreeMap<Partition, PreparedPartition<RandomState>>;

/// Asks the task of a preparation for its result.
pub(crate) struct Claim(oneshot::Sender<oneshot::Sender<Prepared>>);

/// The preparations of this broker, at most one for each group.
pub(crate) struct Preparations {
    parts: Arc<OwnerParts>,
    claims: Mutex<BTreeMap<PartitionGroup, Claim>>,
    /// One group is read at a time, so that the first handovers do not wait for the last.
    turn: Semaphore,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum PrepareError {
    #[error(transparent)]
    Store(#[from] OpenError),
    #[error("cannot decode the state: {0}")]
    Format(#[from] FormatError),
    #[error("the broker is stopping")]
    Stopping,
}

pub(crate) struct Prepared {
    state: Box<dyn PreparedState>,
    partitions: PreparedPartitions,
}

impl Preparations {
    pub(crate) fn new(parts: Arc<OwnerParts>) -> Self {
        Self { parts, claims: Mutex::default(), turn: Semaphore::new(1) }
    }

    /// Prepares `group` and follows its state until it is claimed, replaced or expired. Drops `ready` when the group is
    /// prepared, or cannot be.
    pub(crate) async fn run(&self, group: PartitionGroup, ready: oneshot::Sender<()>) {
        let (claim, claimed) = oneshot::channel();
        self.claims.lock().insert(group, Claim(claim));
        match timeout(LIFETIME, self.follow(group, ready, claimed)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                info!(group = group.0, %error, "cannot prepare the handover of a partition group")
            }
            Err(_) => info!(group = group.0, "prepared partition group was not handed over; discarding it"),
        }
    }

    pub(crate) fn take(&self, group: PartitionGroup) -> Option<Claim> {
        self.claims.lock().remove(&group)
    }

    async fn follow(
        &self,
        group: PartitionGroup,
        ready: oneshot::Sender<()>,
        mut claimed: oneshot::Receiver<oneshot::Sender<Prepared>>,
    ) -> Result<(), PrepareError> {
        let turn = tokio::select! {
            turn = self.turn.acquire() => turn,
            _ = &mut claimed => return Ok(()),
        };
        let started = Instant::now();
        let numbers: Vec<Partition> = self.parts.partitioning.partitions_of(group).collect();
        let Some(state) = self.parts.state.prepare(group, numbers.clone()).await? else { return Ok(()) };
        let empty = |number| {
            (number, PreparedPartition::new(number, self.parts.queues.borrow().limits, RandomState::new()))
        };
        let mut prepared = Prepared { state, partitions: numbers.into_iter().map(empty).collect() };
        // The second read has the changes that were committed during the first.
        prepared.read().await?;
        prepared.read().await?;
        self.parts.metrics.hand_over.observe(Phase::Prepare, started);
        drop((turn, ready));
        loop {
            tokio::select! {
                claim = &mut claimed => {
                    if let Ok(to) = claim {
                        // The group may have stopped again.
                        drop(to.send(prepared));
                    }
                    return Ok(());
                }
                () = sleep(FOLLOW_PAUSE) => {}
            }
            prepared.read().await?;
        }
    }
}

impl Claim {
    /// Waits for a read that is in progress. `None` if the preparation has ended or had not begun.
    pub(crate) async fn wait(self) -> Option<Prepared> {
        let (to, prepared) = oneshot::channel();
        self.0.send(to).ok()?;
        prepared.await.ok()
    }
}

impl Prepared {
    async fn read(&mut self) -> Result<(), PrepareError> {
        let changes = self.state.read().await?;
        apply(&mut self.partitions, changes).await
    }

    /// Fences the previous owner and applies its last changes. The opened group has the entries that belong to no queue.
    pub(crate) async fn open(self) -> Result<(OpenedGroup, PreparedPartitions), PrepareError> {
        let Self { state, mut partitions } = self;
        let (changes, mut opened) = state.open().await?;
        apply(&mut partitions, changes).await?;
        for (&partition, prepared) in &mut partitions {
            let others = prepared.take_others().into_iter();
            opened.entries.extend(others.map(|(key, value)| StateEntry { partition, key, value }));
        }
        Ok((opened, partitions))
    }
}

/// Applies the changes of each partition on its own thread. After an error, partitions are missing.
async fn apply(partitions: &mut PreparedPartitions, changes: Vec<StateWrite>) -> Result<(), PrepareError> {
    let mut by_partition: BTreeMap<Partition, Vec<_>> = BTreeMap::new();
    for StateWrite { partition, key, value } in changes {
        by_partition.entry(partition).or_default().push((key, value));
    }
    let applying = by_partition.into_iter().filter_map(|(number, changes)| {
        let mut partition = partitions.remove(&number)?;
        Some(tokio::task::spawn_blocking(move || partition.apply(changes).map(|()| (number, partition))))
    });
    let applying: Vec<_> = applying.collect();
    let applied = try_join_all(applying).await.map_err(|error| match error.try_into_panic() {
        Ok(panic) => std::panic::resume_unwind(panic),
        Err(_) => PrepareError::Stopping,
    })?;
    partitions.extend(applied.into_iter().collect::<Result<Vec<_>, _>>()?);
    Ok(())
}
