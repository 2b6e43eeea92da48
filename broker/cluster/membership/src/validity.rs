//! Computes how long its renewals keep an incarnation valid.
//!
//! A renewal without a response may already be stored, or may be stored later. Until a later write succeeds, the
//! confirmed content **and** every unconfirmed content apply. The earliest deadline counts.

use super::lease::{MemberLease, MemberState, NamedMember, WriteId};
use tidemill_core::time::BootTime;

/// What one write of this broker's lease announced.
#[derive(Debug, Clone)]
pub(super) struct Announced {
    /// When the write was sent. The API server cannot have stored it earlier.
    pub(super) started: BootTime,
    pub(super) lease: MemberLease,
}

impl Announced {
    /// When the member stops unless it renews again.
    pub(super) fn stops_at(&self) -> BootTime {
        self.started + self.lease.timings.stop_after
    }
}

/// The lease that this incarnation holds.
#[derive(Debug)]
pub(super) struct OwnLease {
    pub(super) named: NamedMember,
    /// The newest content that is known to be stored.
    pub(super) confirmed: Announced,
    /// Later writes without a result, oldest first. There is at most one per renewal interval.
    pub(super) unanswered: Vec<(WriteId, Announced)>,
}

impl OwnLease {
    /// The write `id` was stored, so no earlier one can be stored any more.
    pub(super) fn confirm(&mut self, id: WriteId) {
        if let Some(index) = self.unanswered.iter().position(|(unanswered, _)| *unanswered == id) {
            let (_, announced) = self.unanswered.swap_remove(index);
            self.unanswered.retain(|(unanswered, _)| *unanswered > id);
            self.confirmed = announced;
        }
    }

    /// The write `id` was not stored and never will be.
    pub(super) fn disprove(&mut self, id: WriteId) {
        self.unanswered.retain(|(unanswered, _)| *unanswered != id);
    }

    /// The state that others are known to see.
    pub(super) fn state(&self) -> MemberState {
        self.confirmed.lease.state
    }

    /// Until when the renewals alone keep this incarnation valid.
    pub(super) fn lease_until(&self) -> BootTime {
        self.contents().map(Announced::stops_at).min().unwrap_or(BootTime::ZERO)
    }

    /// All contents that others may find in the lease.
    pub(super) fn contents(&self) -> impl Iterator<Item = &Announced> {
        std::iter::once(&self.confirmed).chain(self.unanswered.iter().map(|(_, announced)| announced))
    }
}

#[cfg(test)]
mod tests {
    use super::super::timings::Timings;
    use super::*;
    use tidemill_core::member::{Incarnation, Member, MemberEpoch, MemberId};

    const SECOND: u64 = 1_000_000_000;

    fn announced(started_secs: u64, members: usize) -> Announced {
        let lease =
            MemberLease { timings: Timings::for_members(members), ..MemberLease::vacant(MemberEpoch(1)) };
        Announced { started: BootTime(started_secs * SECOND), lease }
    }

    fn own(confirmed: Announced) -> OwnLease {
        let member = Member { id: MemberId::new("a"), incarnation: Incarnation(1) };
        OwnLease { named: NamedMember { member, epoch: MemberEpoch(1) }, confirmed, unanswered: Vec::new() }
    }

    fn secs(secs: u64) -> BootTime {
        BootTime(secs * SECOND)
    }

    #[test]
    fn a_later_answer_frees_from_earlier_unanswered_renewals_and_from_no_later_ones() {
        let mut own = own(announced(10, 20));
        own.unanswered = vec![
            (WriteId(1), announced(11, 3)),
            (WriteId(2), announced(12, 20)),
            (WriteId(3), announced(14, 3)),
        ];

        own.confirm(WriteId(2));

        assert_eq!(own.confirmed.started, secs(12));
        assert_eq!(own.unanswered.len(), 1);
        assert_eq!(own.lease_until(), secs(20));
    }
}
