//! The routes that this broker announces, with their sequence and digest.

use super::frames::ROUTE_BYTES;
use super::slices::SLICE_ROUTES;
use crate::wire::routes::{
    PartitionChange, PartitionChangeKind, durable_digest, live_digest, speaker_digest,
};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use tidemill_core::member::OwnerEpoch;
use tidemill_core::partition::Partition;
use tidemill_core::routes as core;
use tidemill_core::routes::LiveChanges;
use tidemill_core::topic::TopicFilter;

/// About the memory of a queued change without its routes.
const CHANGE_BYTES: usize = 256;
/// What the complete routes of a partition count in a queue. Their real size is limited by the sessions that they come
/// from, and can exceed the limit of the queue.
const REPLACEMENT_BYTES: usize = 64 * 1024;

/// The durable routes of one partition that this broker speaks for.
#[derive(Debug)]
pub(super) struct Spoken {
    epoch: OwnerEpoch,
    /// The sequence that announced the partition.
    since: u64,
    /// The partition's part of the digest.
    digest: u128,
    /// Each with the sequence of its announcement, or 0 if it was announced with the partition.
    filters: BTreeMap<TopicFilter, u64>,
}

/// All routes of a partition. They are sorted and hashed before the lock of the exchange is taken.
#[derive(Debug)]
pub(super) struct Replacement {
    spoken: Spoken,
    change: PartitionChange,
}

impl Replacement {
    pub(super) fn new(partition: Partition, epoch: OwnerEpoch, filters: Vec<TopicFilter>) -> Self {
        let filters: BTreeMap<_, _> = filters.into_iter().map(|filter| (filter, 0)).collect();
        let added: Vec<_> = filters.keys().cloned().collect();
        let digest = added.iter().fold(speaker_digest(partition, epoch), |digest, filter| {
            digest.wrapping_add(durable_digest(partition, epoch, filter))
        });
        let kind = PartitionChangeKind::Replaces;
        Self {
            spoken: Spoken { epoch, since: 0, digest, filters },
            change: PartitionChange { partition, epoch, added, removed: Vec::new(), kind },
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct OwnRoutes {
    sequence: u64,
    live_digest: u128,
    /// Each with the sequence of its announcement.
    live: BTreeMap<core::LiveRoute, u64>,
    partitions: BTreeMap<Partition, Spoken>,
}

/// The result of an announcement.
#[derive(Debug, Default)]
pub(super) struct Announcement {
    /// The changes, to be sent to all peers.
    pub(super) delta: Delta,
    /// A peer that has acknowledged this sequence knows the routes; 0 if all know them already.
    pub(super) known_at: u64,
}

/// A change with its sequence, and the digest of all routes after it.
#[derive(Debug)]
pub(super) struct Change {
    pub(super) sequence: u64,
    pub(super) digest: u128,
    pub(super) delta: Delta,
    /// What it counts towards the limit of a queue.
    pub(super) queued_bytes: usize,
}

/// Routes that change together.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(super) struct Delta {
    pub(super) live: LiveChanges,
    pub(super) partitions: Vec<PartitionChange>,
}

impl Delta {
    pub(super) fn is_empty(&self) -> bool {
        self.live.is_empty() && self.partitions.is_empty()
    }

    pub(super) fn route_count(&self) -> usize {
        let durable = self.partitions.iter().map(|change| change.added.len() + change.removed.len());
        self.live.added.len() + self.live.removed.len() + durable.sum::<usize>()
    }

    fn queued_bytes(&self) -> usize {
        let bytes = |filter: &TopicFilter| ROUTE_BYTES + filter.as_str().len();
        let live = self.live.added.iter().chain(&self.live.removed).map(|route| bytes(&route.filter));
        let durable = self.partitions.iter().map(|change| match change.kind {
            PartitionChangeKind::Replaces => REPLACEMENT_BYTES,
            PartitionChangeKind::Amends | PartitionChangeKind::Releases => {
                change.added.iter().chain(&change.removed).map(bytes).sum()
            }
        });
        CHANGE_BYTES + live.chain(durable).sum::<usize>()
    }

    /// Amends the routes of one partition.
    fn amend(
        partition: Partition,
        epoch: OwnerEpoch,
        added: Vec<TopicFilter>,
        removed: Vec<TopicFilter>,
    ) -> Self {
        if added.is_empty() && removed.is_empty() {
            return Self::default();
        }
        let kind = PartitionChangeKind::Amends;
        let change = PartitionChange { partition, epoch, added, removed, kind };
        Self { partitions: vec![change], ..Self::default() }
    }
}

impl OwnRoutes {
    pub(super) fn digest(&self) -> u128 {
        self.partitions.values().fold(self.live_digest, |digest, spoken| digest.wrapping_add(spoken.digest))
    }

    pub(super) fn sequence(&self) -> u64 {
        self.sequence
    }

    /// Adds sequence and digest to `delta`, which was the last change.
    pub(super) fn stamp(&self, delta: Delta) -> Change {
        Change { sequence: self.sequence, digest: self.digest(), queued_bytes: delta.queued_bytes(), delta }
    }

    /// Announces only what changes something. A route that is removed and added at once is announced as added only, so
    /// that the order in which a receiver applies the changes does not matter.
    pub(super) fn change_live(&mut self, changes: LiveChanges) -> Announcement {
        // A set, because one SUBSCRIBE can have thousands of filters, and others wait for this lock.
        let stays: BTreeSet<_> = changes.added.iter().collect();
        let mut removed = Vec::new();
        for route in changes.removed {
            if !stays.contains(&route) && self.live.remove(&route).is_some() {
                self.live_digest = self.live_digest.wrapping_sub(live_digest(&route));
                removed.push(route);
            }
        }
        let (mut known_at, mut added) = (0, Vec::new());
        for route in changes.added {
            known_at = known_at.max(match self.live.entry(route.clone()) {
                Entry::Occupied(known_at) => *known_at.get(),
                Entry::Vacant(place) => {
                    self.live_digest = self.live_digest.wrapping_add(live_digest(&route));
                    added.push(route);
                    *place.insert(self.sequence + 1)
                }
            });
        }
        let live = LiveChanges { added, removed };
        Announcement { delta: self.number(Delta { live, ..Delta::default() }), known_at }
    }

    /// The next slice of live routes, each with the sequence of its announcement.
    pub(super) fn live_after(&self, last: Option<&core::LiveRoute>) -> Vec<(core::LiveRoute, u64)> {
        slice_after(&self.live, last).map(|(route, known_at)| (route.clone(), *known_at)).collect()
    }

    /// The next slice of the routes of a partition.
    pub(super) fn durable_after(&self, partition: Partition, last: Option<&TopicFilter>) -> Vec<TopicFilter> {
        let Some(spoken) = self.partitions.get(&partition) else { return Vec::new() };
        slice_after(&spoken.filters, last).map(|(filter, _)| filter.clone()).collect()
    }

    pub(super) fn partitions(&self) -> impl Iterator<Item = (Partition, OwnerEpoch)> {
        self.partitions.iter().map(|(partition, spoken)| (*partition, spoken.epoch))
    }

    /// `None` for a partition that this broker does not speak for.
    pub(super) fn add_durable(
        &mut self,
        partition: Partition,
        filters: Vec<TopicFilter>,
    ) -> Option<Announcement> {
        let spoken = self.partitions.get_mut(&partition)?;
        let (mut known_at, mut added) = (0, Vec::new());
        for filter in filters {
            known_at = known_at.max(match spoken.filters.entry(filter.clone()) {
                Entry::Occupied(known_at) => spoken.since.max(*known_at.get()),
                Entry::Vacant(place) => {
                    spoken.digest =
                        spoken.digest.wrapping_add(durable_digest(partition, spoken.epoch, &filter));
                    added.push(filter);
                    *place.insert(self.sequence + 1)
                }
            });
        }
        let delta = Delta::amend(partition, spoken.epoch, added, Vec::new());
        Some(Announcement { delta: self.number(delta), known_at })
    }

    pub(super) fn remove_durable(&mut self, partition: Partition, filters: Vec<TopicFilter>) -> Delta {
        let Some(spoken) = self.partitions.get_mut(&partition) else { return Delta::default() };
        let mut removed = Vec::new();
        for filter in filters {
            if spoken.filters.remove(&filter).is_some() {
                spoken.digest = spoken.digest.wrapping_sub(durable_digest(partition, spoken.epoch, &filter));
                removed.push(filter);
            }
        }
        let delta = Delta::amend(partition, spoken.epoch, Vec::new(), removed);
        self.number(delta)
    }

    /// Gives the next sequence to a change, unless it changes nothing.
    fn number(&mut self, delta: Delta) -> Delta {
        self.sequence += u64::from(!delta.is_empty());
        delta
    }

    /// This broker speaks for the partition from now on, with exactly these routes. Also returns the previous routes,
    /// which the caller frees after it has released the lock.
    pub(super) fn set_partition(&mut self, routes: Replacement) -> (Delta, Option<Spoken>) {
        let Replacement { spoken, change } = routes;
        self.sequence += 1;
        let former = self.partitions.insert(change.partition, Spoken { since: self.sequence, ..spoken });
        (Delta { partitions: vec![change], ..Delta::default() }, former)
    }

    /// This broker no longer speaks for `partition`. Returns the same as [`Self::set_partition`].
    pub(super) fn release_partition(&mut self, partition: Partition) -> (Delta, Option<Spoken>) {
        let Some(former) = self.partitions.remove(&partition) else { return (Delta::default(), None) };
        self.sequence += 1;
        let (epoch, kind) = (former.epoch, PartitionChangeKind::Releases);
        let change = PartitionChange { partition, epoch, added: Vec::new(), removed: Vec::new(), kind };
        (Delta { partitions: vec![change], ..Delta::default() }, Some(former))
    }
}

fn slice_after<'a, K: Ord>(
    routes: &'a BTreeMap<K, u64>,
    last: Option<&K>,
) -> impl Iterator<Item = (&'a K, &'a u64)> + use<'a, K> {
    routes
        .range::<K, _>((last.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded))
        .take(SLICE_ROUTES)
}
