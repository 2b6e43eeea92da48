//! Which peers a member Lease lists as reachable. A broker uses this to prove that it missed no forwarded message.
//!
//! A member does not acknowledge a message that it could not forward while its Lease may list the receiver, for at most
//! [`forward_wait`]. The member that expires it copies the list into the vacant Lease.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::lease::{MemberLease, MemberState};
use super::timings::Timings;
use super::{Membership, Phase};
use tidemill_core::member::{Member, MemberEpoch, MemberId};

/// How long a member waits for its Lease to omit a peer. A member that is lost is expired within this time.
fn forward_wait(timings: Timings) -> Duration {
    timings.duration + Duration::from_secs(5)
}

/// The peers that this broker's Lease may list, now or with its next renewal.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ListedPeers {
    pub peers: BTreeSet<MemberId>,
    /// The longest [`forward_wait`] of all contents that the Lease may have.
    pub forward_wait: Duration,
}

/// An expired member whose last Lease listed this broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExpiredLister {
    /// The epoch of the vacant Lease. It is one above that of the expired incarnation.
    pub vacant_epoch: MemberEpoch,
    pub forward_wait: Duration,
}

impl Membership {
    #[must_use]
    pub fn listed_peers(&self) -> ListedPeers {
        let mut listed =
            ListedPeers { peers: self.reachable.clone(), forward_wait: forward_wait(self.timings()) };
        if let Phase::Member(active_member) = &self.phase {
            for content in active_member.own.contents() {
                listed.peers.extend(content.lease.reachable.iter().cloned());
                listed.forward_wait = listed.forward_wait.max(forward_wait(content.lease.timings));
            }
        }
        listed
    }

    /// The other members that are not joining and do not list this broker.
    #[must_use]
    pub fn omitting_members(&self) -> BTreeSet<Member> {
        let own = &self.config.member;
        let others = self.knowledge.members.iter().filter(|(member, _)| *member != own);
        others
            .map(|(_, known)| &known.content)
            .filter(|lease| lease.state != MemberState::Joining && !lease.reachable.contains(own))
            .filter_map(|lease| Some(lease.holder.as_ref()?.member.clone()))
            .collect()
    }

    #[must_use]
    pub fn expired_listers(&self) -> BTreeMap<MemberId, ExpiredLister> {
        let leases = self.knowledge.members.iter().map(|(member, known)| (member, &known.content));
        leases
            .filter(|(_, lease)| lease.holder.is_none() && lease.reachable.contains(&self.config.member))
            .map(|(member, lease)| {
                let lister =
                    ExpiredLister { vacant_epoch: lease.epoch, forward_wait: forward_wait(lease.timings) };
                (member.clone(), lister)
            })
            .collect()
    }
}

/// The content that replaces `last` when its holder is expired.
pub(super) fn expired(last: &MemberLease, epoch: MemberEpoch) -> MemberLease {
    let vacant = MemberLease::vacant(epoch);
    if last.holder.is_none() || last.epoch.0 + 1 != epoch.0 {
        return vacant;
    }
    MemberLease { reachable: last.reachable.clone(), timings: last.timings, ..vacant }
}
