//! Renews this broker's Lease, detects its loss, and releases it.

use std::time::Duration;

use super::event::{InvalidReason, MembershipEvent};
use super::lease::{LeaseContent, LeaseKey, MemberLease, MemberState};
use super::outbox::Purpose;
use super::timings::{Mode, Timings};
use super::validity::Announced;
use super::{ActiveMember, Desired, Membership, Phase};
use tidemill_core::member::MemberEpoch;
use tidemill_core::time::BootTime;

/// Changes of troubles often come together. The renewal that announces them waits this long.
const HEALTH_DEBOUNCE: Duration = Duration::from_secs(1);
/// A changed `reachable` or view number is written at most this many times per renewal interval.
const LINK_WRITES_MAX: u32 = 8;
/// How long a member that was dropped from the view may take to write its last renewal.
pub(super) const LAST_RENEWAL_WITHIN: Duration = Duration::from_secs(1);
/// The longest time between the end of a dropped member and its expiry. Small clusters have the same margin.
const LAST_RENEWAL_MARGIN_MAX: Duration = Duration::from_secs(3);

impl Membership {
    /// Ends the incarnation if it is not valid any more. Must run before any input is handled, so that a late answer
    /// cannot make it valid again.
    pub(super) fn decide_validity(&mut self, now: BootTime) {
        if let Phase::Member(active_member) = &self.phase
            // Counting the grants is not needed while the renewals suffice.
            && (now >= active_member.own.lease_until() || active_member.dropped_at.is_some())
            && now >= self.own_valid_until(active_member)
        {
            self.end_or_leave(InvalidReason::ValidityEnded);
        }
    }

    /// Ends the incarnation if its lease does not name it any more.
    pub(super) fn decide_own_lease(&mut self, now: BootTime) {
        let Phase::Member(active_member) = &self.phase else { return };
        let own = &active_member.own.named;
        let Some(known) = self.knowledge.members.get(&self.config.member) else { return };
        let lease = &known.content;
        let is_held_by_other = lease.incarnation().is_some_and(|holder| holder != own.member.incarnation);
        if self.knowledge.is_dead(&own.member.id, own.epoch) || is_held_by_other {
            self.end_or_leave(InvalidReason::Expired);
        } else if lease.declared_dead.as_ref() == Some(&self.config.pod_uid) {
            self.end_or_leave(InvalidReason::DeclaredDead);
        } else if active_member.dropped_at.is_some() {
            if is_last_renewal(&active_member.own.confirmed.lease) {
                self.end_or_leave(InvalidReason::Dropped);
            }
        } else if self.cluster().was_dropped(active_member)
            && let Phase::Member(active_member) = &mut self.phase
        {
            active_member.dropped_at = Some(now);
        }
    }

    /// Renews when it is time, or earlier when the lease must say something else.
    pub(super) fn decide_renewal(&mut self, now: BootTime) {
        let Phase::Member(active_member) = &self.phase else { return };
        let key = LeaseKey::Member(self.config.member.clone());
        let Some(known) = self.knowledge.members.get(&self.config.member) else { return };
        if active_member.leave_was_sent
            || !self.outbox.is_settled(&key, now)
            || self.is_blind(active_member, now)
        {
            return;
        }
        let version = known.version;
        let Some(newest) = active_member.own.contents().last() else { return };
        let renewal = newest.lease.renewal + 1;
        let (state, view_number) =
            (self.desired_state(active_member, now), self.cluster().view_to_name(active_member));
        let mut lease = self.announcement(&active_member.own.named, state, view_number, renewal, now);
        if active_member.dropped_at.is_some() {
            lease = last_renewal(lease);
        }
        let mut due = newest.started + lease.timings.renew;
        if !self.outbox.is_outstanding(&key) {
            due = due.min(early(newest, &lease));
        }
        if now < due {
            self.wake_at(due);
            return;
        }
        self.wake_at(now + lease.timings.renew);
        let id = self.write(key, version, LeaseContent::Member(lease.clone()), Purpose::Renew, now);
        if let Phase::Member(active_member) = &mut self.phase {
            active_member.own.unanswered.push((id, Announced { started: now, lease }));
        }
    }

    /// Whether the renewal that was due last has succeeded. This ends soon after the API server has failed, long before
    /// the validity does.
    pub(super) fn renews_on_time(&self, now: BootTime) -> bool {
        let Phase::Member(active_member) = &self.phase else { return false };
        let Timings { renew, stop_after, .. } = self.timings_in(Mode::Hold);
        now < active_member.own.confirmed.started + renew + stop_after.saturating_sub(renew) / 4
    }

    /// Whether nothing was read for so long that this broker may have missed a change. It then must not renew, because
    /// others take a renewal as proof that the member knows the leases.
    fn is_blind(&self, active_member: &ActiveMember, now: BootTime) -> bool {
        let read = self.trust.shown.max(self.lists.newest.unwrap_or(BootTime::ZERO));
        now >= read.max(active_member.joined_at) + self.timings().duration
    }

    /// Announces once that the lease says `Serving`.
    pub(super) fn decide_serving(&mut self) {
        if let Phase::Member(active_member) = &mut self.phase
            && active_member.own.state() == MemberState::Serving
            && !active_member.serving_was_announced
        {
            active_member.serving_was_announced = true;
            self.outbox.emit(MembershipEvent::Serving);
        }
    }

    /// Gives the lease up once this broker owns no group.
    pub(super) fn decide_leave(&mut self, now: BootTime) {
        let Phase::Member(active_member) = &self.phase else { return };
        let key = LeaseKey::Member(self.config.member.clone());
        let named = &active_member.own.named;
        let owns = self.ownership.holds_any()
            || self.knowledge.groups.values().any(|known| known.content.holder.as_ref() == Some(named));
        if self.desired != Desired::Leave || owns || !self.outbox.may_write(&key, now) {
            return;
        }
        let Some(known) = self.knowledge.members.get(&self.config.member) else {
            // The lease was deleted, for example with its cluster, so there is nothing to release.
            self.outbox.cancel_unsent();
            self.phase = Phase::Left;
            return self.outbox.emit(MembershipEvent::Left);
        };
        let version = known.version;
        let epoch = MemberEpoch(self.knowledge.epoch_max(&named.member.id).0 + 1);
        self.write(key, version, LeaseContent::Member(MemberLease::vacant(epoch)), Purpose::Leave, now);
        if let Phase::Member(active_member) = &mut self.phase {
            active_member.leave_was_sent = true;
        }
    }

    /// Ends the incarnation. Its writes that were not sent yet are dropped.
    pub(super) fn end_or_leave(&mut self, reason: InvalidReason) {
        let left = matches!(&self.phase, Phase::Member(active_member) if active_member.leave_was_sent);
        let was_dropped =
            matches!(&self.phase, Phase::Member(active_member) if active_member.dropped_at.is_some());
        let reason = if was_dropped { InvalidReason::Dropped } else { reason };
        self.outbox.cancel_unsent();
        self.ownership.clear();
        self.ready = false;
        if left {
            self.phase = Phase::Left;
            self.outbox.emit(MembershipEvent::Left);
        } else {
            self.phase = Phase::Closing;
            self.outbox.emit(MembershipEvent::Invalid { reason });
        }
    }
}

/// The last renewal of a member that was dropped from the view. It lets the others expire the lease soon and without
/// consent, so the process can exit at once.
fn last_renewal(lease: MemberLease) -> MemberLease {
    let margin = lease.timings.duration.saturating_sub(lease.timings.stop_after).min(LAST_RENEWAL_MARGIN_MAX);
    let timings =
        Timings { stop_after: LAST_RENEWAL_WITHIN, duration: LAST_RENEWAL_WITHIN + margin, ..lease.timings };
    MemberLease { state: MemberState::Leaving, mode: Mode::Disconnect, timings, ..lease }
}

pub(super) fn is_last_renewal(lease: &MemberLease) -> bool {
    lease.state == MemberState::Leaving && lease.timings.stop_after == LAST_RENEWAL_WITHIN
}

/// When a renewal must come before its time, because the lease has to say something else.
fn early(newest: &Announced, wanted: &MemberLease) -> BootTime {
    let said = &newest.lease;
    let is_urgent = said.state != wanted.state
        || said.mode != wanted.mode
        || said.timings != wanted.timings
        || said.log_access != wanted.log_access
        || said.storage_format != wanted.storage_format
        || said.holder != wanted.holder;
    if is_urgent {
        BootTime::ZERO
    } else if said.reachable != wanted.reachable || said.view_number != wanted.view_number {
        newest.started + wanted.timings.renew / LINK_WRITES_MAX
    } else if said.reaches_store != wanted.reaches_store
        || said.troubles != wanted.troubles
        || said.streams_revision != wanted.streams_revision
        || said.settings_hash != wanted.settings_hash
        || said.store_status != wanted.store_status
    {
        newest.started + HEALTH_DEBOUNCE
    } else {
        BootTime::MAX
    }
}
