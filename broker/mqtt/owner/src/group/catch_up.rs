//! Serves lagging queues. The queue index names the next record of a queue, and the queue takes it from memory. If it is
//! not there, the queue waits. One read serves all queues that wait in its range, and the cache keeps its result for
//! queues that come later.

mod arrival;
mod cached;
mod lookup;
mod plan;
mod read;
mod reads;
mod waiting;

pub(super) use read::ReadResult;

use super::Group;
use super::pace::Pace;
use super::partition_run::{ServedPartition, served};
use crate::parts::QueueRules;
use crate::read_budget::ReadBudget;
use cached::{Cached, Records};
use lookup::QueueLookup;
use reads::Reads;
use std::collections::BTreeSet;
use tidemill_core::partition::Offset;
use tidemill_core::queue::partition::QueueSlot;
use tidemill_core::queue::partition::offer::{CatchUp, ReadBehind};
use tidemill_core::queue::queue_index::listing::Listing;
use waiting::{Need, Waiting};

/// Steps for the queues of one partition in one turn of the group. A step offers a record or searches an index block.
const TURN_STEPS_MAX: usize = 4_096;
/// Steps for one queue in one visit.
const QUEUE_STEPS_MAX: usize = 256;
/// Lagging queues that are visited in one turn, other than those whose read has ended.
const TURN_QUEUES_MAX: usize = 256;

/// The catch-up state of one partition.
#[derive(Default)]
pub(super) struct CatchUps {
    records: Cached<Records>,
    listings: Cached<Listing>,
    waiting: Waiting,
    reads: Reads,
    /// The queue that was visited last.
    last: Option<QueueSlot>,
    pace: Pace,
    /// Queues whose next record is damaged. They are tried again with a new receiver, because a human may have acted by
    /// then.
    stopped: BTreeSet<QueueSlot>,
}

impl CatchUps {
    /// The queue has a new receiver, or none, or is gone.
    pub(super) fn forget_queue(&mut self, slot: QueueSlot) {
        self.pace.forget(slot);
        self.stopped.remove(&slot);
    }

    /// How many queues cannot continue.
    pub(super) fn stopped_count(&self) -> usize {
        self.stopped.len()
    }

    /// Frees what was not used since the last call.
    pub(super) fn release_unused(&mut self) {
        self.records.prune();
        self.listings.prune();
        self.reads.release_unused();
    }
}

impl Group {
    /// Gives lagging queues their next records, within the bounds of one turn, and starts the reads that they wait for.
    pub(super) fn catch_up(&mut self) {
        let now_ms = self.parts.context.now_ms();
        for mut served in served(&mut self.owner, &mut self.runs) {
            let (budget, rules) = (&*self.parts.read_budget, &self.rules.current);
            let mut turn = Turn { budget, rules, now_ms, left: TURN_STEPS_MAX };
            turn.visit_woken(&mut served);
            let has_continued = turn.left < TURN_STEPS_MAX;
            // The other queues have their own limit, whatever these have used.
            turn.left = TURN_STEPS_MAX;
            turn.visit_lagging(&mut served);
            self.has_more |= has_continued || turn.left < TURN_STEPS_MAX;
            served.start_reads(&self.parts, &mut self.jobs);
            served.tell(&self.parts);
        }
    }
}

/// The outcome of one step for a queue.
enum Step {
    Moved,
    Stopped,
    Missing(Need),
}

struct Turn<'a> {
    budget: &'a ReadBudget,
    rules: &'a QueueRules,
    now_ms: u64,
    left: usize,
}

impl Turn<'_> {
    /// Serves the queues whose read has ended.
    fn visit_woken(&mut self, served: &mut ServedPartition<'_>) {
        while self.left > 0
            && let Some(slot) = served.run.catch_ups.reads.next_woken()
        {
            self.left -= 1;
            self.visit(served, slot);
        }
    }

    /// Serves queues that need records, round robin: once around at most.
    fn visit_lagging(&mut self, served: &mut ServedPartition<'_>) {
        let mut first = None;
        for _ in 0..TURN_QUEUES_MAX {
            let queues = &mut served.owned.queues;
            let next = queues.next_lagging(served.run.catch_ups.last).or_else(|| queues.next_lagging(None));
            let Some(slot) = next.filter(|slot| self.left > 0 && first != Some(*slot)) else { break };
            first.get_or_insert(slot);
            served.run.catch_ups.last = Some(slot);
            self.visit(served, slot);
        }
    }

    /// Serves one queue from memory, until it has no room or must wait for a read.
    fn visit(&mut self, served: &mut ServedPartition<'_>, slot: QueueSlot) {
        let mut lookup = QueueLookup::new(slot);
        for _ in 0..QUEUE_STEPS_MAX {
            let (catch_ups, queues) = (&mut served.run.catch_ups, &served.owned.queues);
            let wanted = queues.wanted_from(slot);
            // A queue without room still passes the records of others, so that the log can be trimmed.
            let Some(offset) = wanted.or_else(|| queues.progress(slot)?.missing_from()) else { return };
            if catch_ups.stopped.contains(&slot) || catch_ups.pace.allowed(self.rules, slot, self.now_ms) == 0
            {
                return;
            }
            let step = self.step(served, &mut lookup, offset);
            if matches!(step, Step::Stopped) {
                return;
            }
            self.left = self.left.saturating_sub(1);
            if let Step::Missing(need) = step {
                if wanted.is_some() {
                    served.run.catch_ups.waiting.insert(slot, offset, need);
                    served.owned.queues.suspend(slot);
                }
                return;
            }
        }
    }

    /// Advances a queue that is at `offset`.
    fn step(&mut self, served: &mut ServedPartition<'_>, lookup: &mut QueueLookup, offset: Offset) -> Step {
        let (slot, head) = (lookup.slot, served.owned.queues.head());
        if offset >= head {
            return pass_absent(served, slot, offset, head);
        }
        if served.owned.queues.progress(slot).is_some_and(|progress| progress.is_new(offset)) {
            let Some(listed) = lookup.next_listed(served, offset, self.budget) else {
                return Step::Missing(Need::Index);
            };
            if listed > offset {
                served.owned.queues.pass_to(slot, listed);
                return Step::Moved;
            }
        }
        let Some(found) = lookup.message(served.run, offset) else { return Step::Missing(Need::Record) };
        let Some(message) = found else { return pass_absent(served, slot, offset, offset + 1) };
        let (queues, read) =
            (&mut served.owned.queues, ReadBehind { from: offset, offset, message: &message });
        let before = queues.hand_out_count();
        let answer = queues.handle_behind(slot, read, self.now_ms);
        let messages = queues.hand_out_count().saturating_sub(before);
        served.run.catch_ups.pace.take(self.rules, slot, messages, self.now_ms);
        match answer {
            CatchUp::Continue | CatchUp::AtHead => Step::Moved,
            CatchUp::Stopped | CatchUp::Misplaced => Step::Stopped,
        }
    }
}

/// The log has no message in `from..to`.
fn pass_absent(served: &mut ServedPartition<'_>, slot: QueueSlot, from: Offset, to: Offset) -> Step {
    let queues = &mut served.owned.queues;
    queues.handle_behind_end(slot, from, to);
    queues.pass_to(slot, to);
    let has_stayed = queues
        .progress(slot)
        .is_some_and(|progress| queues.wanted_from(slot).or_else(|| progress.missing_from()) == Some(from));
    if has_stayed { Step::Stopped } else { Step::Moved }
}
