//! Routes that are announced to this broker: live routes of peers, and durable routes of partitions.

use super::tables::Entry;
use super::{Router, bit};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use tidemill_core::member::MemberId;
use tidemill_core::partition::Partition;
use tidemill_core::routes::{LiveClass, LiveRoute};
use tidemill_core::topic::TopicFilter;

/// The entry that all routes of a peer and class share in the tables.
pub(super) type PeerEntries = BTreeMap<(MemberId, LiveClass), Entry>;

impl Router {
    /// Adds, then removes live routes of `member`. In this order, a filter whose class changes always has a route.
    pub fn change_live_routes(&self, member: &MemberId, added: &[LiveRoute], removed: &[LiveRoute]) {
        added.iter().for_each(|route| self.add_live(member, route));
        removed.iter().for_each(|route| self.remove_live(member, route));
    }

    /// Adds, then removes durable routes of one partition.
    pub fn apply_durable(&self, partition: Partition, added: &[TopicFilter], removed: &[TopicFilter]) {
        for filter in added {
            self.tables.insert(filter, Entry::Durable(partition));
        }
        for filter in removed {
            self.tables.remove(filter, &Entry::Durable(partition));
        }
    }

    /// Marks the durable routes of a partition as complete, so that only matching publishes are appended to it.
    pub fn mark_partition_known(&self, partition: Partition) {
        self.unknown_partitions.fetch_and(!bit(partition), Ordering::AcqRel);
    }

    /// Marks the durable routes of a partition as unknown, so that every publish above QoS 0 is appended to it.
    pub fn forget_partition_routes(&self, partition: Partition) {
        self.unknown_partitions.fetch_or(bit(partition), Ordering::AcqRel);
    }

    fn add_live(&self, member: &MemberId, route: &LiveRoute) {
        match route.group() {
            Some((target, members)) => self.count_members_of(member, &target, |_| members),
            None => drop(self.tables.insert(&route.filter, self.peer_entry(member, route.class))),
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

    fn peer_entry(&self, member: &MemberId, class: LiveClass) -> Entry {
        let mut entries = self.peer_entries.lock();
        entries.entry((member.clone(), class)).or_insert_with(|| Entry::peer(member, class)).clone()
    }
}
