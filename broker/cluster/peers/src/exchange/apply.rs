//! Applies routes to this broker's routing table in slices. Additions precede removals, so a route that stays valid is
//! never missing.

use super::slices::{SLICE_ROUTES, Slices};
use crate::wire::routes::{PartitionChange, PartitionChangeKind};
use std::collections::{BTreeMap, BTreeSet};
use tidemill_cluster_api::LocalBroker;
use tidemill_core::member::OwnerEpoch;
use tidemill_core::partition::{Partition, Partitioning};
use tidemill_core::topic::TopicFilter;
use tokio::sync::Mutex;

/// Adds its first argument to the routing table, and then removes its second.
pub(super) type Table<'a, T> = &'a (dyn Fn(&[T], &[T]) + Sync);

/// The routes of one peer or one partition that are in the routing table. No method is cancel-safe.
#[derive(Debug)]
pub(super) struct Applied<T>(BTreeSet<T>);

impl<T> Default for Applied<T> {
    fn default() -> Self {
        Self(BTreeSet::new())
    }
}

impl<T: Ord + Clone> Applied<T> {
    pub(super) async fn change(
        &mut self,
        added: &[T],
        removed: &[T],
        table: Table<'_, T>,
        slices: &mut Slices,
    ) {
        for slice in added.chunks(SLICE_ROUTES) {
            self.0.extend(slice.iter().cloned());
            table(slice, &[]);
            slices.count(slice.len()).await;
        }
        for slice in removed.chunks(SLICE_ROUTES) {
            for route in slice {
                self.0.remove(route);
            }
            table(&[], slice);
            slices.count(slice.len()).await;
        }
    }

    /// Replaces all routes with `routes`, which has no duplicates. Only the difference reaches the table.
    pub(super) async fn replace(&mut self, routes: &[T], table: Table<'_, T>, slices: &mut Slices) {
        let mut former = std::mem::take(&mut self.0);
        for slice in routes.chunks(SLICE_ROUTES) {
            let mut added = Vec::new();
            for route in slice {
                // The former copy shares its text with the table.
                let kept = former.take(route);
                added.extend(kept.is_none().then(|| route.clone()));
                self.0.insert(kept.unwrap_or_else(|| route.clone()));
            }
            table(&added, &[]);
            slices.count(slice.len()).await;
        }
        let mut stale = former.into_iter();
        loop {
            let removed: Vec<T> = stale.by_ref().take(SLICE_ROUTES).collect();
            table(&[], &removed);
            slices.count(removed.len()).await;
            if removed.len() < SLICE_ROUTES {
                return;
            }
        }
    }
}

#[derive(Debug, Default)]
struct PartitionRoutes {
    /// The highest owner epoch that has announced routes. Changes with a lower one are ignored.
    epoch: Option<OwnerEpoch>,
    filters: Applied<TopicFilter>,
}

/// The durable routes in the routing table.
///
/// A partition is locked for a whole change. Otherwise a change of its previous owner could be ignored and acknowledged
/// while the routes of its new owner are incomplete. Only the tasks that apply routes take these locks.
#[derive(Debug)]
pub(super) struct DurableRoutes(BTreeMap<Partition, Mutex<PartitionRoutes>>);

impl DurableRoutes {
    pub(super) fn new(partitioning: Partitioning) -> Self {
        Self(partitioning.partitions().map(|partition| (partition, Mutex::default())).collect())
    }

    /// Returns the partitions whose routes were replaced. The caller marks them as known.
    pub(super) async fn apply(
        &self,
        changes: &[PartitionChange],
        broker: &dyn LocalBroker,
        slices: &mut Slices,
    ) -> Vec<Partition> {
        let mut replaced = Vec::new();
        for change in changes {
            let Some(routes) = self.0.get(&change.partition) else { continue };
            let mut routes = routes.lock().await;
            let table = |added: &[TopicFilter], removed: &[TopicFilter]| {
                broker.change_partition_routes(change.partition, added, removed);
            };
            match change.kind {
                PartitionChangeKind::Replaces if routes.epoch <= Some(change.epoch) => {
                    routes.epoch = Some(change.epoch);
                    routes.filters.replace(&change.added, &table, slices).await;
                    replaced.push(change.partition);
                }
                PartitionChangeKind::Amends if routes.epoch == Some(change.epoch) => {
                    routes.filters.change(&change.added, &change.removed, &table, slices).await;
                }
                // Released routes stay valid until the next owner announces its own.
                PartitionChangeKind::Releases
                | PartitionChangeKind::Replaces
                | PartitionChangeKind::Amends => {}
            }
        }
        replaced
    }
}
