//! Runs all membership decisions after an input.

use std::time::Duration;

use super::event::MembershipEvent;
use super::join::LIST_INTERVAL;
use super::lease::{LeaseContent, LeaseKey, Observed, ResourceVersion, WriteId};
use super::outbox::{Outstanding, Purpose};
use super::timings::{Mode, Timings};
use super::{Membership, Phase};
use std::collections::BTreeSet;
use tidemill_core::time::BootTime;

/// How long the watch may take to show the change that a write conflicted with, before a list is asked for.
const CONFLICT_WATCH_TIMEOUT: Duration = Duration::from_millis(200);

impl Membership {
    pub(super) fn decide(&mut self, now: BootTime) {
        self.wake = BootTime::MAX;
        self.decide_validity(now);
        self.decide_own_lease(now);
        self.decide_compatibility(now);
        self.decide_mode();
        match &self.phase {
            Phase::Joining { since } => self.decide_join(*since, now),
            Phase::Member(_) => self.decide_as_member(now),
            Phase::Closing | Phase::Left => {}
        }
        self.decide_lists(now);
        self.decide_members_changed(now);
        if let Some(at) = self.outbox.next_retry(now) {
            self.wake_at(at);
        }
        if let Phase::Member(active_member) = &self.phase {
            let ends = self.own_valid_until(active_member);
            self.wake_at(ends);
        }
    }

    fn decide_as_member(&mut self, now: BootTime) {
        self.decide_joined(now);
        self.decide_serving();
        self.decide_log_access(now);
        self.decide_groups(now);
        self.decide_leave(now);
        self.decide_renewal(now);
        if self.cluster().holds() {
            self.decide_grants(now);
        }
        let Phase::Member(active_member) = &self.phase else { return };
        let renewed_until = active_member.own.lease_until();
        if now < renewed_until && !active_member.leave_was_sent {
            self.hold.start_consent_round(now);
            self.decide_expiry(now);
            if self.cluster().holds() {
                self.decide_view(now);
            }
        }
    }

    /// Asks for a list after a failed write, and regularly while the watch may be stuck: it proves that it works by
    /// showing this broker's own renewals.
    fn decide_lists(&mut self, now: BootTime) {
        let polls_from = match &self.phase {
            Phase::Joining { since } => *since,
            Phase::Member(_) => self.trust.believed_until(self.timings().renew),
            Phase::Closing | Phase::Left => return,
        };
        if let Some(since) = self.outbox.unread_since() {
            // A watch that works shows the newer version soon.
            let due = if now < polls_from { since + CONFLICT_WATCH_TIMEOUT } else { since };
            if due <= now { self.want_list(now) } else { self.wake_at(due) }
        }
        let newest = self.lists.newest.map_or(BootTime::ZERO, |newest| newest + LIST_INTERVAL);
        let due = polls_from.max(newest);
        if due <= now { self.want_list(now) } else { self.wake_at(due) }
    }

    fn decide_members_changed(&mut self, now: BootTime) {
        let mut unrenewed = BTreeSet::new();
        let mut flips_at = BootTime::MAX;
        for (member, known) in &self.knowledge.members {
            if !known.is_renewed(now) {
                unrenewed.insert(member.clone());
            } else {
                flips_at = flips_at.min(known.since + known.content.timings.duration);
            }
        }
        for (lease, until) in self.deleted_leases(now) {
            unrenewed.extend(lease.holder.as_ref().map(|holder| holder.member.id.clone()));
            flips_at = flips_at.min(until);
        }
        self.wake_at(flips_at);
        self.knowledge.links_changed |= unrenewed != self.unrenewed;
        if self.knowledge.take_changed() || unrenewed != self.unrenewed {
            self.unrenewed = unrenewed;
            self.outbox.emit(MembershipEvent::MembersChanged);
        }
    }

    pub(super) fn learn(&mut self, observed: Observed, now: BootTime) {
        if let LeaseKey::Member(member) = &observed.key {
            self.hold.handle_lease_version(member, observed.version);
        }
        let key = observed.key.clone();
        if self.knowledge.learn(observed, now) {
            self.outbox.was_shown(&key);
        }
    }

    pub(super) fn take_written(
        &mut self,
        id: WriteId,
        version: ResourceVersion,
        write: Outstanding,
        now: BootTime,
    ) {
        let observed = Observed { key: write.key.clone(), version, content: write.content.clone() };
        self.learn(observed, now);
        let is_own = write.by == self.own().map(|own| own.member.incarnation);
        match &write.purpose {
            Purpose::Join { named } if matches!(self.phase, Phase::Joining { .. }) => {
                self.become_member(&write, named.clone(), now);
                self.trust.wrote(version, write.started);
            }
            Purpose::Renew if is_own => {
                if let Phase::Member(active_member) = &mut self.phase {
                    active_member.own.confirm(id);
                }
                self.trust.wrote(version, write.started);
            }
            Purpose::Claim { group, epoch } if is_own => self.ownership.claimed(*group, *epoch, now),
            Purpose::Join { .. }
            | Purpose::Renew
            | Purpose::Claim { .. }
            | Purpose::Leave
            | Purpose::Expire
            | Purpose::Release
            | Purpose::RaiseEpoch
            | Purpose::ChangeView => {}
        }
    }

    /// After a failed write the object must be read again, unless a newer version than the write expected is known
    /// already.
    pub(super) fn must_read(&mut self, write: &Outstanding, now: BootTime) {
        if self.knowledge.version(&write.key).is_none_or(|known| known <= write.expected) {
            self.outbox.must_read(write.key.clone(), now);
        }
    }

    /// The write `id` was not stored and never will be.
    pub(super) fn disprove(&mut self, id: WriteId) {
        if let Phase::Member(active_member) = &mut self.phase {
            active_member.own.disprove(id);
        }
    }

    pub(super) fn write(
        &mut self,
        key: LeaseKey,
        expected: ResourceVersion,
        content: LeaseContent,
        purpose: Purpose,
        now: BootTime,
    ) -> WriteId {
        let by = self.own().map(|own| own.member.incarnation);
        self.outbox.write(Outstanding { key, expected, content, started: now, purpose, by })
    }

    pub(super) fn want_list(&mut self, now: BootTime) {
        if let Some(at) = self.lists.ask(now) {
            self.wake_at(at);
        }
    }

    pub(super) fn wake_at(&mut self, at: BootTime) {
        self.wake = self.wake.min(at);
    }

    /// The timings that the next renewal announces.
    pub(super) fn timings(&self) -> Timings {
        self.timings_in(self.hold.announced_mode())
    }

    pub(super) fn timings_in(&self, mode: Mode) -> Timings {
        let holders =
            || self.knowledge.members.values().filter(|known| known.content.holder.is_some()).count();
        let timings = self.config.timings.unwrap_or_else(|| Timings::of(mode, holders()));
        Timings { hold_limit: self.config.hold_limit, ..timings }
    }
}
