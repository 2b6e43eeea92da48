//! Selects the records of one read: those that the queues in its range need next.

use super::lookup::QueueLookup;
use super::read::{Plan, Target};
use super::waiting::{Need, Waiter};
use crate::group::partition_run::ServedPartition;
use std::ops::Range;
use tidemill_core::partition::Offset;
use tidemill_core::queue::queue_index::BLOCK_OFFSETS;

/// The distance up to which a store on the network reads all records between two wanted ones.
pub(super) const NEAR: Offset = 1_000;
/// The records before the start that a read may include, as a multiple of the gap after the start.
const LEAD_GAPS: Offset = 4;
/// A plan ends with the index block in which it reaches one of these limits.
const OFFSETS_MAX: usize = 4_096;
const SEEKS_MAX: usize = 32;
const LOOKUPS_MAX: usize = 16_384;

impl ServedPartition<'_> {
    /// Plans the read that starts at the offset of `first`.
    pub(super) fn plan(&self, first: Waiter) -> Plan {
        let (start, catch_ups) = (first.offset, &self.run.catch_ups);
        let (above, mut below) = (catch_ups.records.start_above(start), self.run.recent.from());
        let target = if first.need == Need::Record {
            Target::Offsets(self.wanted_offsets(start))
        } else if catch_ups.reads.unindexed.contains(&start) {
            below = below.min(catch_ups.reads.unindexed.end);
            Target::All
        } else {
            Target::Index
        };
        let mut next = above.unwrap_or(Offset::MAX);
        match &target {
            Target::Offsets(offsets) => next = offsets.get(1).map_or(next, |second| next.min(*second)),
            Target::Index | Target::All => below = below.min(next),
        }
        // Queues that return a moment later need the records around those of this one, including earlier ones.
        let lead = if next - start <= NEAR { NEAR.min(LEAD_GAPS * (next - start - 1)) } else { 0 };
        let lowest =
            [self.owned.stored().trim_floor, catch_ups.reads.failed_at, catch_ups.records.end_below(start)];
        let from = lowest.into_iter().fold(start.saturating_sub(lead), Offset::max).min(start);
        Plan { from, start, below, target }
    }

    /// The offsets from `start` on that the waiting queues need, as far as the index is in memory.
    fn wanted_offsets(&self, start: Offset) -> Vec<Offset> {
        let (queues, catch_ups, below) = (&self.owned.queues, &self.run.catch_ups, self.run.recent.from());
        let (mut offsets, mut members) = (vec![start], Vec::new());
        let (mut from, mut open_end, mut seeks, mut lookups) = (start, start + 1, 0, 0);
        while from < below && offsets.len() < OFFSETS_MAX && seeks < SEEKS_MAX && lookups < LOOKUPS_MAX {
            let part = self.index_at(from);
            if part.is_none() && from >= open_end {
                break;
            }
            let end = part.as_ref().map_or(from + BLOCK_OFFSETS, |part| self.end_of(part)).min(below);
            let mut runs: Vec<Range<Offset>> = Vec::new();
            for Waiter { slot, offset, .. } in catch_ups.waiting.within(from..end) {
                let progress = queues.progress(slot).filter(|_| queues.wanted_from(slot) == Some(offset));
                let Some(progress) = progress else { continue };
                open_end = open_end.max(progress.new_from());
                runs.push(offset..offset + 1);
                members.push((QueueLookup::new(slot), progress));
            }
            for (lookup, progress) in &mut members {
                runs.extend(progress.missing_in(from..end).map(|offset| offset..offset + 1));
                let mut next = progress.new_from().max(from);
                while progress.is_new(next)
                    && let Some(run) = part.as_ref().and_then(|part| lookup.next_run(self, part, next))
                {
                    next = run.end;
                    runs.push(run);
                }
            }
            runs.sort_unstable_by_key(|run| run.start);
            let mut next = from.max(start + 1);
            for run in runs {
                let mut cached = None;
                for offset in next.max(run.start)..run.end.min(end) {
                    cached = cached.filter(|end| offset < *end);
                    cached = cached.or_else(|| Some(catch_ups.records.get(offset)?.range.end));
                    if cached.is_none() {
                        seeks += usize::from(offsets.last().is_some_and(|last| offset - last > NEAR));
                        offsets.push(offset);
                    }
                }
                next = next.max(run.end);
            }
            (from, lookups) = (end, lookups + members.len().max(1));
        }
        offsets
    }
}
