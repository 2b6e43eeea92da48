//! Decides where the next read of a partition starts, and starts it when the broker's budget allows.
//!
//! Most reads belong to a sweep, which moves up through the waiting queues and then starts again at the lowest one. The
//! queues that it has served wait just above it, so many queues share one pass over the log. The other reads serve the
//! queue that has waited longest, so that a short backlog does not wait for a long pass.

use super::plan::NEAR;
use super::read::{Read, ReadResult, Reader, Target, until_available};
use super::waiting::Waiter;
use crate::group::Group;
use crate::group::job::{Job, Jobs};
use crate::group::partition_run::{ServedPartition, served_one};
use crate::parts::OwnerParts;
use crate::read_budget::{CacheShare, READER_BYTES, ReadBudget};
use futures::future::{AbortHandle, abortable};
use std::any::Any;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use tidemill_core::partition::{Offset, Partition};
use tidemill_core::queue::partition::QueueSlot;
use tokio::sync::OwnedSemaphorePermit;

/// The reads of one partition at the same time.
const RUNNING_MAX: usize = 4;
/// The sweep leaves one of so many reads to the other queues.
const SWEEP_PERIOD: u64 = 4;
/// The distance between two reads at the same time. A reader can fetch so many small records in advance.
const FAR: Offset = 16_384;

/// The reads of one partition.
#[derive(Default)]
pub(super) struct Reads {
    running: Vec<Running>,
    count: u64,
    /// Where the sweep continues.
    sweep: Offset,
    awaits_permit: bool,
    idle: Option<(Reader, OwnedSemaphorePermit)>,
    /// The queues whose read has ended. No read starts until they were visited.
    pub(super) woken: VecDeque<QueueSlot>,
    /// Keeps the results and the permits of those reads until then.
    pub(super) held: Vec<Arc<dyn Any + Send + Sync>>,
    /// The last range in which the index had no block.
    pub(super) unindexed: Range<Offset>,
    /// The highest start of a read that failed. No read includes records below it that no queue waits for.
    pub(super) failed_at: Offset,
    share: Option<CacheShare>,
    /// `count` at the last [`Self::release_unused`].
    count_seen: u64,
}

struct Running {
    ticket: u64,
    start: Offset,
    /// No other read starts in this range.
    claimed: Range<Offset>,
    is_sweep: bool,
    abort: AbortHandle,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.abort.abort();
    }
}

impl Reads {
    pub(super) fn next_woken(&mut self) -> Option<QueueSlot> {
        let next = self.woken.pop_front();
        if next.is_none() {
            self.held.clear();
        }
        next
    }

    pub(super) fn release_unused(&mut self) {
        if std::mem::replace(&mut self.count_seen, self.count) == self.count {
            (self.idle, self.share) = (None, None);
        }
    }

    /// Ends a read. Returns the offsets at which queues can continue, or `None` if the read was canceled.
    pub(super) fn finish(
        &mut self,
        ticket: u64,
        result: &mut ReadResult,
        head: Offset,
        budget: &ReadBudget,
    ) -> Option<Range<Offset>> {
        let read = self.running.swap_remove(self.running.iter().position(|read| read.ticket == ticket)?);
        let listed = result.listings.last().map(|last| last.range.end);
        let end = result.ranges.last().map(|last| last.end).or(listed).unwrap_or(0).max(read.start + 1);
        if read.is_sweep {
            // After the index, the same queues need its records.
            self.sweep = if listed.is_some() { read.start } else { end };
        }
        // A reader that fetches up to the end of the log would wait there, and delay the fetches of other readers.
        let read_offsets = end - read.start;
        let rest_bytes = head.saturating_sub(end).saturating_mul(result.bytes as u64) / read_offsets;
        if let Some(reader) = result.reader.take()
            && result.error.is_none()
            && rest_bytes > READER_BYTES as u64
            && (read.is_sweep || self.idle.is_none())
        {
            let permit = self.idle.take().map(|(_, permit)| permit);
            let permit = permit.or_else(|| Arc::clone(&budget.idle_readers).try_acquire_owned().ok());
            self.idle = permit.map(|permit| (reader, permit));
        }
        self.held.extend(result.permit.take().map(|permit| Arc::new(permit) as _));
        Some(result.ranges.first().map_or(read.start, |first| first.start.min(read.start))..end)
    }
}

impl ServedPartition<'_> {
    /// Starts reads for the waiting queues, or waits for a permit.
    pub(super) fn start_reads(&mut self, parts: &Arc<OwnerParts>, jobs: &mut Jobs) {
        loop {
            let reads = &self.run.catch_ups.reads;
            let is_busy = reads.awaits_permit || !reads.held.is_empty() || reads.running.len() >= RUNNING_MAX;
            if is_busy || self.next_waiter(0).is_none() {
                return;
            }
            let (partition, permits) = (self.run.partition, &parts.read_budget.reads);
            if let Ok(permit) = Arc::clone(permits).try_acquire_owned() {
                self.start_read(permit, parts, jobs);
                continue;
            }
            // The plan is made when the permit arrives, so it includes the queues that have come until then.
            let (log, acquired) = (Arc::clone(&parts.log), Arc::clone(permits).acquire_owned());
            jobs.push(async move {
                until_available(&*log, partition).await;
                acquired.await.map_or(Job::Nothing, |permit| Job::MayRead { partition, permit })
            });
            self.run.catch_ups.reads.awaits_permit = true;
        }
    }

    fn start_read(&mut self, permit: OwnedSemaphorePermit, parts: &Arc<OwnerParts>, jobs: &mut Jobs) {
        let (reads, waiting) = (&mut self.run.catch_ups.reads, &self.run.catch_ups.waiting);
        reads.count += 1;
        let is_sweep =
            !reads.count.is_multiple_of(SWEEP_PERIOD) && reads.running.iter().all(|read| !read.is_sweep);
        let from = waiting.oldest().filter(|_| !is_sweep).unwrap_or(reads.sweep);
        let Some(first) = self.next_waiter(from).or_else(|| self.next_waiter(0)) else { return };
        let (plan, partition, reads) = (self.plan(first), self.run.partition, &mut self.run.catch_ups.reads);
        // Only a reader that has offsets can skip records.
        let (last, gap_max) = match &plan.target {
            Target::Offsets(offsets) => (offsets.last().copied().unwrap_or(plan.start), FAR),
            Target::Index | Target::All => (plan.start, NEAR),
        };
        let claimed = plan.start.saturating_sub(FAR)..last + FAR;
        let is_near = |(reader, _): &mut (Reader, _)| {
            plan.start.checked_sub(reader.position).is_some_and(|gap| gap <= gap_max)
        };
        let reader = reads.idle.take_if(is_near).map(|(reader, _)| reader);
        let bytes_max =
            parts.read_budget.read_bytes(reads.share.get_or_insert_with(|| parts.read_budget.share()));
        let result = ReadResult { reader, ..ReadResult::default() };
        let (read, abort) = abortable(
            Read { parts: Arc::clone(parts), log: Arc::clone(&self.run.log), plan, bytes_max, result }
                .run(permit),
        );
        let ticket = jobs.next_ticket();
        reads.running.push(Running { ticket, start: first.offset, claimed, is_sweep, abort });
        jobs.push(async move {
            read.await.map_or(Job::Nothing, |result| Job::CaughtUp {
                partition,
                ticket,
                result: Box::new(result),
            })
        });
    }

    /// The lowest queue from `from` on that needs a new read. Removes the outdated entries before it.
    fn next_waiter(&mut self, mut from: Offset) -> Option<Waiter> {
        let (catch_ups, queues) = (&mut self.run.catch_ups, &mut self.owned.queues);
        loop {
            let waiter = catch_ups.waiting.within(from..Offset::MAX).next()?;
            if let Some(read) =
                catch_ups.reads.running.iter().find(|read| read.claimed.contains(&waiter.offset))
            {
                from = read.claimed.end;
            } else if queues.wanted_from(waiter.slot) == Some(waiter.offset) {
                return Some(waiter);
            } else {
                catch_ups.waiting.remove(waiter.slot);
                queues.resume(waiter.slot);
            }
        }
    }
}

impl Group {
    pub(in crate::group) fn handle_read_permit(
        &mut self,
        partition: Partition,
        permit: OwnedSemaphorePermit,
    ) {
        if let Some(mut served) = served_one(&mut self.owner, &mut self.runs, partition)
            && std::mem::take(&mut served.run.catch_ups.reads.awaits_permit)
        {
            served.start_read(permit, &self.parts, &mut self.jobs);
        }
    }
}
