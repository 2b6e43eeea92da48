//! Caches the Leases that this broker has read, and the permanent facts derived from them, such as that an incarnation
//! is dead.

use std::collections::{BTreeMap, BTreeSet};

use super::failures::is_failure;
use super::hold::views::Views;
use super::lease::{
    GroupLease, LeaseContent, LeaseKey, MemberLease, NamedMember, Observed, PodStatus, ResourceVersion, View,
};
use tidemill_core::member::{Incarnation, Member, MemberEpoch, MemberId, OwnerEpoch};
use tidemill_core::partition::PartitionGroup;
use tidemill_core::time::BootTime;

/// Epochs that are remembered per member.
const EPOCHS_REMEMBERED_MAX: usize = 8;

/// The newest version of an object that was read.
#[derive(Debug, Clone)]
pub(super) struct Known<T> {
    pub(super) version: ResourceVersion,
    /// When this version was first seen. The object has not changed since.
    pub(super) since: BootTime,
    pub(super) content: T,
}

impl Known<MemberLease> {
    /// Whether the lease has changed within the duration that it names.
    pub(super) fn is_renewed(&self, now: BootTime) -> bool {
        now < self.since + self.content.timings.duration
    }
}

/// The newest version seen of an object, also of a deleted one.
#[derive(Debug, Clone, Copy)]
struct Seen {
    version: ResourceVersion,
    at: BootTime,
}

#[derive(Debug, Default)]
pub(super) struct Knowledge {
    pub(super) members: BTreeMap<MemberId, Known<MemberLease>>,
    pub(super) groups: BTreeMap<PartitionGroup, Known<GroupLease>>,
    pub(super) views: Views,
    pub(super) pods: BTreeMap<MemberId, PodStatus>,
    /// The last content of each member lease with a holder. Stays when the lease is deleted.
    pub(super) last_held: BTreeMap<MemberId, MemberLease>,
    /// Member leases that were deleted and not created again, with the time at which that became known.
    pub(super) deleted: BTreeMap<MemberId, BootTime>,
    /// When the latest failure of each member became known.
    pub(super) failures: BTreeMap<MemberId, BootTime>,
    /// The last holder of each member lease, and the first version that names it.
    holders: BTreeMap<MemberId, (Incarnation, ResourceVersion)>,
    /// The highest epochs of each member, in rising order, with the times at which they became known.
    epochs: BTreeMap<MemberId, Vec<(MemberEpoch, BootTime)>>,
    owner_epochs: BTreeMap<PartitionGroup, OwnerEpoch>,
    /// See [`Self::take_changed`].
    changed: bool,
    /// Whether the view, a holder or a `reachable` has changed since the last check for a network split.
    pub(super) links_changed: bool,
    seen: BTreeMap<LeaseKey, Seen>,
}

impl Knowledge {
    /// Takes an object from the watch or from the answer to a write. Returns whether its version is newer than the
    /// known one.
    pub(super) fn learn(&mut self, observed: Observed, now: BootTime) -> bool {
        let newest = self.seen.get(&observed.key).map(|seen| seen.version);
        let is_newer = newest.is_none_or(|version| version < observed.version);
        if is_newer {
            self.store(observed, now);
        }
        is_newer
    }

    /// The newest version seen of an object, also of a deleted one.
    pub(super) fn version(&self, key: &LeaseKey) -> Option<ResourceVersion> {
        self.seen.get(key).map(|seen| seen.version)
    }

    /// Takes a consistent list that was asked for at `started`. Objects that were known by then and are not listed are
    /// deleted. An object whose version is older than known by then comes from a restored backup of the API server.
    /// Returns whether there is such an object.
    pub(super) fn learn_all(&mut self, objects: Vec<Observed>, started: BootTime, now: BootTime) -> bool {
        let listed: BTreeSet<LeaseKey> = objects.iter().map(|object| object.key.clone()).collect();
        let gone: Vec<LeaseKey> = self
            .seen
            .iter()
            .filter(|(key, seen)| seen.at < started && !listed.contains(key))
            .map(|(key, _)| key.clone())
            .collect();
        for key in gone {
            self.remove(&key, now);
        }
        let mut was_restored = false;
        for object in objects {
            let newest = self.seen.get(&object.key).copied();
            let newer = newest.is_none_or(|seen| seen.version < object.version);
            let restored = newest.is_some_and(|seen| seen.version > object.version && seen.at < started);
            was_restored |= restored;
            if newer || restored {
                self.store(object, now);
            }
        }
        if was_restored {
            // These versions would count as newer than later writes.
            self.pods.clear();
            self.seen.retain(|key, seen| seen.at >= started || listed.contains(key));
        }
        was_restored
    }

    /// Takes a deletion from the watch.
    pub(super) fn forget(&mut self, key: &LeaseKey, version: ResourceVersion, now: BootTime) {
        if self.seen.get(key).is_none_or(|seen| seen.version <= version) {
            self.remove(key, now);
            self.seen.insert(key.clone(), Seen { version, at: now });
        }
    }

    /// Whether the incarnation of `member` with this epoch is dead: its lease has had a higher epoch.
    pub(super) fn is_dead(&self, member: &MemberId, epoch: MemberEpoch) -> bool {
        self.epoch_max(member) > epoch
    }

    /// When this broker learnt that the incarnation is dead, or later.
    pub(super) fn dead_since(&self, named: &NamedMember) -> Option<BootTime> {
        let epochs = self.epochs.get(&named.member.id)?;
        epochs.iter().find(|(epoch, _)| *epoch > named.epoch).map(|(_, at)| *at)
    }

    /// Highest epoch that the lease of `member` is known to have had.
    pub(super) fn epoch_max(&self, member: &MemberId) -> MemberEpoch {
        self.epochs.get(member).and_then(|epochs| epochs.last()).map(|(epoch, _)| *epoch).unwrap_or_default()
    }

    /// Highest owner epoch known of `group`.
    pub(super) fn owner_epoch_max(&self, group: PartitionGroup) -> OwnerEpoch {
        self.owner_epochs.get(&group).copied().unwrap_or_default()
    }

    /// Takes an owner epoch from another source than the leases.
    pub(super) fn raise_owner_epoch(&mut self, group: PartitionGroup, epoch: OwnerEpoch) {
        let known = self.owner_epochs.entry(group).or_default();
        *known = epoch.max(*known);
    }

    /// The incarnation of `member` with the highest epoch that the view or a group lease names.
    pub(super) fn named(&self, member: &MemberId) -> Option<&NamedMember> {
        let in_view = self.views.newest.as_ref().and_then(|view| view.content.members.get(member));
        let owners = self.groups.values().filter_map(|known| known.content.holder.as_ref());
        in_view
            .into_iter()
            .chain(owners)
            .filter(|named| named.member.id == *member)
            .max_by_key(|named| named.epoch)
    }

    /// The last holder of the lease of `member`, and the first version that names it.
    pub(super) fn holder_first_seen(&self, member: &MemberId) -> Option<(Incarnation, ResourceVersion)> {
        self.holders.get(member).copied()
    }

    /// Whether `member` is the newest known incarnation of its name and not known to be dead.
    pub(super) fn lives(&self, member: &Member) -> bool {
        self.last_held.get(&member.id).is_some_and(|lease| {
            lease.incarnation() == Some(member.incarnation) && !self.is_dead(&member.id, lease.epoch)
        })
    }

    /// The last holder of the lease of `member`.
    pub(super) fn last_incarnation(&self, member: &MemberId) -> Option<Incarnation> {
        self.holders.get(member).map(|(incarnation, _)| *incarnation)
    }

    /// Highest view number that the view object or any member lease names.
    pub(super) fn view_number_max(&self) -> u64 {
        let named = self.members.values().map(|known| known.content.view_number).max().unwrap_or(0);
        named.max(self.views.newest.as_ref().map_or(0, |view| view.content.number))
    }

    /// A number that grows with every new view and every new owner.
    pub(super) fn progress(&self) -> u64 {
        let view = self.views.newest.as_ref().map_or(0, |view| view.content.number);
        self.groups.values().fold(view, |sum, known| sum.saturating_add(u64::from(known.content.epoch.0)))
    }

    /// Whether members or owners have changed since the last call, renewals aside.
    pub(super) fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.changed)
    }

    fn remove(&mut self, key: &LeaseKey, now: BootTime) {
        self.changed = true;
        self.links_changed = true;
        match key {
            LeaseKey::Member(member) => {
                if self.members.remove(member).is_some() {
                    self.deleted.insert(member.clone(), now);
                }
            }
            LeaseKey::Group(group) => drop(self.groups.remove(group)),
            LeaseKey::View => self.views.newest = None,
        }
    }

    fn store(&mut self, observed: Observed, now: BootTime) {
        let Observed { key, version, content } = observed;
        self.seen.insert(key.clone(), Seen { version, at: now });
        match (key, content) {
            (LeaseKey::Member(member), LeaseContent::Member(lease)) => {
                self.deleted.remove(&member);
                if self.members.get(&member).is_some_and(|known| is_failure(known, &lease, now)) {
                    self.failures.insert(member.clone(), now);
                }
                self.raise_epoch(&member, lease.epoch, now);
                if let Some(incarnation) = lease.incarnation() {
                    if self.holders.get(&member).is_none_or(|(known, _)| *known != incarnation) {
                        self.holders.insert(member.clone(), (incarnation, version));
                    }
                    self.last_held.insert(member.clone(), lease.clone());
                }
                self.changed |= self
                    .members
                    .get(&member)
                    .is_none_or(|known| differs_beyond_renewal(&known.content, &lease));
                self.links_changed |= self.members.get(&member).is_none_or(|known| {
                    known.content.holder != lease.holder || known.content.reachable != lease.reachable
                });
                self.members.insert(member, Known { version, since: now, content: lease });
            }
            (LeaseKey::Group(group), LeaseContent::Group(lease)) => {
                if let Some(holder) = &lease.holder {
                    self.raise_epoch(&holder.member.id, holder.epoch, now);
                }
                self.raise_owner_epoch(group, lease.epoch);
                self.changed = true;
                self.groups.insert(group, Known { version, since: now, content: lease });
            }
            (LeaseKey::View, LeaseContent::View(view)) => {
                self.store_view(Known { version, since: now, content: view })
            }
            // The content is of another kind than the key, which is a bug of the caller. The object counts as missing.
            (key, LeaseContent::Member(_) | LeaseContent::Group(_) | LeaseContent::View(_)) => {
                self.remove(&key, now)
            }
        }
    }

    fn store_view(&mut self, known: Known<View>) {
        self.links_changed = true;
        let view = &known.content;
        let earlier = view.history.values().flat_map(BTreeMap::values);
        let named: Vec<NamedMember> = view.members.values().chain(earlier).cloned().collect();
        for named in named {
            self.raise_epoch(&named.member.id, named.epoch, known.since);
        }
        let in_use = self.view_numbers_in_use();
        self.views.store(known, &in_use);
    }

    /// The numbers of the views that member leases name.
    pub(super) fn view_numbers_in_use(&self) -> BTreeSet<u64> {
        self.members.values().map(|known| known.content.view_number).collect()
    }

    fn raise_epoch(&mut self, member: &MemberId, epoch: MemberEpoch, now: BootTime) {
        let epochs = self.epochs.entry(member.clone()).or_default();
        if epochs.last().is_none_or(|(known, _)| *known < epoch) {
            epochs.push((epoch, now));
        }
        if epochs.len() > EPOCHS_REMEMBERED_MAX {
            // Without the oldest value a death seems to be later than it was, which is safe.
            epochs.remove(0);
        }
    }
}

/// Whether more differs than the number of the renewal.
fn differs_beyond_renewal(old: &MemberLease, new: &MemberLease) -> bool {
    old.holder != new.holder
        || (old.epoch, old.state, old.protocol, old.route_digest)
            != (new.epoch, new.state, new.protocol, new.route_digest)
        || old.endpoint != new.endpoint
        || old.reachable != new.reachable
}
