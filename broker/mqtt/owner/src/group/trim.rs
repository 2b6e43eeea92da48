//! Deletes records that no queue needs. The state that allows the deletion is committed first.

use super::Group;
use super::job::Job;
use super::lost_state::append_filler;
use super::partition_run::{ServedPartition, served, served_one};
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

    /// No search needs the records below this offset.
    pub(super) fn settled(&self) -> Offset {
        self.settled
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

/// Since when a log has ended at `head`. `None` if its last record is the filler of an idle segment.
#[derive(Default)]
pub(super) struct IdleLog {
    head: Offset,
    since: Option<Instant>,
}

impl ServedPartition<'_> {
    /// Raises the trim floor if that is due. Returns how far the message log can be trimmed after this commit, if that has
    /// risen.
    pub(super) fn take_trim_floor(&mut self) -> Option<Offset> {
        if std::mem::take(&mut self.run.is_trim_due) {
            self.owned.raise_trim_floor(self.claims().floor());
        }
        Some(self.owned.stored().log_floor()).filter(|floor| *floor > self.run.trimmed_to)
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
            let stored = self.owned.stored();
            self.run.is_trim_due = (claims.floor() > stored.trim_floor
                || stored.log_floor() > self.run.trimmed_to)
                && !parts.backups.is_held(parts.partitioning.group_of(self.run.partition));
            let held_by = claims.lowest().map(|claim| display(&claim.holder));
            debug!(partition = self.run.partition.0, floor = claims.floor(), held_by, "trim point computed");
        }
        self.run.is_trim_due
    }

    /// Appends a filler record to a log that has been trimmed and idle for long, so that the store deletes its last segment.
    pub(super) fn end_idle_segment(&mut self, parts: &OwnerParts) {
        let (head, idle) = (self.owned.queues.head(), &mut self.run.idle_log);
        if head > idle.head {
            *idle = IdleLog { head, since: Some(Instant::now()) };
        }
        let is_old = |since: Instant| parts.log.segment_age().is_some_and(|age| since.elapsed() > age);
        if self.run.trimmed_to >= head && idle.since.is_some_and(is_old) {
            *idle = IdleLog { head: head + 1, since: None };
            append_filler(parts, self.run.partition);
        }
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
        // The log of a rejected partition may have lost its end since, and new records below the floor.
        let Some(served) = served_one(&mut self.owner, &mut self.runs, partition) else { return };
        if self.parts.backups.is_held(self.group) {
            // The next trim includes these records.
            return;
        }
        served.run.trimmed_to = floor;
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
