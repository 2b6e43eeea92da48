//! An index from queues to their records. It lets a lagging queue skip the records of other queues.
//!
//! The index consists of immutable blocks. Each block covers a contiguous offset range, and lists all records in it for
//! each queue that was lagging there. Blocks are built at the head, where every record is already matched. A later
//! unsubscribe is detected when the record is read. Offsets without a block are read sequentially, and
//! get a [`Listing`](listing::Listing) in memory.
//!
//! Stored value: version, number of queues, then each queue in order with its runs.
//! - A queue is stored as an 8-byte fingerprint. Queues with equal fingerprints share a list, and read some extra
//!   records.
//! - The runs are preceded by their length in bytes. Each run is its distance from the end of the previous run, and its
//!   number of offsets.
//! - Version 2, which the [backlog log](crate::moved) has, ends with the runs that are listed for every queue.

pub mod listing;

use crate::attach::QueueId;
use crate::binary::Writer;
use crate::partition::Offset;
use crate::queue::partition::QueueSlot;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::Range;
use xxhash_rust::xxh3::Xxh3;

/// Largest number of offsets in one block.
pub const BLOCK_OFFSETS: Offset = 4_096;
/// A block larger than [`BYTES_FREE`] may take this much for each of its offsets. Beyond that it is not kept: its
/// queues want most of what is there, and reading everything costs them little more.
const BYTES_PER_OFFSET: u64 = 64;
/// Size up to which a block is always kept.
const BYTES_FREE: u64 = 4_096;
/// The runs that an open block may hold.
const RUNS_MAX: usize = 1 << 16;
const VERSION: u8 = 1;
const COMMON_VERSION: u8 = 2;

/// One finished block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Block {
    /// First offset that it covers.
    pub first: Offset,
    /// One past the last offset that it covers.
    pub end: Offset,
    /// The stored value.
    pub bytes: Bytes,
}

/// Identifies a queue in a block: XXH3-64 with seed 0 of the kind's number, the name and the session number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Fingerprint(u64);

impl Fingerprint {
    #[must_use]
    pub fn of(queue: &QueueId) -> Self {
        let mut hash = Xxh3::new();
        hash.update(&[queue.kind as u8]);
        hash.update(queue.name.as_bytes());
        hash.update(&queue.number.0.to_le_bytes());
        Self(hash.digest())
    }
}

/// Consecutive offsets, relative to the first of the block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Run {
    start: u32,
    length: u32,
}

impl Run {
    fn end(self) -> u32 {
        self.start + self.length
    }

    /// Its offsets from `from` on, in a block that starts at `first`.
    fn offsets(self, first: Offset, from: Offset) -> Range<Offset> {
        from.max(first + Offset::from(self.start))..first + Offset::from(self.end())
    }

    /// Adds `start` to sorted runs, at or above their end. Returns whether that took a new run.
    fn push(runs: &mut Vec<Self>, start: u32) -> bool {
        let last = runs.last_mut().filter(|last| last.end() == start);
        let is_new = last.map(|last| last.length += 1).is_none();
        runs.extend(is_new.then_some(Self { start, length: 1 }));
        is_new
    }

    /// The first offsets of sorted runs from `from` on.
    fn next(runs: &[Self], first: Offset, from: Offset) -> Option<Range<Offset>> {
        let passed = runs.partition_point(|run| first + Offset::from(run.end()) <= from);
        Some(runs.get(passed)?.offsets(first, from))
    }
}

/// The distance of `offset` from `first`, if a run can start there.
fn place(first: Offset, offset: Offset) -> Option<u32> {
    u32::try_from(offset.checked_sub(first)?).ok().filter(|place| *place < u32::MAX)
}

/// The block that is being made at the head.
#[derive(Debug)]
pub struct OpenBlock {
    first: Offset,
    /// Number of offsets that it covers when it is full.
    offsets: Offset,
    runs: BTreeMap<QueueSlot, Vec<Run>>,
    run_count: usize,
    exceeds_size_limit: bool,
}

impl OpenBlock {
    /// Starts a block of `offsets` offsets at `first`, at most [`BLOCK_OFFSETS`].
    #[must_use]
    pub fn new(first: Offset, offsets: Offset) -> Self {
        let offsets = offsets.min(BLOCK_OFFSETS);
        Self { first, offsets, runs: BTreeMap::new(), run_count: 0, exceeds_size_limit: false }
    }

    /// Whether it lists nothing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// Lists the record at `offset` for the queue in `slot`. Offsets must come in order, and each slot once for an
    /// offset.
    pub fn note(&mut self, offset: Offset, slot: QueueSlot) {
        if offset < self.first || self.exceeds_size_limit {
            return;
        }
        match place(self.first, offset).filter(|_| self.run_count < RUNS_MAX) {
            Some(start) => {
                self.run_count += usize::from(Run::push(self.runs.entry(slot).or_default(), start))
            }
            None => (self.exceeds_size_limit, self.runs) = (true, BTreeMap::new()),
        }
    }

    /// Whether it lists the records from `offset` up to the head.
    #[must_use]
    pub fn covers(&self, offset: Offset) -> bool {
        offset >= self.first && !self.exceeds_size_limit
    }

    /// The first consecutive offsets from `from` on that it lists for the queue in `slot`.
    #[must_use]
    pub fn next_run(&self, slot: QueueSlot, from: Offset) -> Option<Range<Offset>> {
        Run::next(self.runs.get(&slot)?, self.first, from)
    }

    /// Whether it must end now that the partition is at `head`.
    #[must_use]
    pub fn is_full(&self, head: Offset) -> bool {
        head.saturating_sub(self.first) >= self.offsets
    }

    /// Finishes the block at `end` and starts the next one there. `name` returns the queue in a slot; queues that are
    /// gone are left out. Returns `None` if the block is empty or too large.
    pub fn end<'a>(&mut self, end: Offset, name: impl Fn(QueueSlot) -> Option<&'a QueueId>) -> Option<Block> {
        let ended = std::mem::replace(self, Self::new(end.max(self.first), self.offsets));
        if end <= ended.first || ended.exceeds_size_limit {
            return None;
        }
        let first = ended.first;
        let mut listed = Vec::new();
        for (slot, runs) in ended.runs {
            let Some(queue) = name(slot).map(Fingerprint::of) else { continue };
            listed.extend(runs.into_iter().map(|run| (queue, run)));
        }
        listed.sort_unstable_by_key(|(queue, run)| (*queue, run.start));
        let writer = write_queues(VERSION, &listed);
        let is_cheap = writer.len() as u64 <= BYTES_FREE.max(BYTES_PER_OFFSET * (end - first));
        is_cheap.then(|| Block { first, end, bytes: writer.finish() })
    }
}

/// Encodes runs that are sorted by queue, and then by start.
fn write_queues(version: u8, listed: &[(Fingerprint, Run)]) -> Writer {
    let by_queue = listed.chunk_by(|one, next| one.0 == next.0);
    let mut writer = Writer::versioned(version, 64);
    writer.number(by_queue.clone().count() as u64);
    for runs in by_queue {
        let Some((queue, _)) = runs.first() else { continue };
        writer.u64(queue.0);
        writer.bytes(&write_runs(runs.iter().map(|(_, run)| *run)));
    }
    writer
}

/// Encodes runs that are sorted by start. Runs of two queues with the same fingerprint may overlap.
fn write_runs(runs: impl Iterator<Item = Run>) -> Bytes {
    let mut writer = Writer::default();
    let mut at = 0;
    for run in runs {
        let start = run.start.max(at);
        if start < run.end() {
            writer.number((start - at).into());
            writer.number((run.end() - start).into());
            at = run.end();
        }
    }
    writer.finish()
}

#[cfg(test)]
mod tests;
