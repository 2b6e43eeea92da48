//! The Lease protocol, without I/O. It determines the members, the owner of each partition group, and how long this
//! broker may act as a member or an owner.
//!
//! The caller must:
//! - pass the Leases that it reads and the results of its writes to `handle_*`;
//! - poll and execute all outputs (`poll_*`) after **every** `handle_*` call, until each returns `None`;
//! - call [`Membership::handle_timeout`] at [`Membership::poll_timeout`];
//! - check [`Membership::valid_until`] before each action that requires a valid member or owner.

pub mod annotations;
pub mod assignment;
pub mod compatibility;
pub mod config;
pub mod event;
pub mod hold;
pub mod lease;
pub mod listing;
pub mod log_reach;
pub mod timings;

mod decision;
mod expiry;
mod failures;
mod hold_driver;
mod join;
mod knowledge;
mod outbox;
mod ownership;
mod preparation;
mod renewal;
mod trust;
mod validity;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use config::MembershipConfig;
use event::{KnownMember, MembershipEvent, Renewed};
use hold::Hold;
use knowledge::Knowledge;
use lease::{
    LeaseKey, LeaseWrite, ListId, NamedMember, Observed, PodStatus, WatchEvent, WriteId, WriteResult,
};
use log_reach::CutOff;
use outbox::{Lists, Outbox, Purpose};
use ownership::Ownership;
use tidemill_core::member::{MemberEpoch, MemberId, OwnerEpoch};
use tidemill_core::partition::PartitionGroup;
use tidemill_core::time::BootTime;
use trust::WatchTrust;
use validity::OwnLease;

/// What the shell has asked for last.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Desired {
    Serve,
    Drain,
    Leave,
}

/// The state of an incarnation that holds this broker's lease.
#[derive(Debug)]
struct ActiveMember {
    own: OwnLease,
    joined_at: BootTime,
    was_announced: bool,
    serving_was_announced: bool,
    leave_was_sent: bool,
    /// When it read a view that does not list it any more. It then writes one last renewal and ends.
    dropped_at: Option<BootTime>,
}

#[derive(Debug)]
enum Phase {
    /// Without a lease. Before it writes one it needs a list that was asked for at `since` or later.
    Joining {
        since: BootTime,
    },
    Member(Box<ActiveMember>),
    /// The incarnation has ended, and the shell is closing clients and groups.
    Closing,
    /// The lease was given up on purpose.
    Left,
}

/// The membership protocol of one broker.
#[derive(Debug)]
pub struct Membership {
    config: MembershipConfig,
    phase: Phase,
    knowledge: Knowledge,
    outbox: Outbox,
    lists: Lists,
    trust: WatchTrust,
    was_restored: bool,
    ownership: Ownership,
    hold: Hold,
    desired: Desired,
    ready: bool,
    container_id: Option<String>,
    /// The container that the lease named before this process. The status of the pod may still show it as running.
    former_container_id: Option<String>,
    reachable: BTreeSet<MemberId>,
    route_digest: u128,
    cut_off: CutOff,
    /// What people should know of this broker; the lease shows it.
    troubles: String,
    streams_revision: u64,
    settings_hash: Option<u64>,
    store_status: String,
    /// Members that had stopped renewing at the last decision about [`MembershipEvent::MembersChanged`].
    unrenewed: BTreeSet<MemberId>,
    /// Number of boot ids used so far.
    boots: u64,
    /// The earliest moment at which something is due.
    wake: BootTime,
}

impl Membership {
    /// Starts without a lease and asks for a list.
    #[must_use]
    pub fn new(config: MembershipConfig, now: BootTime) -> Self {
        let mut membership = Self {
            config,
            phase: Phase::Joining { since: now },
            knowledge: Knowledge::default(),
            outbox: Outbox::default(),
            lists: Lists::default(),
            trust: WatchTrust::default(),
            ownership: Ownership::default(),
            hold: Hold::default(),
            desired: Desired::Serve,
            ready: false,
            container_id: None,
            former_container_id: None,
            reachable: BTreeSet::new(),
            route_digest: 0,
            cut_off: CutOff::default(),
            troubles: String::new(),
            streams_revision: 0,
            settings_hash: None,
            store_status: String::new(),
            unrenewed: BTreeSet::new(),
            boots: 0,
            was_restored: false,
            wake: BootTime::MAX,
        };
        membership.decide(now);
        membership
    }

    // --- what was read -----------------------------------------------------------------------------------------

    /// Takes one event of the watch of all of the cluster's leases, in the order of the watch.
    pub fn handle_watch(&mut self, event: WatchEvent, now: BootTime) {
        self.decide_validity(now);
        match event {
            WatchEvent::Changed(observed) => {
                if observed.key == LeaseKey::Member(self.config.member.clone()) {
                    self.trust.saw(observed.version);
                }
                self.learn(observed, now);
            }
            WatchEvent::Deleted(key, version) => self.knowledge.forget(&key, version, now),
        }
        self.decide(now);
    }

    /// Takes the answer to [`Self::poll_list`]: all leases of the cluster from one consistent list (no resource version
    /// given, not from a cache), or `None` if it failed.
    pub fn handle_list(&mut self, id: ListId, objects: Option<Vec<Observed>>, now: BootTime) {
        self.decide_validity(now);
        let Some(started) = self.lists.answered(id, objects.is_none(), now) else { return };
        if let Some(objects) = objects {
            self.outbox.was_listed(started);
            if self.knowledge.learn_all(objects, started, now) {
                self.trust.forget_versions();
                self.was_restored = true;
            }
            let versions: Vec<_> = self
                .knowledge
                .members
                .iter()
                .map(|(member, known)| (member.clone(), known.version))
                .collect();
            for (member, version) in versions {
                self.hold.handle_lease_version(&member, version);
            }
        }
        self.decide(now);
    }

    /// Whether a list has revealed a restore of etcd since the last call. The watches must then start again.
    pub fn take_restored(&mut self) -> bool {
        std::mem::take(&mut self.was_restored)
    }

    /// Takes the result of a write. Every write needs exactly one: [`WriteResult::NoAnswer`] after the shell's deadline
    /// of at most 3 s.
    pub fn handle_write_result(&mut self, id: WriteId, result: WriteResult, now: BootTime) {
        self.decide_validity(now);
        let Some(write) = self.outbox.take_outstanding(id) else { return };
        if write.purpose == Purpose::ChangeView {
            self.hold.handle_view_write(result, now);
        }
        match result {
            WriteResult::Written(version) => self.take_written(id, version, write, now),
            WriteResult::Conflict | WriteResult::NotFound => {
                self.disprove(id);
                self.must_read(&write, now);
            }
            WriteResult::Refused => {
                self.disprove(id);
                self.outbox.must_pause(write.key, now);
            }
            // The next renewal is due soon anyway. Reading the lease would not lift the limits of the unanswered
            // content.
            WriteResult::NoAnswer if write.purpose == Purpose::Renew => {}
            WriteResult::NoAnswer => self.must_read(&write, now),
        }
        self.decide(now);
    }

    /// Takes the status of a pod of this cluster whenever it changes. It can prove that a member is dead.
    pub fn handle_pod_status(&mut self, status: PodStatus, now: BootTime) {
        self.knowledge.pods.insert(status.member.clone(), status);
        self.decide(now);
    }

    // --- what this broker is -----------------------------------------------------------------------------------

    /// Takes the id of the broker's own container, once its pod's status shows it running.
    pub fn handle_container(&mut self, container_id: String, now: BootTime) {
        self.container_id = Some(container_id);
        self.decide(now);
    }

    /// Takes the set of members whose peer link works in both directions, whenever it changes.
    pub fn handle_reachable(&mut self, reachable: BTreeSet<MemberId>, now: BootTime) {
        self.reachable = reachable;
        self.decide(now);
    }

    /// Takes the digest of this broker's routes, which the next renewal announces.
    pub fn handle_route_digest(&mut self, digest: u128) {
        self.route_digest = digest;
    }

    // --- what the shell has done -------------------------------------------------------------------------------

    /// The broker has the routes of all serving peers and may own groups. Needed again after every
    /// [`MembershipEvent::Joined`].
    pub fn handle_ready_to_serve(&mut self, now: BootTime) {
        self.ready = matches!(&self.phase, Phase::Member(active_member) if active_member.was_announced);
        self.decide(now);
    }

    /// The owner of `group` has stopped for good, either because of [`MembershipEvent::StopGroup`] or because it cannot
    /// go on (fenced, state unreadable). The group is released. In the second case this broker does not claim it again
    /// for 10 s.
    pub fn handle_group_stopped(&mut self, group: PartitionGroup, now: BootTime) {
        self.ownership.stopped(group, now);
        self.decide(now);
    }

    /// The owner found a higher epoch in its state and now uses `epoch`, which the lease must carry too.
    pub fn handle_epoch_raised(&mut self, group: PartitionGroup, epoch: OwnerEpoch, now: BootTime) {
        self.ownership.raise(group, epoch);
        self.knowledge.raise_owner_epoch(group, epoch);
        self.decide(now);
    }

    /// All clients and groups are closed after [`MembershipEvent::Invalid`]. The broker joins again under another boot
    /// id, unless [`Self::handle_leave`] was called.
    pub fn handle_closed(&mut self, now: BootTime) {
        if matches!(self.phase, Phase::Closing) {
            if self.desired == Desired::Leave {
                self.phase = Phase::Left;
                self.outbox.emit(MembershipEvent::Left);
            } else {
                self.phase = Phase::Joining { since: now };
            }
        }
        self.decide(now);
    }

    /// Hands the groups over and keeps serving clients (`Draining`) until [`Self::handle_leave`]. The broker keeps its
    /// groups while no other member serves, and while it cannot write its lease.
    pub fn handle_drain(&mut self, now: BootTime) {
        if self.desired == Desired::Serve {
            self.desired = Desired::Drain;
        }
        self.decide(now);
    }

    /// Hands the groups over, then gives the lease up and emits [`MembershipEvent::Left`]. The shell closes clients
    /// before.
    pub fn handle_leave(&mut self, now: BootTime) {
        self.desired = Desired::Leave;
        if matches!(self.phase, Phase::Joining { .. }) {
            // A join that is under way expires by itself.
            self.phase = Phase::Left;
            self.outbox.emit(MembershipEvent::Left);
        }
        self.decide(now);
    }

    /// Must be called at [`Self::poll_timeout`].
    pub fn handle_timeout(&mut self, now: BootTime) {
        self.decide(now);
    }

    /// The next write. It must be sent at once, and at most once.
    pub fn poll_write(&mut self) -> Option<(WriteId, LeaseWrite)> {
        self.outbox.poll_write()
    }

    /// The next list to ask for. There is at most one at a time.
    pub fn poll_list(&mut self) -> Option<ListId> {
        self.lists.poll()
    }

    pub fn poll_event(&mut self) -> Option<MembershipEvent> {
        self.outbox.poll_event()
    }

    /// When to call [`Self::handle_timeout`] at the latest.
    #[must_use]
    pub fn poll_timeout(&self) -> BootTime {
        self.wake
    }

    /// Until when this broker is valid; [`BootTime::ZERO`] if it is not. What only a valid member or owner may do is
    /// allowed while `now < valid_until()`.
    #[must_use]
    pub fn valid_until(&self) -> BootTime {
        match &self.phase {
            Phase::Member(active_member) if !active_member.leave_was_sent => {
                self.own_valid_until(active_member)
            }
            Phase::Member(_) | Phase::Joining { .. } | Phase::Closing | Phase::Left => BootTime::ZERO,
        }
    }

    fn own_valid_until(&self, active_member: &ActiveMember) -> BootTime {
        let until = self.hold.valid_until(&active_member.own, &self.knowledge);
        active_member.dropped_at.map_or(until, |at| until.min(at + renewal::LAST_RENEWAL_WITHIN))
    }

    /// This broker with its present boot id; `None` before it has joined.
    #[must_use]
    pub fn own(&self) -> Option<NamedMember> {
        match &self.phase {
            Phase::Member(active_member) => Some(active_member.own.named.clone()),
            Phase::Joining { .. } | Phase::Closing | Phase::Left => None,
        }
    }

    /// All members whose lease has a holder with a common peer protocol, including this one. A lease that was deleted
    /// counts as held until its last holder is dead, whether it was created again or not.
    #[must_use]
    pub fn members(&self, now: BootTime) -> BTreeMap<MemberId, KnownMember<'_>> {
        let mut members = BTreeMap::new();
        for (id, known) in &self.knowledge.members {
            let Some(lease) = self.effective_lease(id) else { continue };
            let Some(member) = lease.holder.as_ref().map(|holder| holder.member.clone()) else { continue };
            let renewed = if known.is_renewed(now) { Renewed::Lately } else { Renewed::NotLately };
            members.insert(id.clone(), KnownMember { member, epoch: lease.epoch, renewed, lease });
        }
        for (lease, _) in self.deleted_leases(now) {
            let Some(member) = lease.holder.as_ref().map(|holder| holder.member.clone()) else { continue };
            let (epoch, renewed, lease) = (lease.epoch, Renewed::NotLately, Cow::Borrowed(lease));
            members.insert(member.id.clone(), KnownMember { member, epoch, renewed, lease });
        }
        members.retain(|_, known| self.is_compatible(&known.lease));
        members
    }

    /// The owners of all groups, with their epochs. Dead owners are left out.
    #[must_use]
    pub fn owners(&self) -> BTreeMap<PartitionGroup, (NamedMember, OwnerEpoch)> {
        let mut owners = BTreeMap::new();
        for (group, known) in &self.knowledge.groups {
            if let Some(holder) = &known.content.holder
                && !self.knowledge.is_dead(&holder.member.id, holder.epoch)
            {
                owners.insert(*group, (holder.clone(), known.content.epoch));
            }
        }
        owners
    }

    /// Whether the incarnation of `member` with this epoch is dead.
    #[must_use]
    pub fn is_dead(&self, member: &MemberId, epoch: MemberEpoch) -> bool {
        self.knowledge.is_dead(member, epoch)
    }
}
