//! Partition groups whose sessions wait at this broker, because nobody owns them or their owner cannot be reached.

use std::collections::BTreeMap;
use std::time::Instant;
use tidemill_cluster_api::ClusterView;
use tidemill_core::member::Member;
use tidemill_core::partition::PartitionGroup;
use tidemill_runtime::health::{Affected, HealthIssue};

/// Remembers since when.
#[derive(Default)]
pub(super) struct AbsentOwners(BTreeMap<PartitionGroup, Instant>);

impl AbsentOwners {
    pub(super) fn look(
        &mut self,
        view: &ClusterView,
        is_linked: impl Fn(&Member) -> bool,
        now: Instant,
    ) -> Vec<HealthIssue> {
        let is_member = view.own_epoch.0 > 0;
        let groups = (0..).map(PartitionGroup).zip(&view.owners).filter(|_| is_member);
        let absent: BTreeMap<_, _> = groups
            .filter_map(|(group, owner)| match owner {
                None => Some((group, "no owner is assigned".to_owned())),
                Some(owner) if owner.member == view.own || is_linked(&owner.member) => None,
                Some(owner) => {
                    Some((group, format!("the owner {} is unreachable from this broker", owner.member.id)))
                }
            })
            .collect();
        self.0.retain(|group, _| absent.contains_key(group));
        let troubles = absent.into_iter().map(|(group, reason)| {
            let since = *self.0.entry(group).or_insert(now);
            HealthIssue { affected: Affected::Group(group), since, reason }
        });
        troubles.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tidemill_cluster_api::GroupOwner;
    use tidemill_core::member::{Incarnation, MemberEpoch, MemberId, OwnerEpoch};

    fn member(id: &str) -> Member {
        Member { id: MemberId::new(id), incarnation: Incarnation(1) }
    }

    #[test]
    fn groups_without_an_owner_in_reach_are_told_since_it_went() {
        let owned_by = |id| Some(GroupOwner { member: member(id), epoch: OwnerEpoch(1) });
        let mut view = ClusterView {
            own: member("a"),
            own_epoch: MemberEpoch(0),
            members: BTreeMap::new(),
            owners: vec![owned_by("a"), owned_by("b"), owned_by("c"), None],
        };
        let is_linked = |member: &Member| member.id.as_str() == "b";
        let (start, mut absent) = (Instant::now(), AbsentOwners::default());
        assert_eq!(absent.look(&view, is_linked, start).len(), 0, "it has not joined");

        view.own_epoch = MemberEpoch(1);
        absent.look(&view, is_linked, start);
        let troubles = absent.look(&view, is_linked, start + Duration::from_secs(5));

        let told: Vec<_> =
            troubles.iter().map(|trouble| (trouble.affected, trouble.reason.as_str())).collect();
        let expected = [
            (Affected::Group(PartitionGroup(2)), "the owner c is unreachable from this broker"),
            (Affected::Group(PartitionGroup(3)), "no owner is assigned"),
        ];
        assert_eq!(told, expected);
        assert!(troubles.iter().all(|trouble| trouble.since == start));
        view.owners.truncate(2);
        assert_eq!(absent.look(&view, is_linked, start).len(), 0);
    }
}
