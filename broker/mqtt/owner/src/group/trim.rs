//! Deletes records that no queue needs. The state that allows the deletion is committed first.

use super::Group;
use super::job::Job;
use super::partition_run::{ServedPartition, served};
use crate::parts::OwnerParts;
use std::collections::VecDeque;
use std::time::Duration;
use tidemill_core::claims::{Claim, Claims, Holder};
use tidemill_core::partition::{Offset, Partition};
use tidemill_store::ReadError;
use tokio::time::Instant;
use tracing::field::display;
use tracing::{debug, warn};

/// Records after which the trim floor of a partition is computed again.
const RECORDS: Offset = 10_000;

/// How long a cluster keeps its records at least: a dead broker is noticed and its publishes are searched for within that.
const CLUSTER_LAG: Duration = Duration::from_secs(600);

/// Keeps the newest records: QoS 2 publishes whose outcome is not stored yet are among them.
pub(super) struct TrimLag {
    /// The head at least the lag ago.
    settled: Offset,
    /// Later heads, an interval apart, and when they were seen.
    later: VecDeque<(Instant, Offset)>,
}

impl TrimLag {
    pub(super) fn new(floor: Offset, head: Offset) -> Self {
        Self { settled: floor, later: [(Instant::now(), head)].into() }
    }

    fn pass(&mut self, head: Offset, parts: &OwnerParts) {
        let lag = if parts.has_peers { CLUSTER_LAG } else { parts.trim_interval };
        while let Some(&(at, seen)) = self.later.front()
            && at.elapsed() >= lag
        {
            self.settled = seen;
            self.later.pop_front();
        }
        if self.later.back().is_none_or(|(at, _)| at.elapsed() >= parts.trim_interval) {
            self.later.push_back((Instant::now(), head));
        }
    }
}

impl ServedPartition<'_> {
    /// The trim floor to store with this commit, when the partition is due and the floor has risen.
    pub(super) fn take_trim_floor(&mut self) -> Option<Offset> {
        if !std::mem::take(&mut self.run.is_trim_due) {
            return None;
        }
        let floor = self.claims().floor();
        self.owned.raise_trim_floor(floor).then_some(floor)
    }

    /// Who still needs records of the partition.
    fn claims(&self) -> Claims {
        let queues = &self.owned.queues;
        let unsettled = Claim { holder: Holder::UnsettledPublishes, from: self.run.trim_lag.settled };
        Claims::below(queues.head()).with(queues.claim()).with([unsettled])
    }

    /// Whether the trim floor has risen. It is computed only after [`RECORDS`] records or after an interval, because
    /// that visits every active queue. The interval counts even if nothing new is read, because acknowledgements alone can
    /// raise the floor.
    fn is_trim_worth_it(&mut self, parts: &OwnerParts) -> bool {
        let (at, seen) = self.run.trim_seen;
        let head = self.owned.queues.head();
        if head - seen >= RECORDS || at.elapsed() >= parts.trim_interval {
            self.run.trim_seen = (Instant::now(), head);
            self.run.trim_lag.pass(head, parts);
            let claims = self.claims();
            self.run.is_trim_due = claims.floor() > self.owned.stored().trim_floor
                && !parts.backups.is_held(parts.partitioning.group_of(self.run.partition));
            let held_by = claims.lowest().map(|claim| display(&claim.holder));
            debug!(partition = self.run.partition.0, floor = claims.floor(), held_by, "trim point computed");
        }
        self.run.is_trim_due
    }

    /// When the floor is next computed; in the past if that is due.
    pub(super) fn next_trim_look(&self, interval: Duration) -> Instant {
        let (at, seen) = self.run.trim_seen;
        let is_now = self.run.is_trim_due || self.owned.queues.head() - seen >= RECORDS;
        if is_now { at } else { at + interval }
    }
}

impl Group {
    /// Makes a commit due when a partition can be trimmed.
    pub(super) fn plan_trims(&mut self) {
        for mut served in served(&mut self.owner, &mut self.runs) {
            if served.is_trim_worth_it(&self.parts) {
                self.commits.store_soon();
            }
        }
    }

    /// The floor is stored: trims the log.
    pub(super) fn start_trim(&mut self, partition: Partition, floor: Offset) {
        if self.owner.served(partition).is_none() {
            // Its log may have lost its end since, and new records below the floor.
            return;
        }
        if self.parts.backups.is_held(self.group) {
            // The next trim includes these records.
            return;
        }
        let trimmed = self.parts.log.trim(partition, floor);
        self.jobs.push(async move { Job::Trimmed { partition, result: trimmed.await } });
    }

    /// The log was trimmed; after an error, it keeps more than it must until the next time.
    pub(super) fn handle_trimmed(&mut self, partition: Partition, result: Result<(), ReadError>) {
        match result {
            Ok(()) => debug!(partition = partition.0, "message log trimmed"),
            // The text of this error is about reading.
            Err(ReadError::Unavailable { reason, .. }) => {
                warn!(partition = partition.0, error = reason, "cannot trim the message log");
            }
            Err(error) => warn!(partition = partition.0, %error, "cannot trim the message log"),
        }
    }
}
