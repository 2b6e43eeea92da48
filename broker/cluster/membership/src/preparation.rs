//! Lets the next owner of a group prepare before the present owner stops.
//!
//! The group keeps running meanwhile. The handover is decided again afterwards, so a preparation only delays it.

use super::Membership;
use super::event::MembershipEvent;
use tidemill_core::member::MemberId;
use tidemill_core::partition::PartitionGroup;
use tidemill_core::time::BootTime;

/// The last [`MembershipEvent::PrepareGroup`] of a group.
#[derive(Debug)]
pub(super) struct Preparation {
    successor: MemberId,
    has_ended: bool,
}

impl Membership {
    /// The preparation that [`MembershipEvent::PrepareGroup`] asked for has succeeded, failed or timed out.
    pub fn handle_group_prepared(&mut self, group: PartitionGroup, now: BootTime) {
        if let Some(preparation) = self.ownership.preparations.get_mut(&group) {
            preparation.has_ended = true;
        }
        self.decide(now);
    }

    /// Whether the owner of `group` may stop for `successor` now. If not, a preparation is in progress afterwards. A group
    /// has at most one in progress.
    pub(super) fn prepare(&mut self, group: PartitionGroup, successor: MemberId) -> bool {
        if self.ownership.preparations.get(&group).is_some_and(|preparation| !preparation.has_ended) {
            return false;
        }
        if self.ownership.preparations.remove(&group).is_some_and(|ended| ended.successor == successor) {
            return true;
        }
        self.outbox.emit(MembershipEvent::PrepareGroup { group, successor: successor.clone() });
        self.ownership.preparations.insert(group, Preparation { successor, has_ended: false });
        false
    }

    /// The group stays with this broker. A later handover needs a new preparation.
    pub(super) fn forget_preparation(&mut self, group: PartitionGroup) {
        if self.ownership.preparations.get(&group).is_some_and(|preparation| preparation.has_ended) {
            self.ownership.preparations.remove(&group);
        }
    }
}
