//! From the entries of the state to the sessions and queues of a group. Clients wait meanwhile, so each partition has a thread.

use super::load::LoadOutcome;
use super::unreadable::pass_foreign;
use crate::log::state::StateEntry;
use crate::owner::parts::OwnerParts;
use futures::future::try_join_all;
use std::collections::BTreeMap;
use std::hash::RandomState;
use std::ops::Range;
use std::sync::Arc;
use tidemill_core::member::OwnerEpoch;
use tidemill_core::owner::stored::{Deletion, LoadedGroup, StoredGroup};
use tidemill_core::partition::{Offset, Partition};

pub(super) async fn parse(
    parts: &Arc<OwnerParts>,
    entries: Vec<StateEntry>,
) -> Result<StoredGroup, LoadOutcome> {
    let mut by_partition: BTreeMap<Partition, Vec<StateEntry>> = BTreeMap::new();
    for entry in entries {
        by_partition.entry(entry.partition).or_default().push(entry);
    }
    let parsing =
        by_partition.into_values().map(|entries| {
            let parts = Arc::clone(parts);
            async move {
                run_blocking(move || parse_partition(&parts, entries)).await?.map_err(LoadOutcome::Damaged)
            }
        });
    Ok(try_join_all(parsing).await?.into_iter().fold(StoredGroup::default(), StoredGroup::join))
}

fn parse_partition(parts: &OwnerParts, mut entries: Vec<StateEntry>) -> Result<StoredGroup, String> {
    if parts.log.is_shared() {
        pass_foreign(&mut entries, parts);
    }
    // In order, each queue is found beside the one before, in memory that the processor has at hand.
    entries.sort_unstable_by(|one, other| one.key.cmp(&other.key));
    let mut stored = StoredGroup::default();
    for StateEntry { partition, key, value } in entries {
        let added = stored.add(partition, key.clone(), value);
        added.map_err(|error| {
            format!("{error}, in partition {} at the key {}", partition.0, key.escape_ascii())
        })?;
    }
    Ok(stored)
}

/// `logs` has the bounds of all partitions.
pub(super) async fn build(
    parts: &OwnerParts,
    mut stored: StoredGroup,
    logs: BTreeMap<Partition, Range<Offset>>,
    lease_epoch: OwnerEpoch,
) -> Result<LoadedGroup<RandomState>, LoadOutcome> {
    let (epoch, limits) = (stored.next_epoch(lease_epoch), parts.queues.limits);
    let deletion = if parts.log.is_shared() { Deletion::ByOthers } else { Deletion::ByOwner };
    let building = logs.into_iter().map(|(partition, log)| {
        let stored = stored.split_off(partition);
        run_blocking(move || {
            stored.build(&[(partition, log)].into(), deletion, epoch, limits, &RandomState::new())
        })
    });
    Ok(try_join_all(building).await?.into_iter().fold(LoadedGroup::empty(epoch), LoadedGroup::join))
}

/// Runs `work`, which may take long, on a thread for blocking work.
async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, LoadOutcome> {
    match tokio::task::spawn_blocking(work).await {
        Ok(done) => Ok(done),
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            Err(_) => Err(LoadOutcome::Unavailable("the broker is stopping".into())),
        },
    }
}
