//! Prevents members without a common peer protocol from using the store at the same time. The older release has
//! precedence until all its members have stopped. See `docs/internals/peer-protocol.md#versions`.
//!
//! A broker writes its Lease before it lists the others. Of two brokers that start together, at least one therefore
//! reads the Lease of the other before it uses the store.

use std::fmt;

use tidemill_core::format::STORAGE_FORMAT;
use tidemill_core::member::MemberId;
use tidemill_core::time::BootTime;

use super::event::InvalidReason;
use super::lease::{FORMAT_UNOPENED, MemberLease, MemberState};
use super::{Membership, Phase};

/// The members that must stop before this broker may use the store.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct IncompatibleMembers {
    pub older: Vec<MemberId>,
    /// Excludes members that wait for this broker to stop.
    pub newer: Vec<MemberId>,
}

impl fmt::Display for IncompatibleMembers {
    /// For example `mq-0 (older release), mq-1 (older release)`.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let older = self.older.iter().map(|member| format!("{member} (older release)"));
        let newer = self.newer.iter().map(|member| format!("{member} (newer release)"));
        formatter.write_str(&older.chain(newer).collect::<Vec<_>>().join(", "))
    }
}

impl Membership {
    #[must_use]
    pub fn incompatible_members(&self, now: BootTime) -> IncompatibleMembers {
        let mut members = IncompatibleMembers::default();
        for (member, lease) in self.incompatible_leases(now) {
            if self.is_older(lease) {
                members.older.push(member.clone());
            } else if lease.storage_format != FORMAT_UNOPENED {
                members.newer.push(member.clone());
            }
        }
        members
    }

    /// Ends this incarnation if it must not wait for an older member, or if an incompatible member has begun to serve.
    pub(super) fn decide_compatibility(&mut self, now: BootTime) {
        if self.may_use_store() {
            if self.incompatible_leases(now).any(|(_, lease)| lease.serves()) {
                self.end_or_leave(InvalidReason::IncompatibleMember);
            }
        } else if self.config.allow_rollback
            && matches!(self.phase, Phase::Joining { .. } | Phase::Member(_))
            && !self.incompatible_members(now).older.is_empty()
        {
            self.end_or_leave(InvalidReason::AllowsRollback);
        }
    }

    /// The older members that joined after this broker began to use the store. Their Leases are expired, which makes
    /// them exit. They own nothing yet, and the write fails if they have begun to serve.
    pub(super) fn late_older_members(&self, now: BootTime) -> impl Iterator<Item = &MemberId> {
        self.incompatible_leases(now)
            .filter(|(_, lease)| {
                self.may_use_store() && self.is_older(lease) && lease.state == MemberState::Joining
            })
            .map(|(member, _)| member)
    }

    /// The storage format in this broker's Lease.
    pub(super) fn storage_format(&self) -> u16 {
        if self.may_use_store() { STORAGE_FORMAT } else { FORMAT_UNOPENED }
    }

    pub(super) fn is_compatible(&self, lease: &MemberLease) -> bool {
        !self.is_older(lease) && lease.protocol.min <= self.config.protocol.max
    }

    fn is_older(&self, lease: &MemberLease) -> bool {
        lease.protocol.max < self.config.protocol.min
    }

    fn may_use_store(&self) -> bool {
        matches!(&self.phase, Phase::Member(active_member) if active_member.was_announced)
    }

    /// The last Lease of each other member that has no common protocol and may still be valid.
    fn incompatible_leases(&self, now: BootTime) -> impl Iterator<Item = (&MemberId, &MemberLease)> {
        self.knowledge.last_held.iter().filter(move |(member, lease)| {
            !self.is_compatible(lease)
                && **member != self.config.member
                && !self.knowledge.is_dead(member, lease.epoch)
                && (self.knowledge.members.contains_key(*member)
                    || self.deleted_leases(now).any(|(deleted, _)| deleted == *lease))
        })
    }
}
