//! What the pump finds out about appends that wait for long, for people.

use super::watch::Standstill;
use std::time::Instant;
use tidemill_runtime::health::{Affected, HealthIssue};

/// What is known beside the fact that appends wait.
#[derive(Default)]
pub(super) struct Findings {
    /// Why the last producer failed, and when.
    pub(super) failure: Option<(Instant, String)>,
    /// Partitions that stand still.
    pub(super) standstills: Vec<Standstill>,
    /// Partitions whose leader the producer does not know. Only looked for while some stand still.
    pub(super) leaderless: Vec<i32>,
}

impl Findings {
    /// Partitions stand still, or none does any more.
    pub(super) fn note(&mut self, standstills: &[Standstill]) {
        self.standstills = standstills.to_vec();
        if standstills.is_empty() {
            self.leaderless.clear();
        }
    }

    /// Completes `appends`, which began when the last append was committed: that some partition stood still before is a
    /// trouble of its own.
    pub(super) fn complete(&self, mut appends: HealthIssue) -> Vec<HealthIssue> {
        if let Some((failed, reason)) = &self.failure
            && *failed >= appends.since
        {
            appends.reason = format!("Kafka is not accepting pending appends: {reason}");
        }
        let alone = self.standstills.iter().filter(|standstill| standstill.since < appends.since);
        let mut troubles: Vec<_> = alone.map(Standstill::trouble).collect();
        troubles.push(appends);
        troubles
    }
}

impl Standstill {
    fn trouble(&self) -> HealthIssue {
        let reason = if self.is_taking {
            "appends are stalled although Kafka is accepting writes; the producer will be recreated"
        } else {
            "appends are waiting for a reachable Kafka leader with enough in-sync replicas"
        };
        HealthIssue {
            affected: Affected::Partition(self.partition),
            since: self.since,
            reason: reason.to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tidemill_core::partition::Partition;

    #[test]
    fn a_partition_that_waits_alone_is_named_and_a_failure_is_the_reason_until_something_is_committed() {
        let began = Instant::now();
        let at = |seconds| began + Duration::from_secs(seconds);
        let standstill =
            |partition, since| Standstill { partition: Partition(partition), since, is_taking: false };
        let findings = Findings {
            failure: Some((at(5), "no permission".to_owned())),
            standstills: vec![standstill(1, at(1)), standstill(2, at(4))],
            leaderless: Vec::new(),
        };
        let waiting = |since| HealthIssue { since, ..HealthIssue::new(Affected::Appends, "they wait") };

        let nothing_since_3 = findings.complete(waiting(at(3)));
        let one_at_6 = findings.complete(waiting(at(6)));

        let affected = |troubles: &[HealthIssue]| troubles.iter().map(|it| it.affected).collect::<Vec<_>>();
        assert_eq!(affected(&nothing_since_3), [Affected::Partition(Partition(1)), Affected::Appends]);
        assert!(nothing_since_3[1].reason.ends_with("no permission"), "{nothing_since_3:?}");
        let both = [1, 2].map(|partition| Affected::Partition(Partition(partition)));
        assert_eq!(affected(&one_at_6), [both[0], both[1], Affected::Appends]);
        assert_eq!(one_at_6[2].reason, "they wait");
    }
}
