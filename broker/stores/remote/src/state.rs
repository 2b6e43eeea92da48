//! Fences, loads and commits the state of a partition group, and reads its index.

use crate::adapter::{CallError, Changes, NUMBER_MAX, Ownership};
use crate::identity::random_number;
use crate::lane::Pool;
use crate::log::RemoteLog;
use crate::log_state::unavailable;
use crate::{changes, cleaner};
use futures::future::BoxFuture;
use std::collections::HashMap;
use std::sync::Arc;
use tidemill_core::partition::{Offset, Partition, PartitionGroup};
use tidemill_core::queue::queue_index::Block;
use tidemill_store::ReadError;
use tidemill_store::queue_index::Index;
use tidemill_store::state::{
    Commit, CommitOutcome, OpenError, OpenedGroup, StateEntry, StateScan, StateWriter,
};
use tokio_util::task::AbortOnDropHandle;

/// The owner of this group also cleans the store.
const CLEANING_GROUP: PartitionGroup = PartitionGroup(0);

pub(crate) async fn open(
    retained: Arc<RemoteLog>,
    group: PartitionGroup,
    partitions: Vec<Partition>,
) -> Result<OpenedGroup, OpenError> {
    let (pool, owner) = (Arc::clone(&retained.services.pool), Ownership { group, token: random_number() });
    let last = pool.lane().await.write("fence", &owner, |to, call, owner| to.fence(call, *owner)).await;
    let last = last.map_err(|error| failed(group, &error))?;
    let entries = load(Arc::clone(&pool), owner, partitions.clone()).await?;
    let stored_ms = partitions.iter().map(|partition| (*partition, last.time_ms)).collect();
    let cleaner = (group == CLEANING_GROUP).then(|| cleaner::spawn(retained));
    let writer = Box::new(Writer {
        pool,
        owner,
        partitions,
        committed: last.number,
        unsettled: None,
        _cleaner: cleaner,
    });
    Ok(OpenedGroup { entries, stored_ms, of_other_log: Vec::new(), writer })
}

fn failed(group: PartitionGroup, error: &CallError) -> OpenError {
    match *error == CallError::Fenced {
        true => OpenError::Fenced { group: group.0 },
        false => OpenError::Unavailable { group: group.0, reason: error.to_string() },
    }
}

async fn load(
    pool: Arc<Pool>,
    owner: Ownership,
    partitions: Vec<Partition>,
) -> Result<Vec<StateEntry>, OpenError> {
    let (mut stored, mut args) = (HashMap::new(), (owner, None));
    loop {
        let mut lane = pool.lane().await;
        let page =
            lane.call("load", &args, |to, call, (owner, cursor)| to.load(call, *owner, cursor.clone()));
        let page = page.await.map_err(|error| failed(owner.group, &error))?;
        stored.extend(page.entries);
        let Some(next) = page.next else { break };
        args.1 = Some(next);
    }
    let decode = |entry| changes::decode_entry(entry).filter(|entry| partitions.contains(&entry.partition));
    stored.into_iter().map(decode).collect::<Option<_>>().ok_or_else(|| OpenError::Damaged {
        group: owner.group.0,
        reason: "a key belongs to no partition of this group".to_owned(),
    })
}

struct Writer {
    pool: Arc<Pool>,
    owner: Ownership,
    partitions: Vec<Partition>,
    /// The number of the last confirmed commit.
    committed: u64,
    /// The commit after that one, if its outcome is unknown. No other changes may be sent under its number.
    unsettled: Option<(Ownership, Changes)>,
    _cleaner: Option<AbortOnDropHandle<Option<()>>>,
}

impl Writer {
    async fn write(&mut self, commit: Commit) -> Result<(), CallError> {
        let changes = changes::encode(self.committed + 1, commit);
        if self.unsettled.as_ref().is_some_and(|(_, earlier)| *earlier != changes) {
            self.settle().await?;
        }
        self.unsettled = Some((self.owner, Changes { number: self.committed + 1, ..changes }));
        self.settle().await
    }

    /// Makes one attempt only. After a retry, `Fenced` would not mean that nothing was written.
    async fn settle(&mut self) -> Result<(), CallError> {
        let Some(args) = &self.unsettled else { return Ok(()) };
        let mut lane = self.pool.lane().await;
        lane.advance();
        lane.attempt("commit", args, |to, call, (owner, changes)| to.commit(call, *owner, changes)).await?;
        lane.confirm();
        (self.committed, self.unsettled) = (self.committed + 1, None);
        Ok(())
    }
}

impl StateWriter for Writer {
    fn scan(&mut self) -> Option<StateScan> {
        Some(Box::pin(load(Arc::clone(&self.pool), self.owner, self.partitions.clone())))
    }

    fn commit(&mut self, commit: Commit) -> BoxFuture<'_, CommitOutcome> {
        Box::pin(async move {
            if self.pool.session.stop.is_cancelled() {
                return CommitOutcome::Fenced;
            }
            match self.write(commit).await {
                Ok(()) => CommitOutcome::Committed,
                Err(CallError::Fenced) => CommitOutcome::Fenced,
                Err(_) => CommitOutcome::Unknown,
            }
        })
    }
}

impl Index for Pool {
    fn blocks(
        self: Arc<Self>,
        partition: Partition,
        from: Offset,
    ) -> BoxFuture<'static, Result<Vec<Block>, ReadError>> {
        let args = (self.session.settings.partitioning.group_of(partition), partition, from.min(NUMBER_MAX));
        Box::pin(async move {
            let mut lane = self.lane().await;
            let blocks =
                lane.call("blocks", &args, |to, call, &(group, of, from)| to.blocks(call, group, of, from));
            let blocks = blocks.await.map_err(|error| unavailable(partition, error))?;
            // The caller reads the log for offsets that no block covers.
            Ok(blocks.into_iter().filter_map(changes::decode_block).collect())
        })
    }
}
