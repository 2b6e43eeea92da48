//! Claims, hands over and releases partition groups through the group Leases.
//!
//! An owner starts only after a **confirmed** claim, and only once for each claim. After a release, the group needs a
//! new claim with a higher epoch, even if the release failed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::event::{MembershipEvent, StopUrgency};
use super::lease::{GroupLease, LeaseContent, LeaseKey, MemberState, NamedMember, ResourceVersion};
use super::outbox::Purpose;
use super::{Desired, Membership, Phase};
use crate::assignment;
use tidemill_core::member::{Member, MemberId, OwnerEpoch};
use tidemill_core::partition::PartitionGroup;
use tidemill_core::time::BootTime;

/// Groups move for balance only if the members have been the same for this long.
const REBALANCE_DELAY: Duration = Duration::from_secs(10);
/// After a member has stopped serving, groups do not move for balance for this long, unless it is back. Most members
/// that stop are restarted.
const RESTART_GRACE: Duration = Duration::from_secs(120);
/// A broker that could not serve a group does not claim it again for this long.
const RECLAIM_DELAY: Duration = Duration::from_secs(10);

/// The state of a group that this broker has claimed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ClaimState {
    /// The claim was stored. Before the owner starts, a list that was asked for later must be read, and no older
    /// member may be joining.
    Claimed { epoch: OwnerEpoch, at: BootTime },
    /// The owner runs with `epoch`. The lease may still have the lower one of the claim.
    Running { epoch: OwnerEpoch },
    /// The owner was told to stop.
    Stopping,
}

#[derive(Debug, Default)]
pub(super) struct Ownership {
    claims: BTreeMap<PartitionGroup, ClaimState>,
    pub(super) preparations: BTreeMap<PartitionGroup, super::preparation::Preparation>,
    given_back_until: BTreeMap<PartitionGroup, BootTime>,
    /// Groups of this broker whose lease was created again, with its version. Nobody else can have owned them since.
    recreated: BTreeMap<PartitionGroup, ResourceVersion>,
    /// The members that should own groups, and since when they have been the same.
    serving: BTreeSet<Member>,
    serving_since: BootTime,
    /// Members that have left `serving`, and until when they delay moves for balance.
    awaited_until: BTreeMap<MemberId, BootTime>,
    /// The member that should own each group; follows from `serving`.
    target: BTreeMap<PartitionGroup, MemberId>,
}

impl Ownership {
    pub(super) fn clear(&mut self) {
        self.claims.clear();
        self.preparations.clear();
        self.recreated.clear();
    }

    pub(super) fn holds_any(&self) -> bool {
        !self.claims.is_empty()
    }

    pub(super) fn claimed(&mut self, group: PartitionGroup, epoch: OwnerEpoch, now: BootTime) {
        self.recreated.remove(&group);
        self.claims.insert(group, ClaimState::Claimed { epoch, at: now });
    }

    /// The owner uses a higher epoch than the lease.
    pub(super) fn raise(&mut self, group: PartitionGroup, raised: OwnerEpoch) {
        if let Some(ClaimState::Running { epoch }) = self.claims.get_mut(&group) {
            *epoch = raised.max(*epoch);
        }
    }

    /// The owner has stopped. If it was not asked to, this broker cannot serve the group for a while.
    pub(super) fn stopped(&mut self, group: PartitionGroup, now: BootTime) {
        match self.claims.remove(&group) {
            Some(ClaimState::Running { .. } | ClaimState::Claimed { .. }) => {
                self.given_back_until.insert(group, now + RECLAIM_DELAY);
            }
            Some(ClaimState::Stopping) | None => {}
        }
    }
}

impl Membership {
    pub(super) fn decide_groups(&mut self, now: BootTime) {
        let Phase::Member(active_member) = &self.phase else { return };
        let own = active_member.own.named.clone();
        let can_write = now < active_member.own.lease_until();
        self.decide_target(now);
        for group in (0..self.config.group_count).map(PartitionGroup) {
            match self.ownership.claims.get(&group).copied() {
                Some(claim_state) if self.is_lost(group, claim_state, &own) => {
                    self.lose(group, claim_state, now)
                }
                Some(ClaimState::Claimed { epoch, at }) => self.start_claimed(group, epoch, at, now),
                Some(ClaimState::Running { epoch }) => self.keep(group, epoch, can_write, now),
                Some(ClaimState::Stopping) => {}
                None if can_write => self.take_or_release(group, &own, now),
                None => {}
            }
        }
    }

    /// Members that have stopped renewing get no new groups, but keep theirs until they are dead.
    fn decide_target(&mut self, now: BootTime) {
        let serving = self.future_owners(now);
        if serving != self.ownership.serving {
            let members: Vec<MemberId> = serving.iter().map(|member| member.id.clone()).collect();
            let groups: Vec<PartitionGroup> = (0..self.config.group_count).map(PartitionGroup).collect();
            self.ownership.target = assignment::target(&members, &groups);
            let awaited = &mut self.ownership.awaited_until;
            awaited
                .extend(self.ownership.serving.iter().map(|member| (member.id.clone(), now + RESTART_GRACE)));
            awaited.retain(|member, until| now < *until && !members.contains(member));
            self.ownership.serving = serving;
            self.ownership.serving_since = now;
        }
    }

    /// Whether the lease names another owner or none. A deleted lease is no loss, because nobody can claim it.
    fn is_lost(&self, group: PartitionGroup, claim_state: ClaimState, own: &NamedMember) -> bool {
        let epoch = match claim_state {
            ClaimState::Claimed { epoch, .. } | ClaimState::Running { epoch } => epoch,
            ClaimState::Stopping => return false,
        };
        self.knowledge
            .groups
            .get(&group)
            .is_some_and(|known| known.content.holder.as_ref() != Some(own) || known.content.epoch > epoch)
    }

    fn lose(&mut self, group: PartitionGroup, claim_state: ClaimState, now: BootTime) {
        if let Some(known) = self.knowledge.groups.get(&group)
            && is_new(&known.content)
        {
            self.ownership.recreated.insert(group, known.version);
        }
        match claim_state {
            ClaimState::Running { .. } => self.stop(group, StopUrgency::Lost),
            ClaimState::Claimed { .. } | ClaimState::Stopping => {
                self.ownership.claims.remove(&group);
                self.wake_at(now);
            }
        }
    }

    fn stop(&mut self, group: PartitionGroup, urgency: StopUrgency) {
        self.ownership.claims.insert(group, ClaimState::Stopping);
        self.outbox.emit(MembershipEvent::StopGroup { group, urgency });
    }

    fn start_claimed(&mut self, group: PartitionGroup, epoch: OwnerEpoch, at: BootTime, now: BootTime) {
        if !self.lists.covers(at) {
            self.want_list(now);
        } else if self.late_older_members(now).next().is_none() {
            self.ownership.claims.insert(group, ClaimState::Running { epoch });
            self.outbox.emit(MembershipEvent::StartGroup { group, epoch });
        }
    }

    /// Hands a running group over if another member should own it. Otherwise keeps the epoch in the lease up to date.
    fn keep(&mut self, group: PartitionGroup, epoch: OwnerEpoch, can_write: bool, now: BootTime) {
        let target = self.ownership.target.get(&group);
        let is_for_other = target.is_some_and(|target| *target != self.config.member);
        let hands_over = match self.desired {
            Desired::Leave => true,
            Desired::Drain => is_for_other && can_write && self.is_known_as_draining(now),
            Desired::Serve => {
                is_for_other && can_write && (self.is_known_as_cut_off() || self.may_balance(now))
            }
        };
        // A broker that leaves has no time to wait, and one that is cut off from the log does not serve the group.
        let successor = self.ownership.target.get(&group).cloned();
        let successor = successor.filter(|_| self.desired != Desired::Leave && !self.is_known_as_cut_off());
        if !hands_over {
            self.forget_preparation(group);
        } else if successor.is_none_or(|successor| self.prepare(group, successor)) {
            self.stop(group, StopUrgency::Handover);
            return;
        }
        let key = LeaseKey::Group(group);
        let Some(known) = self.knowledge.groups.get(&group) else { return };
        if known.content.epoch < epoch && self.outbox.may_write(&key, now) {
            let lease = GroupLease { epoch, ..known.content.clone() };
            let version = known.version;
            self.write(key, version, LeaseContent::Group(lease), Purpose::RaiseEpoch, now);
        }
    }

    /// Whether a renewal has succeeded since the members became stable. A lease stays valid for long while the API is away,
    /// and nobody could claim a group that is stopped then.
    ///
    /// The members are not stable while one of them serves without renewing. It may hold, and would miss the new owner.
    fn may_balance(&self, now: BootTime) -> bool {
        let awaited_until = self.ownership.awaited_until.values().copied();
        let stable_at = awaited_until.fold(self.ownership.serving_since + REBALANCE_DELAY, BootTime::max);
        let mut members = self.knowledge.members.values();
        matches!(&self.phase, Phase::Member(active_member) if active_member.own.confirmed.started >= stable_at)
            && members.all(|known| !known.content.serves() || known.is_renewed(now))
    }

    /// Whether the others can read that this broker drains, and can claim its groups.
    fn is_known_as_draining(&self, now: BootTime) -> bool {
        matches!(&self.phase, Phase::Member(active_member) if active_member.own.state() == MemberState::Draining)
            && self.renews_on_time(now)
    }

    /// For a group that this broker does not run: claims it if this broker should own it, and otherwise releases it if the
    /// lease names this broker.
    fn take_or_release(&mut self, group: PartitionGroup, own: &NamedMember, now: BootTime) {
        let Some(known) = self.knowledge.groups.get(&group) else { return };
        let (version, lease) = (known.version, known.content.clone());
        let names_own = lease.holder.as_ref() == Some(own);
        let given_back = self.ownership.given_back_until.get(&group).copied().filter(|until| now < *until);
        let is_target = self.ownership.target.get(&group) == Some(&self.config.member)
            && self.may_claim()
            && given_back.is_none();
        if let Some(until) = given_back {
            self.wake_at(until);
        }
        let key = LeaseKey::Group(group);
        if !self.outbox.may_write(&key, now) {
            return;
        }
        if is_target && (names_own || self.is_free(group, now)) {
            let epoch = OwnerEpoch(self.knowledge.owner_epoch_max(group).0.saturating_add(1));
            let claim = GroupLease { holder: Some(own.clone()), epoch };
            self.write(key, version, LeaseContent::Group(claim), Purpose::Claim { group, epoch }, now);
        } else if names_own {
            let released = GroupLease { holder: None, epoch: lease.epoch };
            self.write(key, version, LeaseContent::Group(released), Purpose::Release, now);
        }
    }

    /// Whether this broker may own more groups.
    fn may_claim(&self) -> bool {
        let Phase::Member(active_member) = &self.phase else { return false };
        let own = &active_member.own;
        own.state() == MemberState::Serving
            && self.desired == Desired::Serve
            && active_member.dropped_at.is_none()
            && active_member.was_announced
    }

    /// Whether no owner of the group can still be valid.
    fn is_free(&mut self, group: PartitionGroup, now: BootTime) -> bool {
        let Some(known) = self.knowledge.groups.get(&group) else { return false };
        if let Some(holder) = &known.content.holder {
            return self.knowledge.is_dead(&holder.member.id, holder.epoch);
        }
        if !is_new(&known.content) || self.ownership.recreated.get(&group) == Some(&known.version) {
            return true;
        }
        self.is_unowned_for_sure(known.since, now)
    }

    /// A new group lease may replace a deleted one whose owner still runs. A member renews for at most one lease
    /// duration without reading the leases. So the group has no owner once two durations have passed and every member
    /// has renewed in the second one, or is dead.
    fn is_unowned_for_sure(&mut self, seen_since: BootTime, now: BootTime) -> bool {
        let durations = self.knowledge.members.values().map(|known| known.content.timings.duration);
        let duration = durations.max().unwrap_or_default().max(self.timings().duration);
        let (second, end) = (seen_since + duration, seen_since + duration * 2);
        if now < end {
            self.wake_at(end);
            return false;
        }
        let own = self.own();
        let in_view =
            self.knowledge.views.newest.iter().flat_map(|view| view.content.members.values().cloned());
        let holders = self.knowledge.members.keys().filter_map(|member| {
            let lease = self.effective_lease(member)?;
            lease
                .holder
                .as_ref()
                .map(|holder| NamedMember { member: holder.member.clone(), epoch: lease.epoch })
        });
        in_view.chain(holders).all(|named| {
            let renewed = self.knowledge.members.get(&named.member.id).is_some_and(|known| {
                known.since >= second && known.content.incarnation() == Some(named.member.incarnation)
            });
            own.as_ref() == Some(&named) || renewed || self.knowledge.is_dead(&named.member.id, named.epoch)
        })
    }
}

/// Whether the group was not claimed since the lease was created.
fn is_new(lease: &GroupLease) -> bool {
    lease.holder.is_none() && lease.epoch == OwnerEpoch(0)
}
