//! Decides when a cluster switches to a newer storage format. See `docs/decisions/0020-format-gate.md`.

use std::time::Duration;

use super::lease::{MemberLease, MemberState};
use super::{Membership, Phase};
use tidemill_core::format::StorageFormat;
use tidemill_core::member::{MemberEpoch, MemberId};
use tidemill_core::time::BootTime;

/// How long a stopped broker of an unknown or older release delays the switch. Kubernetes restarts a failed container
/// after at most 5 minutes. A broker that stays away for longer was removed from the cluster.
const ABSENCE_MAX: Duration = Duration::from_secs(600);

/// A member that delays the switch to the newest format that this broker supports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FormatBlocker {
    /// It runs a release that does not read the format.
    OlderRelease(MemberId),
    /// It runs with `allowRollback`.
    AllowsRollback(MemberId),
    /// It has stopped, and may restart with an older release.
    Stopped(MemberId),
}

impl Membership {
    /// The storage format that this broker writes. It never decreases.
    #[must_use]
    pub fn storage_format(&self) -> StorageFormat {
        self.config.formats.active
    }

    /// Takes the format that was found in the store. The store keeps it when all leases are deleted.
    pub fn handle_stored_format(&mut self, format: StorageFormat, now: BootTime) {
        if format > self.storage_format() {
            self.raise_format(format);
            self.decide(now);
        }
    }

    /// The members that delay the switch. Empty after the switch.
    #[must_use]
    pub fn format_blockers(&self, now: BootTime) -> Vec<FormatBlocker> {
        if self.storage_format() >= self.config.formats.supported {
            return Vec::new();
        }
        let running = self.members(now);
        let blocker = |member: &MemberId| match running.get(member).map(|known| known.lease.formats) {
            Some(formats) if formats.accepted >= self.config.formats.supported => None,
            Some(formats) if formats.supported >= self.config.formats.supported => {
                Some(FormatBlocker::AllowsRollback(member.clone()))
            }
            Some(_) => Some(FormatBlocker::OlderRelease(member.clone())),
            None => self.may_return_older(member, now).then(|| FormatBlocker::Stopped(member.clone())),
        };
        let deleted = running.keys().filter(|member| !self.knowledge.members.contains_key(member));
        self.knowledge.members.keys().chain(deleted).filter_map(blocker).collect()
    }

    /// Follows a member that has switched, or switches when nobody delays it. Renewals call this often enough.
    pub(super) fn decide_format(&mut self, now: BootTime) {
        if self.storage_format() >= self.config.formats.supported {
            return;
        }
        let announced = self.knowledge.members.values().map(|known| known.content.formats.active).max();
        self.raise_format(announced.unwrap_or_default().min(self.config.formats.supported));
        // A joining member needs a link to every serving member. So an older broker that this one has not seen yet
        // cannot begin to serve.
        let serves = matches!(&self.phase, Phase::Member(active_member) if active_member.own.state() == MemberState::Serving);
        if serves
            && self.config.formats.accepted >= self.config.formats.supported
            && self.format_blockers(now).is_empty()
        {
            self.raise_format(self.config.formats.supported);
        }
    }

    /// Whether the holder of `lease` tries to join although it cannot read the store. It gets no link, and its lease is
    /// expired, which makes it exit. It owns nothing yet, and the write fails if it has begun to serve.
    pub(super) fn is_too_old_to_join(&self, lease: &MemberLease) -> bool {
        lease.holder.is_some()
            && lease.state == MemberState::Joining
            && lease.formats.supported < self.storage_format()
    }

    fn may_return_older(&self, member: &MemberId, now: BootTime) -> bool {
        let last = self.knowledge.last_held.get(member);
        let has_accepted = last.is_some_and(|lease| lease.formats.accepted >= self.config.formats.supported);
        self.knowledge.members.get(member).is_some_and(|known| {
            known.content.epoch > MemberEpoch(0) && !has_accepted && now < known.since + ABSENCE_MAX
        })
    }

    fn raise_format(&mut self, format: StorageFormat) {
        let formats = &mut self.config.formats;
        formats.active = formats.active.max(format);
        formats.accepted = formats.accepted.max(format);
    }
}
