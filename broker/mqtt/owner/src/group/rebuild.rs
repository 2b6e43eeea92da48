//! Rebuilds the sessions and queues of a partition group from its state entries. Clients wait for this, so each large
//! partition uses a separate thread.

use super::load::LoadOutcome;
use super::unreadable::pass_foreign;
use crate::parts::OwnerParts;
use crate::preparation::PreparedPartitions;
use futures::future::try_join_all;
use std::collections::BTreeMap;
use std::hash::RandomState;
use std::ops::Range;
use std::sync::Arc;
use tidemill_core::member::OwnerEpoch;
use tidemill_core::owner::stored::{Deletion, LoadedGroup, StoredGroup};
use tidemill_core::partition::{Offset, Partition};
use tidemill_store::state::StateEntry;

/// Entries or queues that take less time than a thread takes to start.
const SMALL: usize = 64;

pub(super) async fn parse(
    parts: &Arc<OwnerParts>,
    entries: Vec<StateEntry>,
) -> Result<StoredGroup, LoadOutcome> {
    let mut by_partition: BTreeMap<Partition, Vec<StateEntry>> = BTreeMap::new();
    for entry in entries {
        by_partition.entry(entry.partition).or_default().push(entry);
    }
    let parsing = by_partition.into_values().map(|entries| {
        let parts = Arc::clone(parts);
        async move {
            run(entries.len(), move || parse_partition(&parts, entries)).await?.map_err(LoadOutcome::Damaged)
        }
    });
    Ok(try_join_all(parsing).await?.into_iter().fold(StoredGroup::default(), StoredGroup::join))
}

fn parse_partition(parts: &OwnerParts, mut entries: Vec<StateEntry>) -> Result<StoredGroup, String> {
    if parts.log.capabilities().foreign_records {
        pass_foreign(&mut entries, parts);
    }
    // In order, each queue is found beside the one before, in memory that the processor has at hand.
    entries.sort_unstable_by(|one, other| one.key.cmp(&other.key));
    let mut stored = StoredGroup::default();
    for StateEntry { partition, key, value } in entries {
        let added = stored.add(partition, key.clone(), value);
        added.map_err(|error| {
            format!("{error}, in partition {} at key {}", partition.0, key.escape_ascii())
        })?;
    }
    Ok(stored)
}

/// `logs` has the bounds of all partitions.
pub(super) async fn build(
    parts: &OwnerParts,
    mut stored: StoredGroup,
    mut prepared: PreparedPartitions,
    logs: BTreeMap<Partition, Range<Offset>>,
    lease_epoch: OwnerEpoch,
) -> Result<LoadedGroup<RandomState>, LoadOutcome> {
    let (epoch, limits) = (stored.next_epoch(lease_epoch), parts.queues.borrow().limits);
    let deletion =
        if parts.log.capabilities().external_deletion { Deletion::ByOthers } else { Deletion::ByOwner };
    let building = logs.into_iter().map(|(partition, log)| {
        let stored = stored.split_off(partition);
        let mut prepared: PreparedPartitions = prepared.remove_entry(&partition).into_iter().collect();
        let items = if prepared.is_empty() { stored.queue_count() } else { usize::MAX };
        run(items, move || {
            let logs = [(partition, log)].into();
            let built = stored.build(&mut prepared, &logs, deletion, epoch, limits, &RandomState::new());
            if !prepared.is_empty() {
                // Clients do not wait until the stored entries are freed.
                tokio::task::spawn_blocking(move || drop(prepared));
            }
            built
        })
    });
    Ok(try_join_all(building).await?.into_iter().fold(LoadedGroup::empty(epoch), LoadedGroup::join))
}

/// Runs `work` on so many `items`: on a thread for blocking work, unless they are few.
async fn run<T: Send + 'static>(
    items: usize,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, LoadOutcome> {
    if items <= SMALL {
        return Ok(work());
    }
    match tokio::task::spawn_blocking(work).await {
        Ok(done) => Ok(done),
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            Err(_) => Err(LoadOutcome::Unavailable("the broker is stopping".into())),
        },
    }
}
