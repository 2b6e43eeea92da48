//! Distinguishes the failure of a member from a graceful shutdown. The result is only reported.

use super::Membership;
use super::knowledge::Known;
use super::lease::MemberLease;
use super::renewal::is_last_renewal;
use std::collections::BTreeMap;
use tidemill_core::member::MemberId;
use tidemill_core::time::BootTime;

impl Membership {
    /// When this broker detected the latest failure of each member. It includes this broker's previous incarnation.
    #[must_use]
    pub fn failures(&self) -> &BTreeMap<MemberId, BootTime> {
        &self.knowledge.failures
    }
}

/// Whether `next` ends an incarnation that could have clients and did not release its Lease.
pub(super) fn is_failure(known: &Known<MemberLease>, next: &MemberLease, now: BootTime) -> bool {
    let last = &known.content;
    // A release and a join each increase the epoch. After a larger step, a release may have been missed.
    if last.holder.is_none() || next.epoch.0.checked_sub(last.epoch.0) != Some(1) {
        return false;
    }
    // An expiry keeps the list of reachable peers, and a release clears it.
    let is_expired = !next.reachable.is_empty() || (last.reachable.is_empty() && !known.is_renewed(now));
    is_last_renewal(last) || (last.serves() && (next.holder.is_some() || is_expired))
}

#[cfg(test)]
mod tests {
    use super::super::knowledge::Knowledge;
    use super::super::lease::{Holder, LeaseContent, LeaseKey, MemberState, Observed, ResourceVersion};
    use super::super::listing::expired;
    use super::*;
    use tidemill_core::member::{Incarnation, Member, MemberEpoch};

    fn held(epoch: u64, state: MemberState) -> MemberLease {
        let member = Member { id: MemberId::new("a"), incarnation: Incarnation(epoch) };
        MemberLease {
            holder: Some(Holder { member, pod_uid: String::new(), container_id: None }),
            state,
            reachable: [MemberId::new("b")].into(),
            ..MemberLease::vacant(MemberEpoch(epoch))
        }
    }

    #[test]
    fn an_expiry_and_a_restart_after_a_crash_are_failures_but_a_rollout_is_not() {
        use MemberState::{Draining, Joining, Leaving, Serving};
        for (state, has_clients) in [(Joining, false), (Serving, true), (Draining, true), (Leaving, false)] {
            let last = held(1, state);
            for (next, expected) in [
                (expired(&last, MemberEpoch(2)), has_clients),
                (held(2, Joining), has_clients),
                (held(1, Leaving), false),
                (MemberLease::vacant(MemberEpoch(2)), false),
                (held(3, Joining), false),
            ] {
                let mut knowledge = Knowledge::default();
                for (version, lease) in (1..).map(ResourceVersion).zip([&last, &next]) {
                    let (key, content) =
                        (LeaseKey::Member(MemberId::new("a")), LeaseContent::Member(lease.clone()));
                    knowledge.learn(Observed { key, version, content }, BootTime::ZERO);
                }
                assert_eq!(!knowledge.failures.is_empty(), expected, "{state:?} {next:?}");
            }
        }
    }
}
