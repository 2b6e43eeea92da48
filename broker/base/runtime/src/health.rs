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
}

/// Something that does not work now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Trouble {
    pub affected: Affected,
    /// When it began.
    pub since: Instant,
    /// The cause, in plain words, without the time.
    pub reason: String,
}

impl Trouble {
    /// A trouble that begins at this moment.
    #[must_use]
    pub fn new(affected: Affected, reason: impl Into<String>) -> Self {
        Self { affected, since: Instant::now(), reason: reason.into() }
    }
}

/// The troubles that one part of the broker knows of. There is at most one for each [`Affected`].
#[derive(Debug, Default)]
pub struct Troubles(Mutex<BTreeMap<Affected, Trouble>>);

impl Troubles {
    /// Remembers a trouble until [`Self::end`]. If it was reported before, it keeps its beginning and gets the new reason.
    pub fn report(&self, trouble: Trouble) {
        let mut troubles = self.0.lock();
        let since = troubles.get(&trouble.affected).map_or(trouble.since, |known| known.since);
        troubles.insert(trouble.affected, Trouble { since, ..trouble });
    }

    /// `affected` works again.
    pub fn end(&self, affected: Affected) {
        self.0.lock().remove(&affected);
    }

    /// All that last.
    #[must_use]
    pub fn all(&self) -> Vec<Trouble> {
        self.0.lock().values().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn a_trouble_that_is_reported_again_keeps_its_beginning_and_tells_the_newest_reason() {
        let troubles = Troubles::default();
        let first = Trouble::new(Affected::Storage, "no answer");
        let later = Trouble {
            since: first.since + Duration::from_secs(5),
            ..Trouble::new(Affected::Storage, "refused")
        };

        troubles.report(first.clone());
        troubles.report(later);
        troubles.report(Trouble::new(Affected::Partition(Partition(3)), "damaged"));
        troubles.end(Affected::Partition(Partition(3)));

        assert_eq!(troubles.all(), [Trouble { reason: "refused".to_owned(), ..first }]);
    }
}
