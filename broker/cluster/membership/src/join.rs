//! Joins the cluster with one write of the broker's Lease. Each attempt uses a new boot ID.

use std::time::Duration;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::compatibility::IncompatibleMembers;
use super::config::StatefulSetIdentity;
use super::event::MembershipEvent;
use super::expiry::ExpiryCheck;
use super::lease::{Holder, LeaseContent, LeaseKey, MemberLease, MemberState, NamedMember, ResourceVersion};
use super::outbox::{Outstanding, Purpose};
use super::validity::{Announced, OwnLease};
use super::{ActiveMember, Desired, Membership, Phase};
use tidemill_core::member::{Incarnation, Member, MemberEpoch};
use tidemill_core::time::BootTime;

/// Time between two lists while the lease may not be taken over yet.
pub(super) const LIST_INTERVAL: Duration = Duration::from_secs(2);

impl Membership {
    pub(super) fn decide_join(&mut self, since: BootTime, now: BootTime) {
        let key = LeaseKey::Member(self.config.member.clone());
        if !self.lists.covers(since) {
            self.want_list(now);
            return;
        }
        if self.outbox.is_outstanding(&key) || !self.outbox.may_write(&key, now) {
            return;
        }
        let Some(known) = self.knowledge.members.get(&self.config.member) else { return };
        let (version, stored_epoch) = (known.version, known.content.epoch);
        match self.may_join(now) {
            ExpiryCheck::MayExpire => {}
            ExpiryCheck::NotBefore(at) => return self.wake_at(at),
            ExpiryCheck::NeedsConsent(at) => return self.wake_at(at),
            ExpiryCheck::NoHolder => return,
        }
        if self.boots == 0 {
            let former = self.knowledge.last_held.get(&self.config.member);
            self.former_container_id = former.and_then(|lease| lease.holder.as_ref()?.container_id.clone());
        }
        let named = NamedMember {
            member: Member { id: self.config.member.clone(), incarnation: self.next_incarnation() },
            epoch: self.next_epoch(version, stored_epoch),
        };
        let lease = self.announcement(&named, MemberState::Joining, 0, 1, now);
        self.write(key, version, LeaseContent::Member(lease), Purpose::Join { named }, now);
    }

    /// Whether this broker may take its lease over from the holder. The holder may be an earlier container of the same
    /// pod, which has ended, because a pod runs one at a time.
    fn may_join(&self, now: BootTime) -> ExpiryCheck {
        let member = &self.config.member;
        let Some(known) = self.knowledge.members.get(member) else { return ExpiryCheck::NoHolder };
        if known.content.declared_dead.as_ref() == Some(&self.config.pod_uid) {
            return ExpiryCheck::NoHolder;
        }
        let predecessor = self.effective_lease(member).and_then(|lease| lease.holder.clone());
        if predecessor.as_ref().is_some_and(|holder| holder.pod_uid == self.config.pod_uid) {
            return ExpiryCheck::MayExpire;
        }
        match self.config.identity {
            // A StatefulSet starts this pod only after the one before has ended.
            StatefulSetIdentity::Trusted => ExpiryCheck::MayExpire,
            StatefulSetIdentity::Doubted if predecessor.is_some() => self.check_expiry(member, now),
            StatefulSetIdentity::Doubted if known.content.epoch > MemberEpoch(0) => ExpiryCheck::MayExpire,
            StatefulSetIdentity::Doubted => {
                // The lease may have been created again while its holder runs, who gets the time to notice it.
                let at = known.since + self.timings().duration;
                if now < at { ExpiryCheck::NotBefore(at) } else { ExpiryCheck::MayExpire }
            }
        }
    }

    /// Returns an epoch above all that the lease of this member ever had. A lease that was created again does not name
    /// them, but each took a write, and its version is above those of all earlier writes.
    fn next_epoch(&self, version: ResourceVersion, stored: MemberEpoch) -> MemberEpoch {
        let known = self.knowledge.epoch_max(&self.config.member).0 + 1;
        MemberEpoch(if stored == MemberEpoch(0) { known.max(version.0) } else { known })
    }

    fn next_incarnation(&mut self) -> Incarnation {
        self.boots += 1;
        Incarnation(xxh3_64_with_seed(&self.boots.to_le_bytes(), self.config.seed))
    }

    /// The join was stored. Validity counts from the start of the write.
    pub(super) fn become_member(&mut self, write: &Outstanding, named: NamedMember, now: BootTime) {
        let LeaseContent::Member(lease) = &write.content else { return };
        let confirmed = Announced { started: write.started, lease: lease.clone() };
        let own = OwnLease { named, confirmed, unanswered: Vec::new() };
        if own.lease_until() <= now {
            // The answer came too late, and this boot id is not valid any more.
            self.phase = Phase::Joining { since: now };
            return;
        }
        self.hold.handle_joined();
        self.phase = Phase::Member(Box::new(ActiveMember {
            own,
            joined_at: now,
            was_announced: false,
            serving_was_announced: false,
            leave_was_sent: false,
            dropped_at: None,
        }));
        self.trust.reset(write.started);
    }

    /// Announces the join once a list that was asked for after it has shown all owners, and no incompatible member is
    /// left.
    pub(super) fn decide_joined(&mut self, now: BootTime) {
        let Phase::Member(active_member) = &self.phase else { return };
        if active_member.was_announced {
            return;
        }
        if !self.lists.covers(active_member.joined_at) {
            self.want_list(now);
            return;
        }
        if self.incompatible_members(now) != IncompatibleMembers::default() {
            return;
        }
        let Phase::Member(active_member) = &mut self.phase else { return };
        active_member.was_announced = true;
        let NamedMember { member, epoch } = active_member.own.named.clone();
        self.outbox.emit(MembershipEvent::Joined { member, epoch });
    }

    /// The content of the next write of this broker's lease.
    pub(super) fn announcement(
        &self,
        named: &NamedMember,
        state: MemberState,
        view_number: u64,
        renewal: u64,
        now: BootTime,
    ) -> MemberLease {
        MemberLease {
            holder: Some(Holder {
                member: named.member.clone(),
                pod_uid: self.config.pod_uid.clone(),
                container_id: self
                    .container_id
                    .clone()
                    .filter(|_| self.container_id != self.former_container_id),
            }),
            epoch: named.epoch,
            renewal,
            endpoint: self.config.endpoint.clone(),
            state,
            protocol: self.config.protocol,
            reachable: self.reachable.clone(),
            route_digest: self.route_digest,
            view_number,
            mode: self.hold.announced_mode(),
            timings: self.timings(),
            log_access: self.log_access(),
            reaches_store: self.reaches_store(now),
            troubles: self.troubles.clone(),
            streams_revision: self.streams_revision,
            settings_hash: self.settings_hash,
            store_status: self.store_status.clone(),
            storage_format: self.storage_format(),
            declared_dead: None,
        }
    }

    /// The state that the next renewal announces.
    pub(super) fn desired_state(&self, active_member: &ActiveMember, now: BootTime) -> MemberState {
        match self.desired {
            Desired::Leave => MemberState::Leaving,
            // A broker that has never served has nothing to drain, and others must not count it as serving.
            Desired::Drain
                if active_member.own.contents().all(|said| said.lease.state == MemberState::Joining) =>
            {
                MemberState::Joining
            }
            Desired::Drain => MemberState::Draining,
            Desired::Serve if active_member.own.state() == MemberState::Serving => MemberState::Serving,
            Desired::Serve
                if self.ready
                    && active_member.was_announced
                    && self.hold.view_lets_serve(self.cluster(), &active_member.own.named, now) =>
            {
                MemberState::Serving
            }
            Desired::Serve => MemberState::Joining,
        }
    }
}
