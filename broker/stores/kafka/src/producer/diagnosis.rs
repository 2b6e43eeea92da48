//! What the pump finds out about appends that wait for long, for people.

use super::stalls::Stall;
use std::time::Instant;
use tidemill_runtime::health::{Affected, HealthIssue};

/// What is known beside the fact that appends wait.
#[derive(Default)]
pub(super) struct Diagnosis {
    /// Why the last producer failed, and when.
    pub(super) failure: Option<(Instant, String)>,
    /// Partitions that stall.
    pub(super) stalls: Vec<Stall>,
    /// Partitions whose leader the producer does not know. Only looked for while some stall.
    pub(super) leaderless: Vec<i32>,
}

impl Diagnosis {
    /// Partitions stall, or none does any more.
    pub(super) fn note(&mut self, stalls: &[Stall]) {
        self.stalls = stalls.to_vec();
        if stalls.is_empty() {
            self.leaderless.clear();
        }
    }

    /// Completes `appends`, which began when the last append was committed: that some partition stalled before is a
    /// trouble of its own.
    pub(super) fn complete(&self, mut appends: HealthIssue) -> Vec<HealthIssue> {
        if let Some((failed, reason)) = &self.failure
            && *failed >= appends.since
        {
            appends.reason = format!("Kafka is not accepting pending appends: {reason}");
        }
        let alone = self.stalls.iter().filter(|stall| stall.since < appends.since);
        let mut troubles: Vec<_> = alone.map(Stall::trouble).collect();
        troubles.push(appends);
        troubles
    }
}

impl Stall {
    fn trouble(&self) -> HealthIssue {
        let reason = if self.is_writable {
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
        let stall = |partition, since| Stall { partition: Partition(partition), since, is_writable: false };
        let diagnosis = Diagnosis {
            failure: Some((at(5), "no permission".to_owned())),
            stalls: vec![stall(1, at(1)), stall(2, at(4))],
            leaderless: Vec::new(),
        };
        let waiting = |since| HealthIssue { since, ..HealthIssue::new(Affected::Appends, "they wait") };

        let nothing_since_3 = diagnosis.complete(waiting(at(3)));
        let one_at_6 = diagnosis.complete(waiting(at(6)));

        let affected = |troubles: &[HealthIssue]| troubles.iter().map(|it| it.affected).collect::<Vec<_>>();
        assert_eq!(affected(&nothing_since_3), [Affected::Partition(Partition(1)), Affected::Appends]);
        assert!(nothing_since_3[1].reason.ends_with("no permission"), "{nothing_since_3:?}");
        let both = [1, 2].map(|partition| Affected::Partition(Partition(partition)));
        assert_eq!(affected(&one_at_6), [both[0], both[1], Affected::Appends]);
        assert_eq!(one_at_6[2].reason, "they wait");
    }
}
