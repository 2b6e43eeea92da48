//! Health issues of this broker's membership.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tidemill_core::member::MemberId;
use tidemill_core::partition::PartitionGroup;
use tidemill_membership::hold::status::HoldStatus;
use tidemill_membership::lease::LeaseKey;

/// A single fencing can be a late notice of a failover. This many in a row, for one group, are not.
const FENCINGS_SUSPICIOUS: u32 = 3;
/// A fencing is forgotten after this time without another one.
const FENCING_COUNTS: Duration = Duration::from_secs(120);

/// The fencings of groups whose Leases named this broker: their number and the time of the last one.
#[derive(Default)]
pub(super) struct Fencings(Mutex<BTreeMap<PartitionGroup, (u32, Instant)>>);

impl Fencings {
    pub(super) fn record(&self, group: PartitionGroup, now: Instant) {
        let mut groups = self.0.lock();
        groups.retain(|_, (_, last)| now < *last + FENCING_COUNTS);
        let (count, last) = groups.entry(group).or_insert((0, now));
        (*count, *last) = (count.saturating_add(1), now);
    }

    fn are_repeated(&self, now: Instant) -> bool {
        self.0
            .lock()
            .values()
            .any(|(count, last)| *count >= FENCINGS_SUSPICIOUS && now < *last + FENCING_COUNTS)
    }
}

/// The most important issue, if there is one.
pub(super) fn membership_issue(status: &HoldStatus, fencings: &Fencings, now: Instant) -> Option<String> {
    let names = |members: &[MemberId]| members.iter().map(MemberId::as_str).collect::<Vec<_>>().join(", ");
    if status.holding_for.is_some() {
        Some("this broker cannot renew its Lease; it keeps serving until membership.holdLimitSecs".to_owned())
    } else if let Some(key) = &status.missing_lease {
        let lease = match key {
            LeaseKey::Member(member) => format!("the Lease of {member}"),
            LeaseKey::Group(group) => format!("the Lease of partition group {}", group.0),
            LeaseKey::View => "the view Lease".to_owned(),
        };
        Some(format!("{lease} does not exist; start the operator, or run tidemill-operator leases"))
    } else if !status.unreached.is_empty() {
        Some(format!("this broker cannot join, because it has no peer link to {}", names(&status.unreached)))
    } else if !status.blocked_expiries.is_empty() {
        Some(format!(
            "the Leases of {} are not renewed, and too few brokers remain to agree on a failover",
            names(&status.blocked_expiries)
        ))
    } else if fencings.are_repeated(now) {
        Some(
            "partition groups are fenced repeatedly while this broker holds their Leases; check whether another \
             cluster uses the same Kafka topic prefix, Valkey prefix, PostgreSQL schema or HBase table"
                .to_owned(),
        )
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_repeated_fencing_of_one_group_is_an_issue_and_it_ends_by_itself() {
        let (start, fencings) = (Instant::now(), Fencings::default());
        let at = |secs| start + Duration::from_secs(secs);
        let issue = |secs| membership_issue(&HoldStatus::default(), &fencings, at(secs));
        (0..4).for_each(|group| fencings.record(PartitionGroup(group), at(0)));
        fencings.record(PartitionGroup(0), at(10));
        assert_eq!(issue(10), None);

        fencings.record(PartitionGroup(0), at(20));

        assert!(issue(21).unwrap().contains("same Kafka topic prefix"));
        assert_eq!(issue(140), None);
    }

    #[test]
    fn a_broker_that_cannot_join_names_the_peers_that_it_does_not_reach() {
        let unreached = vec![MemberId::new("demo-0"), MemberId::new("demo-1")];
        let status = HoldStatus { unreached, ..HoldStatus::default() };

        let issue = membership_issue(&status, &Fencings::default(), Instant::now());

        assert!(issue.unwrap().ends_with("no peer link to demo-0, demo-1"));
    }
}
