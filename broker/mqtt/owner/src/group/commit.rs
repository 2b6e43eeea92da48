//! Batches state writes. One commit runs at a time, and includes all pending writes.

use super::job::Job;
use super::moving::StoredStep;
use super::partition_run::served_one;
use super::{End, Group};
use crate::backup::{Changes, ScanRequest};
use crate::stream_state::StreamWrites;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;
use tidemill_core::owner::effect::AfterCommit;
use tidemill_core::owner::partition::store::Counts;
use tidemill_core::partition::{Offset, Partition, PartitionGroup};
use tidemill_core::state::key::StateKey;
use tidemill_runtime::health::Affected;
use tidemill_store::queue_index::IndexWrite;
use tidemill_store::state::{Commit, CommitOutcome, StateWrite, StateWriter};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};
use tracing::warn;

/// How long a change that nobody waits for may stay unstored. With the spread, the tick and the delay of a peer's report,
/// it is at most 1 s.
const LAZY_COMMIT_DELAY: Duration = Duration::from_millis(600);
/// Each group adds another part of this time. Simultaneous commits of all groups would delay appends.
const LAZY_SPREAD_MS: u64 = 100;
/// How much later the counts of a partition are stored again for each cursor that was written. The next owner reads all that
/// is not compacted, so absent sessions may add no more than 5,000 records a second to it. What is not stored it counts again.
const CURSOR_PAUSE: Duration = Duration::from_micros(200);
/// After this time without a commit, a broker checks that it still owns the store.
const PROBE_INTERVAL: Duration = Duration::from_secs(3);
/// Pauses before a commit with an unknown outcome is repeated; the last one stays.
const UNKNOWN_PAUSES: [Duration; 4] = [
    Duration::from_millis(20),
    Duration::from_millis(100),
    Duration::from_millis(300),
    Duration::from_secs(1),
];

/// Who waits for a commit.
pub(super) enum CommitWaiter {
    /// An operation of the owner that is under way.
    Owner(AfterCommit),
    /// After this commit, the log may be trimmed to `floor`.
    Trim { partition: Partition, floor: Offset },
    /// The same for the backlog log.
    BacklogTrim { partition: Partition, floor: Offset },
    /// With this commit, everything is stored of a partition that was set back: it is served again.
    Rewound(Partition),
    /// This commit has the blocks of a step.
    Moved(Box<StoredStep>),
    /// A partition of a stream, or a backup.
    Stream(oneshot::Sender<()>),
}

/// Changes that are not committed yet.
#[derive(Default)]
pub(super) struct CommitQueue {
    writer: Option<Box<dyn StateWriter>>,
    pending: BTreeMap<(Partition, Bytes), Option<Bytes>>,
    waiters: Vec<CommitWaiter>,
    in_flight: Vec<CommitWaiter>,
    is_in_flight: bool,
    changed_at: Option<Instant>,
    /// When an idle group must commit to check its ownership.
    probe_at: Option<Instant>,
    repeats: usize,
    scan: Option<ScanRequest>,
    /// One for each running scan.
    scan_changes: Vec<Weak<Changes>>,
    /// [`LAZY_COMMIT_DELAY`] with the spread of this group.
    lazy: Duration,
}

impl CommitQueue {
    pub(super) fn new(group: PartitionGroup) -> Self {
        // The factor gives distant values to groups with close numbers.
        let spread = Duration::from_millis(u64::from(group.0) * 61 % LAZY_SPREAD_MS);
        Self { lazy: LAZY_COMMIT_DELAY + spread, ..Self::default() }
    }

    /// Sets the writer of a group that is open.
    pub(super) fn set_writer(&mut self, writer: Box<dyn StateWriter>) {
        self.writer = Some(writer);
    }

    /// Stores or deletes `key` with the next commit; a later write of the same key replaces this one.
    pub(super) fn write(&mut self, partition: Partition, key: &StateKey, value: Option<Bytes>) {
        self.pending.insert((partition, key.encode()), value);
    }

    /// The next commit, with everything written before this call, begins at once and calls `waiter`.
    pub(super) fn wait(&mut self, waiter: CommitWaiter) {
        self.waiters.push(waiter);
    }

    /// Stores all of it with the next commit, which begins at once.
    pub(super) fn write_for_stream(&mut self, StreamWrites { writes, committed }: StreamWrites) {
        self.pending.extend(writes.into_iter().map(|write| ((write.partition, write.key), write.value)));
        self.wait(CommitWaiter::Stream(committed));
    }

    pub(super) fn commit_for_backup(&mut self, scan: Option<ScanRequest>, committed: oneshot::Sender<()>) {
        self.scan = scan.or(self.scan.take());
        self.wait(CommitWaiter::Stream(committed));
    }

    fn record_for_scans(&mut self, commit: &Commit) {
        self.scan_changes.retain(|changes| {
            let writes =
                commit.writes.iter().map(|write| ((write.partition, write.key.clone()), write.value.clone()));
            changes.upgrade().map(|changes| changes.lock().extend(writes)).is_some()
        });
    }

    /// Makes a commit due soon, whatever is pending.
    pub(super) fn store_soon(&mut self) {
        self.changed_at.get_or_insert_with(Instant::now);
    }

    /// When the next commit begins although nobody waits for it; `None` if none is planned, or one is in flight.
    pub(super) fn due_at(&self) -> Option<Instant> {
        self.changed_at.filter(|_| !self.is_in_flight).map(|since| since + self.lazy).or(self.probe_at)
    }

    /// Whether a commit begins within the lazy delay. A probe can be later.
    pub(super) fn is_scheduled(&self) -> bool {
        self.changed_at.is_some() && !self.is_in_flight
    }

    /// Drops all waiters without calling them.
    pub(super) fn drop_waiters(&mut self) {
        self.waiters.clear();
        self.in_flight.clear();
    }
}

impl Group {
    /// Only a commit detects that another installation has fenced this one. It opens all groups, so one of them checks.
    /// On Kafka, these commits also show that this installation is running.
    fn plan_probe(&mut self) {
        if self.group == PartitionGroup(0)
            && self.commits.writer.is_some()
            && self.parts.context.can_be_replaced()
        {
            self.commits.probe_at.get_or_insert_with(|| Instant::now() + PROBE_INTERVAL);
        }
    }

    /// Begins a commit if one is due and none is under way.
    pub(super) fn start_commit(&mut self) {
        let mut partitions = self.owner.partitions();
        let is_changed = !self.commits.pending.is_empty()
            || partitions
                .any(|owned| owned.is_stored() && (owned.queues.is_dirty() || owned.queues.is_counted()));
        drop(partitions);
        if is_changed && self.commits.changed_at.is_none() {
            self.commits.changed_at = Some(Instant::now());
        }
        self.plan_probe();
        let is_due = self.commits.due_at().is_some_and(|at| at <= Instant::now());
        if self.commits.is_in_flight || (self.commits.waiters.is_empty() && !is_due) {
            return;
        }
        let Some(mut writer) = self.commits.writer.take() else { return };
        if let Some(ScanRequest { changes, scan }) = self.commits.scan.take() {
            self.commits.scan_changes.push(changes);
            drop(scan.send(writer.scan()));
        }
        (self.commits.changed_at, self.commits.probe_at) = (None, None);
        let commit = self.collect(Counts::Left);
        self.commits.in_flight = std::mem::take(&mut self.commits.waiters);
        self.commits.is_in_flight = true;
        self.push_commit(writer, commit, Duration::ZERO);
    }

    fn push_commit(&mut self, mut writer: Box<dyn StateWriter>, commit: Commit, pause: Duration) {
        self.jobs.push(async move {
            if !pause.is_zero() {
                sleep(pause).await;
            }
            let outcome = writer.commit(commit.clone()).await;
            Job::Committed { writer, commit, outcome }
        });
    }

    /// Everything to store; counts only if they are due, or `least` says so. The index blocks go with the offset that a
    /// partition is processed to, because they end at or below it.
    fn collect(&mut self, least: Counts) -> Commit {
        let mut index = Vec::new();
        let now = Instant::now();
        let partitions: Vec<Partition> = self.runs.keys().copied().collect();
        for partition in partitions {
            let Some(run) = self.runs.get_mut(&partition) else { continue };
            let counts = if now >= run.counts_due_at { Counts::Stored } else { least };
            let mut pause = Duration::ZERO;
            let write = |key: &StateKey, value| {
                pause += CURSOR_PAUSE;
                self.commits.write(partition, key, value);
            };
            if self.owner.store_cursors(partition, counts, write) {
                run.counts_due_at = now + pause.max(LAZY_COMMIT_DELAY);
                index.extend(self.complete(partition));
            }
            self.owner.store_partition(partition);
        }
        self.carry_out();
        let writes = std::mem::take(&mut self.commits.pending)
            .into_iter()
            .map(|((partition, key), value)| StateWrite { partition, key, value })
            .collect();
        Commit { writes, index }
    }

    /// All cursors of a partition are stored with this commit. Returns what it changes in the index.
    fn complete(&mut self, partition: Partition) -> Vec<IndexWrite> {
        let has_index = self.parts.state.index().is_some();
        let Some(mut served) = served_one(&mut self.owner, &mut self.runs, partition) else {
            self.commits.wait(CommitWaiter::Rewound(partition));
            return has_index.then_some(IndexWrite::Clear { partition }).into_iter().collect();
        };
        let blocks = served.owned.queues.take_blocks().into_iter();
        let mut index: Vec<_> = blocks.map(|block| IndexWrite::Block { partition, block }).collect();
        if let Some(floor) = served.take_trim_floor() {
            index.extend(has_index.then_some(IndexWrite::Trim { partition, floor }));
            self.commits.wait(CommitWaiter::Trim { partition, floor });
        }
        self.commits
            .waiters
            .extend(served.run.moving.take_waiter().into_iter().chain(served.take_backlog_trim()));
        index
    }

    /// A commit ended: calls its waiters, repeats it, or ends the group.
    pub(super) fn handle_commit_outcome(
        &mut self,
        writer: Box<dyn StateWriter>,
        commit: Commit,
        outcome: CommitOutcome,
    ) {
        match outcome {
            CommitOutcome::Committed => {
                self.parts.metrics.commits.inc();
                if self.commits.repeats > 0 {
                    self.parts.troubles.end(Affected::Group(self.group));
                }
                self.commits.repeats = 0;
                self.commits.record_for_scans(&commit);
                self.commits.is_in_flight = false;
                self.commits.writer = Some(writer);
                for waiter in std::mem::take(&mut self.commits.in_flight) {
                    self.call(waiter);
                }
            }
            CommitOutcome::Unknown => {
                self.parts.metrics.commits_unknown.inc();
                // Repeated until the outcome is known: only that answers the waiters. Whoever asked has a time limit of
                // its own.
                let pause = UNKNOWN_PAUSES[self.commits.repeats.min(UNKNOWN_PAUSES.len() - 1)];
                self.commits.repeats += 1;
                warn!(
                    group = self.group.0,
                    repeats = self.commits.repeats,
                    "commit outcome is unknown; retrying"
                );
                self.report("cannot store the state: commits are not being confirmed".to_owned());
                self.push_commit(writer, commit, pause);
            }
            CommitOutcome::Fenced => {
                self.rollback.has_lost_state = writer.has_lost_state();
                self.end = Some(End::Fenced);
            }
        }
    }

    fn call(&mut self, waiter: CommitWaiter) {
        if !self.parts.validity.is_valid() {
            self.end = Some(End::Invalid);
            return;
        }
        match waiter {
            CommitWaiter::Owner(after) => {
                self.owner.handle_committed(after);
                self.carry_out();
            }
            CommitWaiter::Trim { partition, floor } => self.start_trim(partition, floor),
            CommitWaiter::Rewound(partition) => self.serve_again(partition, 0),
            CommitWaiter::BacklogTrim { partition, floor } => self.start_backlog_trim(partition, floor),
            CommitWaiter::Moved(step) => self.handle_move_stored(*step),
            CommitWaiter::Stream(committed) => drop(committed.send(())),
        }
    }

    /// Stores the last changes of a group that stops. Tries only once.
    pub(super) async fn commit_last(&mut self) {
        use futures::StreamExt;
        while self.commits.is_in_flight {
            match self.jobs.running.next().await {
                Some(Job::Committed { writer, outcome: CommitOutcome::Committed, .. }) => {
                    self.commits.is_in_flight = false;
                    self.commits.writer = Some(writer);
                }
                Some(Job::Committed { writer, .. }) => {
                    self.rollback.has_lost_state = writer.has_lost_state();
                    return;
                }
                None => return,
                Some(_) => {}
            }
        }
        let Some(mut writer) = self.commits.writer.take() else { return };
        if !self.parts.validity.is_valid() {
            return;
        }
        self.owner.partitions().for_each(|owned| owned.hand_over());
        let commit = self.collect(Counts::Stored);
        match writer.commit(commit).await {
            CommitOutcome::Committed => self.parts.metrics.commits.inc(),
            // What is not stored is delivered again by the next owner.
            CommitOutcome::Unknown => {}
            CommitOutcome::Fenced => self.rollback.has_lost_state = writer.has_lost_state(),
        }
    }
}
