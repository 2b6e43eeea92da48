//! Moves the old records that queues need to the backlog log, so that the message log can be trimmed.
//!
//! A *pass* copies the queues, and then takes steps in its own task. Each step writes blocks. The group commits them
//! with all cursors, and only then trims the message log and starts the next step.

mod pass;

pub(super) use pass::{Pass, PassError, Plan, Step};

use super::Group;
use super::commit::CommitWaiter;
use super::job::{Job, Jobs};
use super::partition_run::{ServedPartition, served, served_one};
use crate::parts::OwnerParts;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tidemill_core::moved::MovedBlocks;
use tidemill_core::moved::rewrite::Peak;
use tidemill_core::partition::{Offset, Partition};
use tidemill_core::queue::partition::QueueSlot;
use tidemill_core::transfer::SourceQueue;
use tidemill_store::{ReadError, ReadFault};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::{debug, error, warn};

/// The passes of a partition in the time after which a record is moved.
const PASSES_PER_AGE: u32 = 8;

pub(super) struct Moving {
    stage: Stage,
    /// When the partition was opened, or the last pass has started.
    started: Instant,
    peak: Peak,
    /// The offset of a corrupt record at which a pass has failed.
    corrupt_at: Option<Offset>,
}

enum Stage {
    Idle,
    Copying {
        plan: Plan,
        next: QueueSlot,
        queues: Vec<SourceQueue>,
    },
    /// A step or its commit is running, or the pass waits for its permit.
    Running {
        ticket: u64,
    },
    Unstored(Box<StoredStep>),
}

/// What follows the commit of a step.
pub(super) struct StoredStep {
    partition: Partition,
    ticket: u64,
    next: Option<Pass>,
}

impl Moving {
    pub(super) fn new(moved: &MovedBlocks) -> Self {
        Self { stage: Stage::Idle, started: Instant::now(), peak: Peak::of(moved), corrupt_at: None }
    }

    /// Ends the pass, and returns its permit.
    pub(super) fn cancel(&mut self) {
        self.stage = Stage::Idle;
    }

    /// Call it for a commit that has all cursors.
    pub(super) fn take_waiter(&mut self) -> Option<CommitWaiter> {
        let Stage::Unstored(step) = &self.stage else { return None };
        let running = Stage::Running { ticket: step.ticket };
        match std::mem::replace(&mut self.stage, running) {
            Stage::Unstored(step) => Some(CommitWaiter::Moved(step)),
            Stage::Idle | Stage::Copying { .. } | Stage::Running { .. } => None,
        }
    }

    fn is_running(&self, of: u64) -> bool {
        matches!(self.stage, Stage::Running { ticket } if ticket == of)
    }
}

impl ServedPartition<'_> {
    fn change_moved<T>(&mut self, change: impl FnOnce(&mut MovedBlocks) -> T) -> T {
        let result = self.owned.change_moved(change);
        self.run.log.set_moved(self.owned.moved().clone());
        result
    }

    /// Counts the moved messages that were deleted externally. The queues continue after them.
    pub(super) fn lose_missing_blocks(&mut self) {
        for Range { start: first, end } in self.run.log.take_lost() {
            error!(
                partition = self.run.partition.0,
                first, end, "messages lost: they are no longer in the backlog log"
            );
            if self.owned.moved().since(first).next().is_some_and(|block| block.offsets == (first..end)) {
                self.change_moved(|moved| moved.remove(first..end));
            }
            self.owned.queues.handle_skipped(first, end);
        }
    }

    /// Removes the blocks that all queues have passed, and starts a pass if one is due.
    pub(super) fn plan_move(&mut self, age: Duration, parts: &OwnerParts, jobs: &mut Jobs) {
        let floor = self.owned.queues.floor().max(self.owned.queues.log_start());
        for block in self.change_moved(|moved| moved.remove(0..floor)) {
            self.run.moving.peak.subtract(&block);
            self.run.backlog_trim.is_due = true;
        }
        let (moving, moved) = (&mut self.run.moving, self.owned.moved());
        let boundary = moved.boundary();
        let is_rewrite = floor < boundary
            && moving.peak.is_rewrite_due(moved, self.owned.queues.moved_backlog())
            && moving.corrupt_at.is_none_or(|at| !(floor..boundary).contains(&at));
        let from = if is_rewrite { floor } else { floor.max(boundary) };
        // A pass that fails has written its last blocks in vain, so the next one ends before the corrupt record.
        let corrupt_at = moving.corrupt_at.filter(|at| *at > from).unwrap_or(Offset::MAX);
        let offsets = from..self.run.trim_lag.settled().min(corrupt_at).max(boundary);
        if offsets.is_empty()
            || !matches!(moving.stage, Stage::Idle)
            || moving.started.elapsed() < age / PASSES_PER_AGE
        {
            return;
        }
        let (age_ms, damaged_below) =
            (u64::try_from(age.as_millis()).unwrap_or(u64::MAX), self.run.may_be_damaged_below);
        let is_base = is_rewrite || moved.first_position().is_none();
        let (partition, ticket, permits) =
            (self.run.partition, jobs.next_ticket(), Arc::clone(&parts.read_budget.moves));
        (moving.stage, moving.started) = (Stage::Running { ticket }, Instant::now());
        jobs.push(async move {
            permits.acquire_owned().await.map_or(Job::Nothing, |permit| {
                let plan = Plan { offsets, boundary, age_ms, is_base, damaged_below, _permit: permit };
                Job::MayMove { partition, ticket, plan }
            })
        });
    }

    fn handle_failed_step(&mut self, error: &PassError, parts: &OwnerParts) {
        match error {
            // The queues have passed the records, and this owner has trimmed them.
            PassError::Read(ReadError::OutOfRange { offset, start, .. })
                if offset < start && *start <= self.run.trimmed_to =>
            {
                return;
            }
            PassError::Read(ReadError::Damaged { offset, .. }) | PassError::Corrupt { offset, .. } => {
                self.run.moving.corrupt_at = Some(*offset);
            }
            PassError::Read(error) => {
                if let ReadFault::Deleted { start } = parts.log.capabilities().classify(error) {
                    return self.lose_below(start);
                }
            }
            PassError::Write(_) => {}
        }
        warn!(partition = self.run.partition.0, %error, "cannot move old messages to the backlog log");
    }

    /// Copies the next queues for a pass. Returns whether more remain.
    fn copy_queues(&mut self, parts: &Arc<OwnerParts>, jobs: &mut Jobs) -> bool {
        let Stage::Copying { plan, next, queues } = &mut self.run.moving.stage else { return false };
        if let Some(slot) = self.owned.queues.copy_below(plan.offsets.end, *next, queues) {
            *next = slot;
            return true;
        }
        if let Stage::Copying { plan, queues, .. } =
            std::mem::replace(&mut self.run.moving.stage, Stage::Idle)
        {
            self.start_step(Pass::new(Arc::clone(parts), Arc::clone(&self.run.log), plan, queues), jobs);
        }
        false
    }

    fn start_step(&mut self, pass: impl Future<Output = Pass> + Send + 'static, jobs: &mut Jobs) {
        let (partition, ticket, mut task) = (self.run.partition, jobs.next_ticket(), JoinSet::new());
        self.run.moving.stage = Stage::Running { ticket };
        task.spawn(async move { pass.await.step().await });
        jobs.push(async move {
            let step = task.join_all().await.pop();
            step.map_or(Job::Nothing, |step| Job::Moved { partition, ticket, step: step.map(Box::new) })
        });
    }
}

impl Group {
    pub(super) fn start_pass(&mut self, partition: Partition, ticket: u64, plan: Plan) {
        if let Some(run) = self.runs.get_mut(&partition).filter(|run| run.moving.is_running(ticket)) {
            run.moving.stage = Stage::Copying { plan, next: 0, queues: Vec::new() };
        }
    }

    pub(super) fn copy_queues(&mut self) {
        for mut served in served(&mut self.owner, &mut self.runs) {
            self.has_more |= served.copy_queues(&self.parts, &mut self.jobs);
        }
    }

    /// A step has ended. Readers use its blocks from now on.
    pub(super) fn handle_moved(
        &mut self,
        partition: Partition,
        ticket: u64,
        step: Result<Box<Step>, PassError>,
    ) {
        let served = served_one(&mut self.owner, &mut self.runs, partition);
        let Some(mut served) = served.filter(|served| served.run.moving.is_running(ticket)) else { return };
        served.run.moving.stage = Stage::Idle;
        served.lose_missing_blocks();
        let has_written = served.run.log.written_from.lock().take().is_some();
        let Step { offsets, blocks, expired, is_base, next } = match step {
            Ok(step) if step.offsets.is_empty() => return,
            Ok(step) => *step,
            Err(error) => {
                served.run.backlog_trim.is_due |= has_written;
                return served.handle_failed_step(&error, &self.parts);
            }
        };
        let boundary = served.owned.moved().boundary();
        let added =
            blocks.iter().filter(|block| block.offsets.end > boundary).map(|block| block.size.messages).sum();
        self.parts.metrics.parked_messages.inc_by(added);
        debug!(partition = partition.0, ?offsets, blocks = blocks.len(), "records moved to the backlog log");
        served.run.backlog_trim.is_due |= offsets.start < boundary;
        served.change_moved(|moved| moved.replace(offsets, blocks));
        if is_base && next.is_none() {
            // It starts from the counters of the queues, which can be lower than what the blocks have.
            served.run.moving.peak = Peak::default();
            served.run.moving.peak.raise(served.owned.queues.moved_backlog());
        }
        expired.into_iter().for_each(|expired| served.owned.queues.drop_expired(expired));
        served.run.moving.stage = Stage::Unstored(Box::new(StoredStep { partition, ticket, next }));
        served.plan_backlog_trim(&mut self.jobs);
        self.commits.store_soon();
    }

    /// The blocks of a step are committed.
    pub(super) fn handle_move_stored(&mut self, StoredStep { partition, ticket, next }: StoredStep) {
        let served = served_one(&mut self.owner, &mut self.runs, partition);
        let Some(mut served) = served.filter(|served| served.run.moving.is_running(ticket)) else { return };
        served.run.moving.stage = Stage::Idle;
        if let Some(pass) = next {
            served.start_step(std::future::ready(pass), &mut self.jobs);
        }
    }
}
