//! What keeps users from being served although the broker runs: Kafka does not answer, appends wait, a partition is refused.
//! Whoever meets such a trouble reports it; people read it in the status, and a broker that alone cannot reach Kafka gives
//! its partition groups away.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Instant;
use tidemill_core::partition::{Partition, PartitionGroup};

/// Who or what is affected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Affected {
    /// The storage as a whole: it does not answer.
    Storage,
    /// Topics in Kafka: they are missing, or keep records less safely than they must.
    Topics,
    /// Appends: some wait, and none is committed.
    Appends,
    /// The membership: this broker cannot renew its lease, join, or take over from other brokers.
    Membership,
    /// The queues of a group: they are not served, or cannot store their progress.
    Group(PartitionGroup),
    /// A partition: it is refused, or cannot be read or written.
    Partition(Partition),
    /// The clock of this machine: it differs from the cluster's time.
    Clock,
    /// Certificates, users or rules: a file is broken, or a service does not answer.
    Access,
    /// The process is above its watermark.
    Memory,
    /// Streams, which the reason names.
    Streams,
    /// The config file: it is invalid, or a changed key needs a restart.
    Config,
    /// Bridges, which the reason names. Their targets never affect readiness or ownership.
    Bridges,
    /// The last backup has failed.
    Backups,
}

/// A current problem of the broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HealthIssue {
    pub affected: Affected,
    /// When it began.
    pub since: Instant,
    /// The cause, in plain words, without the time.
    pub reason: String,
}

impl HealthIssue {
    /// A health issue that starts at the current time.
    #[must_use]
    pub fn new(affected: Affected, reason: impl Into<String>) -> Self {
        Self { affected, since: Instant::now(), reason: reason.into() }
    }
}

/// The health issues of one component. There is at most one for each [`Affected`].
#[derive(Debug, Default)]
pub struct HealthIssues(Mutex<BTreeMap<Affected, HealthIssue>>);

impl HealthIssues {
    /// Stores an issue until [`Self::end`]. A repeated report updates the reason and keeps the start time.
    pub fn report(&self, issue: HealthIssue) {
        let mut issues = self.0.lock();
        let since = issues.get(&issue.affected).map_or(issue.since, |known| known.since);
        issues.insert(issue.affected, HealthIssue { since, ..issue });
    }

    /// `affected` works again.
    pub fn end(&self, affected: Affected) {
        self.0.lock().remove(&affected);
    }

    /// All current issues.
    #[must_use]
    pub fn all(&self) -> Vec<HealthIssue> {
        self.0.lock().values().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn a_trouble_that_is_reported_again_keeps_its_beginning_and_tells_the_newest_reason() {
        let issues = HealthIssues::default();
        let first = HealthIssue::new(Affected::Storage, "no answer");
        let later = HealthIssue {
            since: first.since + Duration::from_secs(5),
            ..HealthIssue::new(Affected::Storage, "refused")
        };

        issues.report(first.clone());
        issues.report(later);
        issues.report(HealthIssue::new(Affected::Partition(Partition(3)), "damaged"));
        issues.end(Affected::Partition(Partition(3)));

        assert_eq!(issues.all(), [HealthIssue { reason: "refused".to_owned(), ..first }]);
    }
}
