//! The status of the mode `hold`, for monitoring.

use std::time::Duration;
use tidemill_core::partition::PartitionGroup;

use super::{Cluster, Hold};
use crate::lease::{LeaseKey, MemberState};
use crate::validity::OwnLease;
use tidemill_core::member::MemberId;
use tidemill_core::time::BootTime;

/// Consent that is still missing after this time is reported. Members that can give it do so within one round.
const BLOCKED_AFTER: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct HoldStatus {
    /// The time since the last confirmed renewal, while only grants keep this broker valid.
    pub holding_for: Option<Duration>,
    /// Living members of the view that keep this joining broker out of it, because it has no link to them.
    pub unreached: Vec<MemberId>,
    /// Members that neither renew nor have a link to this broker, and that cannot be expired for lack of consent. They
    /// keep their partition groups until the hold limit has passed or an administrator declares them dead.
    pub blocked_expiries: Vec<MemberId>,
    /// A lease that does not exist, and that sessions, a failover or a verdict need.
    pub missing_lease: Option<LeaseKey>,
}

impl Hold {
    /// The status of a valid member.
    pub(crate) fn status(&self, cluster: Cluster<'_>, own: &OwnLease, now: BootTime) -> HoldStatus {
        let mut status = HoldStatus::default();
        if now >= own.confirmed.stops_at() {
            status.holding_for = Some(now.since(own.confirmed.started));
        }
        if cluster.holds()
            && own.state() == MemberState::Joining
            && !cluster.knowledge.views.lists(&own.named)
        {
            status.unreached = cluster.unreached(now).cloned().collect();
        }
        if now < own.lease_until() {
            let blocked = self.lacks_consent_since.iter().filter(|(member, since)| {
                now >= **since + BLOCKED_AFTER && !cluster.reachable.contains(*member)
            });
            status.blocked_expiries = blocked.map(|(member, _)| member.clone()).collect();
        }
        status.missing_lease = cluster.missing_lease();
        status
    }
}

impl Cluster<'_> {
    fn missing_lease(&self) -> Option<LeaseKey> {
        let knowledge = self.knowledge;
        let mut groups = (0..self.config.group_count).map(PartitionGroup);
        let group = groups.find(|group| !knowledge.groups.contains_key(group)).map(LeaseKey::Group);
        // The operator deletes the leases of removed members, but these own nothing.
        let mut owners = knowledge.groups.values().filter_map(|known| known.content.holder.as_ref());
        let owner = owners.find(|owner| {
            knowledge.deleted.contains_key(&owner.member.id)
                && !knowledge.is_dead(&owner.member.id, owner.epoch)
        });
        let view = (self.holds() && knowledge.views.newest.is_none()).then_some(LeaseKey::View);
        group.or(owner.map(|owner| LeaseKey::Member(owner.member.id.clone()))).or(view)
    }
}
