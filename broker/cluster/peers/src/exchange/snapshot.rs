//! A consistent copy of this broker's routes, which is made while they change.
//!
//! The routes are copied in slices, so the copy contains some of the concurrent changes. Replaying all of those changes
//! in order makes it equal to the routes after the last one.

use super::own::{Change, OwnRoutes};
use super::slices::Slices;
use crate::wire::routes::{PartitionChange, PartitionChangeKind};
use std::collections::{BTreeMap, BTreeSet};
use tidemill_core::member::OwnerEpoch;
use tidemill_core::partition::Partition;
use tidemill_core::routes::LiveRoute;
use tidemill_core::topic::TopicFilter;

/// Access to this broker's routes. Each call may see a later state.
pub(super) trait Source: Sync {
    fn read<T>(&self, read: impl FnOnce(&OwnRoutes) -> T) -> T;
}

#[derive(Debug)]
pub(super) struct Snapshot {
    pub(super) sequence: u64,
    pub(super) digest: u128,
    pub(super) live: BTreeSet<LiveRoute>,
    pub(super) partitions: BTreeMap<Partition, (OwnerEpoch, BTreeSet<TopicFilter>)>,
}

impl Snapshot {
    /// Starts an empty copy. Every later change must be passed to [`Self::replay`] after [`Self::copy`].
    pub(super) fn begin(own: &OwnRoutes) -> Self {
        let partitions = own.partitions().map(|(partition, epoch)| (partition, (epoch, BTreeSet::new())));
        Self {
            sequence: own.sequence(),
            digest: own.digest(),
            live: BTreeSet::new(),
            partitions: partitions.collect(),
        }
    }

    /// Copies the routes. Returns the live routes that were announced after the sequence `acknowledged` and before
    /// [`Self::begin`].
    pub(super) async fn copy(
        &mut self,
        source: &impl Source,
        acknowledged: u64,
        slices: &mut Slices,
    ) -> Vec<LiveRoute> {
        let mut late = Vec::new();
        loop {
            let slice = source.read(|own| own.live_after(self.live.last()));
            let count = slice.len();
            if count == 0 {
                break;
            }
            for (route, known_at) in slice {
                late.extend((acknowledged < known_at && known_at <= self.sequence).then(|| route.clone()));
                self.live.insert(route);
            }
            slices.count(count).await;
        }
        for (partition, (_, filters)) in &mut self.partitions {
            loop {
                let slice = source.read(|own| own.durable_after(*partition, filters.last()));
                let count = slice.len();
                if count == 0 {
                    break;
                }
                filters.extend(slice);
                slices.count(count).await;
            }
        }
        late
    }

    pub(super) async fn replay(&mut self, change: &Change, slices: &mut Slices) {
        (self.sequence, self.digest) = (change.sequence, change.digest);
        amend(&mut self.live, &change.delta.live.added, &change.delta.live.removed, slices).await;
        for PartitionChange { partition, epoch, added, removed, kind } in &change.delta.partitions {
            match kind {
                PartitionChangeKind::Replaces => {
                    drop(self.partitions.insert(*partition, (*epoch, BTreeSet::new())))
                }
                PartitionChangeKind::Releases => drop(self.partitions.remove(partition)),
                PartitionChangeKind::Amends => {}
            }
            if let Some((_, filters)) = self.partitions.get_mut(partition) {
                amend(filters, added, removed, slices).await;
            }
        }
    }
}

async fn amend<T: Ord + Clone>(routes: &mut BTreeSet<T>, added: &[T], removed: &[T], slices: &mut Slices) {
    for route in added {
        routes.insert(route.clone());
        slices.count(1).await;
    }
    for route in removed {
        routes.remove(route);
        slices.count(1).await;
    }
}
