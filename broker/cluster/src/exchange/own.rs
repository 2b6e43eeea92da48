//! The routes that this broker announces, their sequence and digest, and the frames that carry them.

use crate::wire::routes::{
    Digest, LiveRoute, PartitionChange, PartitionChangeKind, PartitionRoutes, RouteDelta, RouteSnapshot,
    durable_digest, live_digest, speaker_digest,
};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use tidemill_core::member::OwnerEpoch;
use tidemill_core::partition::Partition;
use tidemill_core::routes as core;
use tidemill_core::routes::LiveChanges;
use tidemill_core::topic::TopicFilter;

/// About the bytes of text of the routes in one frame; far below the smallest frame bound.
const PART_BYTES: usize = 32 * 1024;
/// The most that a route adds to a frame beyond its text.
const ROUTE_BYTES: usize = 16;

/// The durable routes of one partition that this broker speaks for.
#[derive(Debug)]
struct Spoken {
    epoch: OwnerEpoch,
    /// Each with the sequence of its announcement.
    filters: BTreeMap<TopicFilter, u64>,
}

#[derive(Debug, Default)]
pub(super) struct OwnRoutes {
    sequence: u64,
    digest: u128,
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

/// One numbered change.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(super) struct Delta {
    pub(super) live: LiveChanges,
    pub(super) partitions: Vec<PartitionChange>,
}

impl Delta {
    pub(super) fn is_empty(&self) -> bool {
        self.live.is_empty() && self.partitions.is_empty()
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
        self.digest
    }

    /// Announces only what changes something. A route that is removed and added at once is announced as added only, so
    /// that the order in which a receiver applies the changes does not matter.
    pub(super) fn change_live(&mut self, changes: LiveChanges) -> Announcement {
        // A set, because one SUBSCRIBE can have thousands of filters, and others wait for this lock.
        let stays: BTreeSet<_> = changes.added.iter().collect();
        let mut removed = Vec::new();
        for route in changes.removed {
            if !stays.contains(&route) && self.live.remove(&route).is_some() {
                self.digest = self.digest.wrapping_sub(live_digest(&route));
                removed.push(route);
            }
        }
        let (mut known_at, mut added) = (0, Vec::new());
        for route in changes.added {
            known_at = known_at.max(match self.live.entry(route.clone()) {
                Entry::Occupied(known_at) => *known_at.get(),
                Entry::Vacant(place) => {
                    self.digest = self.digest.wrapping_add(live_digest(&route));
                    added.push(route);
                    *place.insert(self.sequence + 1)
                }
            });
        }
        let live = LiveChanges { added, removed };
        Announcement { delta: self.number(Delta { live, ..Delta::default() }), known_at }
    }

    /// Live routes that a peer does not know which has acknowledged `sequence`.
    pub(super) fn live_since(&self, sequence: u64) -> Vec<core::LiveRoute> {
        let unknown = self.live.iter().filter(|(_, known_at)| **known_at > sequence);
        unknown.map(|(route, _)| route.clone()).collect()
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
                Entry::Occupied(known_at) => *known_at.get(),
                Entry::Vacant(place) => {
                    self.digest = self.digest.wrapping_add(durable_digest(partition, spoken.epoch, &filter));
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
                self.digest = self.digest.wrapping_sub(durable_digest(partition, spoken.epoch, &filter));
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

    /// This broker speaks for `partition` from now on, with exactly these routes.
    pub(super) fn set_partition(
        &mut self,
        partition: Partition,
        epoch: OwnerEpoch,
        filters: Vec<TopicFilter>,
    ) -> Delta {
        self.forget(partition);
        self.sequence += 1;
        let filters: BTreeMap<_, _> = filters.into_iter().map(|filter| (filter, self.sequence)).collect();
        let added: Vec<_> = filters.keys().cloned().collect();
        self.digest = added
            .iter()
            .fold(self.digest.wrapping_add(speaker_digest(partition, epoch)), |digest, filter| {
                digest.wrapping_add(durable_digest(partition, epoch, filter))
            });
        self.partitions.insert(partition, Spoken { epoch, filters });
        let kind = PartitionChangeKind::Replaces;
        Delta {
            partitions: vec![PartitionChange { partition, epoch, added, removed: Vec::new(), kind }],
            ..Delta::default()
        }
    }

    /// This broker no longer speaks for `partition`. `None` if it did not before.
    pub(super) fn release_partition(&mut self, partition: Partition) -> Option<Delta> {
        let epoch = self.forget(partition)?;
        self.sequence += 1;
        let kind = PartitionChangeKind::Releases;
        let change = PartitionChange { partition, epoch, added: Vec::new(), removed: Vec::new(), kind };
        Some(Delta { partitions: vec![change], ..Delta::default() })
    }

    fn forget(&mut self, partition: Partition) -> Option<OwnerEpoch> {
        let spoken = self.partitions.remove(&partition)?;
        let digest = self.digest.wrapping_sub(speaker_digest(partition, spoken.epoch));
        self.digest = spoken.filters.keys().fold(digest, |digest, filter| {
            digest.wrapping_sub(durable_digest(partition, spoken.epoch, filter))
        });
        Some(spoken.epoch)
    }

    /// The frames that carry all routes; the last one is marked.
    pub(super) fn snapshot(&self, data_sequence: u64) -> Vec<RouteSnapshot> {
        let all = Delta {
            live: LiveChanges { added: self.live.keys().cloned().collect(), removed: Vec::new() },
            partitions: self
                .partitions
                .iter()
                .map(|(partition, spoken)| PartitionChange {
                    partition: *partition,
                    epoch: spoken.epoch,
                    added: spoken.filters.keys().cloned().collect(),
                    removed: Vec::new(),
                    kind: PartitionChangeKind::Replaces,
                })
                .collect(),
        };
        let parts = split(&all);
        let count = parts.len();
        let into_frame = |(index, part): (usize, Part)| RouteSnapshot {
            sequence: self.sequence,
            live: part.live_added,
            partitions: part.partitions,
            digest: (index + 1 == count).then(|| Digest::from(self.digest)),
            last: index + 1 == count,
            data_sequence,
        };
        parts.into_iter().enumerate().map(into_frame).collect()
    }

    /// The frames that carry `delta`, which was the last change; the last one is marked.
    pub(super) fn delta_frames(&self, delta: &Delta, data_sequence: u64) -> Vec<RouteDelta> {
        let parts = split(delta);
        let count = parts.len();
        let into_frame = |(index, part): (usize, Part)| RouteDelta {
            sequence: self.sequence,
            live_added: part.live_added,
            live_removed: part.live_removed,
            partitions: part.partitions,
            digest: (index + 1 == count).then(|| Digest::from(self.digest)),
            last: index + 1 == count,
            data_sequence,
        };
        parts.into_iter().enumerate().map(into_frame).collect()
    }
}

#[derive(Debug, Default)]
struct Part {
    live_added: Vec<LiveRoute>,
    live_removed: Vec<LiveRoute>,
    partitions: Vec<PartitionRoutes>,
    bytes: usize,
}

/// Splits a change into parts that fit a frame; at least one. A partition that is split continues as an amendment,
/// which the receiver joins again.
fn split(delta: &Delta) -> Vec<Part> {
    let mut parts = vec![Part::default()];
    for route in &delta.live.added {
        part_for(&mut parts, route.filter.as_str().len()).live_added.push(route.into());
    }
    for route in &delta.live.removed {
        part_for(&mut parts, route.filter.as_str().len()).live_removed.push(route.into());
    }
    for change in &delta.partitions {
        let head = PartitionChange { added: Vec::new(), removed: Vec::new(), ..change.clone() };
        part_for(&mut parts, 0).partitions.push((&head).into());
        let more = PartitionChange { kind: PartitionChangeKind::Amends, ..head };
        for filter in &change.added {
            let text = filter.as_str().to_owned();
            routes_of(part_for(&mut parts, text.len()), &more).added.push(text);
        }
        for filter in &change.removed {
            let text = filter.as_str().to_owned();
            routes_of(part_for(&mut parts, text.len()), &more).removed.push(text);
        }
    }
    parts
}

fn part_for(parts: &mut Vec<Part>, bytes: usize) -> &mut Part {
    if parts.last().is_none_or(|part| part.bytes > PART_BYTES) {
        parts.push(Part::default());
    }
    let part = parts.last_mut().expect("a part was pushed when there was none");
    part.bytes += bytes + ROUTE_BYTES;
    part
}

fn routes_of<'a>(part: &'a mut Part, more: &PartitionChange) -> &'a mut PartitionRoutes {
    let number = u32::from(more.partition.0);
    if part.partitions.last().is_none_or(|routes| routes.partition != number) {
        part.partitions.push(more.into());
    }
    part.partitions.last_mut().expect("one was pushed when there was none")
}
