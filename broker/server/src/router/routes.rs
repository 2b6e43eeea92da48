//! Routes that are announced to this broker: live routes of peers, and durable routes of partitions.

use super::tables::Entry;
use super::{Router, bit};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use tidemill_core::member::MemberId;
use tidemill_core::partition::Partition;
use tidemill_core::routes::{LiveChanges, LiveClass, LiveRoute};
use tidemill_core::topic::TopicFilter;

/// The announced routes in the tables, to compare them with a new snapshot.
#[derive(Debug, Default)]
pub(super) struct KnownRoutes {
    peers: BTreeMap<MemberId, PeerRoutes>,
    partitions: BTreeMap<Partition, BTreeSet<TopicFilter>>,
}

#[derive(Debug, Default)]
struct PeerRoutes {
    routes: BTreeSet<LiveRoute>,
    entries: SharedEntries,
}

/// All routes of a peer and class have the same entry in the tables.
type SharedEntries = BTreeMap<LiveClass, Entry>;

impl Router {
    /// Applies changes of the live routes of `member`.
    pub fn change_live_routes(&self, member: &MemberId, changes: &LiveChanges) {
        let mut known = self.known.lock();
        let PeerRoutes { routes, entries } = known.peers.entry(member.clone()).or_default();
        for route in &changes.added {
            routes.insert(route.clone());
            self.add_live(member, route, entries);
        }
        // After the additions, so that a filter whose class changes always has a route.
        for route in &changes.removed {
            routes.remove(route);
            self.remove_live(member, route);
        }
    }

    /// Replaces all live routes of `member`: a snapshot, or nothing when the member is gone.
    pub fn set_live_routes(&self, member: &MemberId, routes: BTreeSet<LiveRoute>) {
        let mut known = self.known.lock();
        let PeerRoutes { routes: former, mut entries } = known.peers.remove(member).unwrap_or_default();
        for route in routes.difference(&former) {
            self.add_live(member, route, &mut entries);
        }
        for route in former.difference(&routes) {
            self.remove_live(member, route);
        }
        if !routes.is_empty() {
            known.peers.insert(member.clone(), PeerRoutes { routes, entries });
        }
    }

    /// Adds, then removes durable routes of one partition.
    pub fn apply_durable(&self, partition: Partition, added: &[TopicFilter], removed: &[TopicFilter]) {
        let mut known = self.known.lock();
        for filter in added {
            self.add_durable(&mut known, partition, filter);
        }
        for filter in removed {
            self.remove_durable(&mut known, partition, filter);
        }
    }

    /// Replaces all durable routes of one partition. Its routes count as known from then on.
    pub fn set_partition_routes(&self, partition: Partition, filters: BTreeSet<TopicFilter>) {
        let mut known = self.known.lock();
        let former = known.partitions.remove(&partition).unwrap_or_default();
        for filter in filters.difference(&former) {
            self.tables.insert(filter, Entry::Durable(partition));
        }
        for filter in former.difference(&filters) {
            self.tables.remove(filter, &Entry::Durable(partition));
        }
        known.partitions.insert(partition, filters);
        self.unknown_partitions.fetch_and(!bit(partition), Ordering::AcqRel);
    }

    /// Marks the durable routes of a partition as unknown, so that every publish above QoS 0 is appended to it.
    pub fn forget_partition_routes(&self, partition: Partition) {
        self.unknown_partitions.fetch_or(bit(partition), Ordering::AcqRel);
    }

    fn add_live(&self, member: &MemberId, route: &LiveRoute, entries: &mut SharedEntries) {
        match route.group() {
            Some((target, members)) => self.count_members_of(member, &target, |_| members),
            None => {
                let entry = entries.entry(route.class).or_insert_with(|| Entry::peer(member, route.class));
                self.tables.insert(&route.filter, entry.clone());
            }
        }
    }

    fn remove_live(&self, member: &MemberId, route: &LiveRoute) {
        match route.group() {
            // Another number may have replaced this one.
            Some((target, members)) => {
                self.count_members_of(member, &target, |known| if known == members { 0 } else { known })
            }
            None => drop(self.tables.remove(&route.filter, &Entry::peer(member, route.class))),
        }
    }

    fn add_durable(&self, known: &mut KnownRoutes, partition: Partition, filter: &TopicFilter) {
        if known.partitions.entry(partition).or_default().insert(filter.clone()) {
            self.tables.insert(filter, Entry::Durable(partition));
        }
    }

    fn remove_durable(&self, known: &mut KnownRoutes, partition: Partition, filter: &TopicFilter) {
        let was_there = known.partitions.get_mut(&partition).is_some_and(|filters| filters.remove(filter));
        if was_there {
            self.tables.remove(filter, &Entry::Durable(partition));
        }
    }
}
