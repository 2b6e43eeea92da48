//! Decides when another member's Lease may be expired: after proof that the member is dead, or after missed renewals.

use std::borrow::Cow;
use std::time::Duration;

use super::Membership;
use super::config::StatefulSetIdentity;
use super::lease::{Holder, LeaseContent, LeaseKey, MemberLease};
use super::outbox::Purpose;
use super::timings::{Mode, Timings};
use tidemill_core::member::{MemberEpoch, MemberId};
use tidemill_core::time::BootTime;

/// A holder has stopped this long after its hold limit, whatever grants it had.
pub(super) const HOLD_MARGIN: Duration = Duration::from_secs(60);
/// A cluster of this size has the longest default timings. They are assumed where a lease's timings are unknown.
const MEMBERS_MANY: usize = 65;
/// Stands for an unknown view. Nobody can consent in it, so the hold limit must pass.
const VIEW_UNKNOWN: u64 = u64::MAX;

/// Whether a lease may be taken from its holder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ExpiryCheck {
    MayExpire,
    NotBefore(BootTime),
    /// As soon as half of its view consents, and without consent at this time.
    NeedsConsent(BootTime),
    NoHolder,
}

impl Membership {
    /// Expires every member that may be expired. Must be called only while this broker's own renewals are recent
    /// enough.
    pub(super) fn decide_expiry(&mut self, now: BootTime) {
        let others: Vec<MemberId> =
            self.knowledge.members.keys().filter(|member| **member != self.config.member).cloned().collect();
        let late: Vec<MemberId> = self.late_older_members(now).cloned().collect();
        let mut lacking_consent = Vec::new();
        for member in others {
            if late.contains(&member) {
                self.expire(&member, now);
                continue;
            }
            match self.check_expiry(&member, now) {
                ExpiryCheck::MayExpire => self.expire(&member, now),
                ExpiryCheck::NotBefore(at) => self.wake_at(at),
                ExpiryCheck::NeedsConsent(at) => {
                    self.wake_at(at);
                    lacking_consent.push(member.clone());
                    if self.cluster().holds() {
                        self.ask_consent(&member, now);
                    }
                }
                ExpiryCheck::NoHolder => {}
            }
        }
        self.hold.set_lacking_consent(lacking_consent, now);
    }

    /// Whether another member, or the next incarnation of `member`, may take the lease over.
    pub(super) fn check_expiry(&self, member: &MemberId, now: BootTime) -> ExpiryCheck {
        let Some(known) = self.knowledge.members.get(member) else { return ExpiryCheck::NoHolder };
        let Some(lease) = self.effective_lease(member) else { return ExpiryCheck::NoHolder };
        if self.is_proved_dead(member, &lease) {
            return ExpiryCheck::MayExpire;
        }
        let unrenewed_at = known.since + lease.timings.duration;
        if now < unrenewed_at {
            return ExpiryCheck::NotBefore(unrenewed_at);
        }
        match lease.mode {
            Mode::Disconnect => ExpiryCheck::MayExpire,
            Mode::Hold => {
                let held_until = known.since + lease.timings.hold_limit + HOLD_MARGIN;
                if now >= held_until
                    || self.hold.has_consents(
                        &self.knowledge,
                        self.own().as_ref(),
                        &lease,
                        known.version,
                        now,
                    )
                {
                    ExpiryCheck::MayExpire
                } else {
                    ExpiryCheck::NeedsConsent(held_until)
                }
            }
        }
    }

    /// The lease of `member` if somebody holds it. An empty lease may have been deleted and created again under a
    /// holder that still runs. So if an incarnation is known that no higher epoch has replaced, this returns what is
    /// known of its lease.
    pub(super) fn effective_lease(&self, member: &MemberId) -> Option<Cow<'_, MemberLease>> {
        let lease = &self.knowledge.members.get(member)?.content;
        if lease.holder.is_some() {
            return Some(Cow::Borrowed(lease));
        }
        let remembered = self.knowledge.last_held.get(member).map(Cow::Borrowed);
        let named = self.knowledge.named(member).map(|named| {
            Cow::Owned(MemberLease {
                holder: Some(Holder {
                    member: named.member.clone(),
                    pod_uid: String::new(),
                    container_id: None,
                }),
                epoch: named.epoch,
                protocol: self.config.protocol,
                view_number: VIEW_UNKNOWN,
                mode: Mode::Hold,
                timings: Timings::for_members(MEMBERS_MANY),
                ..MemberLease::vacant(named.epoch)
            })
        });
        [remembered, named].into_iter().flatten().find(|lost| !self.knowledge.is_dead(member, lost.epoch))
    }

    /// The last content of each deleted member lease whose holder may still be valid, and the time at which that ends.
    ///
    /// The holder cannot renew a deleted lease. It can renew one that was created again, and this broker can miss that
    /// for one lease duration before it stops renewing itself. So the holder counts for one more duration.
    pub(super) fn deleted_leases(&self, now: BootTime) -> impl Iterator<Item = (&MemberLease, BootTime)> {
        self.knowledge.deleted.iter().filter_map(move |(member, deleted_at)| {
            let lease = self.knowledge.last_held.get(member)?;
            let validity = match lease.mode {
                Mode::Disconnect => lease.timings.duration,
                Mode::Hold => lease.timings.hold_limit + HOLD_MARGIN,
            };
            let until = *deleted_at + validity + self.timings().duration;
            (now < until && !self.knowledge.is_dead(member, lease.epoch)).then_some((lease, until))
        })
    }

    fn is_proved_dead(&self, member: &MemberId, lease: &MemberLease) -> bool {
        let Some(holder) = &lease.holder else { return false };
        if lease.declared_dead.as_ref() == Some(&holder.pod_uid) {
            return true;
        }
        let Some(pod) = self.knowledge.pods.get(member) else { return false };
        if pod.pod_uid == holder.pod_uid {
            return holder.container_id.as_ref().is_some_and(|container| pod.terminated.contains(container));
        }
        // Another pod proves the death of the holder's pod only if it is newer than the holder.
        let newer = self.knowledge.holder_first_seen(member).is_some_and(|(incarnation, version)| {
            incarnation == holder.member.incarnation && version < pod.version
        });
        self.config.identity == StatefulSetIdentity::Trusted && newer
    }

    pub(super) fn expire(&mut self, member: &MemberId, now: BootTime) {
        let key = LeaseKey::Member(member.clone());
        if !self.outbox.may_write(&key, now) {
            return;
        }
        let Some(known) = self.knowledge.members.get(member) else { return };
        let epoch = MemberEpoch(self.knowledge.epoch_max(member).0 + 1);
        let (version, vacant) = (known.version, super::listing::expired(&known.content, epoch));
        self.write(key, version, LeaseContent::Member(vacant), Purpose::Expire, now);
    }
}
