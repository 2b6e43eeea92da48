//! Whether the reports of some brokers cover the partition groups that were asked about.

use crate::query::Failure;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use tidemill_core::member::MemberId;

/// The answer of an owner.
#[derive(Serialize, Deserialize)]
pub(crate) struct Report<T> {
    /// The partition groups that the broker owned before and after it read the content.
    pub(super) covers: Vec<u16>,
    pub(super) content: T,
}

/// The partition groups that no report covers, by their owner and its failure; `None` for those without an owner.
#[derive(Debug)]
pub(super) struct Gaps(BTreeMap<Option<(MemberId, Failure)>, Vec<u16>>);

/// The contents of `reports`, if they cover all partition groups of `owners`.
pub(super) fn complete<T>(
    owners: BTreeMap<u16, Option<MemberId>>,
    reports: BTreeMap<MemberId, Result<Report<T>, Failure>>,
) -> Result<Vec<T>, Gaps> {
    let is_covered = |group| reports.values().flatten().any(|report| report.covers.contains(&group));
    let mut gaps: BTreeMap<_, Vec<u16>> = BTreeMap::new();
    for (group, owner) in owners.into_iter().filter(|(group, _)| !is_covered(*group)) {
        let cause = owner.map(|owner| match reports.get(&owner) {
            Some(Err(failure)) => (owner, *failure),
            Some(Ok(_)) | None => (owner, Failure::NotServing),
        });
        gaps.entry(cause).or_default().push(group);
    }
    if !gaps.is_empty() {
        return Err(Gaps(gaps));
    }
    Ok(reports.into_values().flatten().map(|report| report.content).collect())
}

impl fmt::Display for Gaps {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let gaps = self.0.iter().map(|(cause, groups)| {
            let groups = groups.iter().map(u16::to_string).collect::<Vec<_>>().join(", ");
            match cause {
                Some((owner, failure)) => format!("partition groups {groups}: {owner} {failure}"),
                None => format!("partition groups {groups}: no owner"),
            }
        });
        formatter.write_str(&gaps.collect::<Vec<_>>().join("; "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `a` reports on `covers`, `b` cannot be reached.
    fn outcome(owners: &[Option<&str>], covers: &[u16]) -> Result<Vec<char>, String> {
        let owners = (0..).zip(owners.iter().map(|owner| owner.map(MemberId::new))).collect();
        let of_a = Report { covers: covers.to_vec(), content: 'a' };
        let reports = [(MemberId::new("a"), Ok(of_a)), (MemberId::new("b"), Err(Failure::Unreachable))];
        complete(owners, reports.into()).map_err(|gaps| gaps.to_string())
    }

    #[test]
    fn every_group_that_is_left_out_is_named_with_its_cause() {
        let gaps = outcome(&[Some("a"), Some("b"), None, Some("b"), Some("a")], &[0]).unwrap_err();

        let handed_over = format!("partition groups 4: a {}", Failure::NotServing);
        let expected =
            ["partition groups 2: no owner", &handed_over, "partition groups 1, 3: b is unreachable"];
        assert_eq!(gaps, expected.join("; "));
    }

    #[test]
    fn a_group_counts_also_if_another_broker_than_the_expected_one_reports_on_it() {
        assert_eq!(outcome(&[Some("a"), Some("b"), None], &[0, 1, 2]), Ok(vec!['a']));
    }
}
