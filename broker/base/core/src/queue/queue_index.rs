//! An index from queues to their records. It lets a lagging queue skip the records of other queues.
//!
//! The index consists of immutable blocks. Each block covers a contiguous offset range, and lists all records in it for
//! each queue that was lagging there. Blocks are built at the head, where every record is already matched. A later
//! unsubscribe is detected when the record is read. Offsets without a block are read sequentially.
//!
//! Stored value: version, number of queues, then each queue in order with its runs.
//! - A queue is stored as an 8-byte fingerprint. Queues with equal fingerprints share a list, and read some extra
//!   records.
//! - The runs are preceded by their length in bytes. Each run is its distance from the end of the previous run, and its
//!   number of offsets.

use crate::attach::QueueId;
use crate::binary::{FormatError, Reader, Writer};
use crate::partition::Offset;
use crate::queue::partition::QueueSlot;
use bytes::Bytes;
use xxhash_rust::xxh3::Xxh3;

/// Largest number of offsets in one block.
pub const BLOCK_OFFSETS: Offset = 4_096;
/// A block larger than [`BYTES_FREE`] may take this much for each of its offsets. Beyond that it is not kept: its
/// queues want most of what is there, and reading everything costs them little more.
const BYTES_PER_OFFSET: u64 = 64;
/// Size up to which a block is always kept.
const BYTES_FREE: u64 = 4_096;
/// Size of the finished runs that an open block may hold.
const NOTES_BYTES_MAX: usize = 256 << 10;
const VERSION: u8 = 1;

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

impl Block {
    /// Appends the offsets from `from` on that the block lists for `queue`, in order.
    ///
    /// # Errors
    ///
    /// [`FormatError`]: the block is damaged or from a newer version, and nothing was appended. Read the offsets that
    /// it covers one by one.
    pub fn offsets_of(
        &self,
        queue: &QueueId,
        from: Offset,
        offsets: &mut Vec<Offset>,
    ) -> Result<(), FormatError> {
        let mut reader = Reader::new(self.bytes.clone());
        let version = reader.u8("block version")?;
        if version != VERSION {
            return Err(FormatError::Unknown { field: "block version", value: version.into() });
        }
        let wanted = fingerprint(queue);
        for _ in 0..reader.number("queues of a block")? {
            let listed = reader.u64("queue of a block")?;
            let runs = reader.bytes("runs")?;
            if listed == wanted {
                let found = self.read_runs(runs)?;
                offsets.extend(found.into_iter().filter(|offset| *offset >= from));
            }
            if listed >= wanted {
                break;
            }
        }
        Ok(())
    }

    fn read_runs(&self, runs: Bytes) -> Result<Vec<Offset>, FormatError> {
        let mut reader = Reader::new(runs);
        let (mut at, mut offsets) = (self.first, Vec::new());
        while !reader.is_empty() {
            let start = at.saturating_add(reader.number("distance of a run")?);
            let length = reader.number("length of a run")?;
            at = start.saturating_add(length);
            if at > self.end || length > BLOCK_OFFSETS {
                return Err(FormatError::Unknown { field: "length of a run", value: length });
            }
            offsets.extend(start..at);
        }
        Ok(offsets)
    }
}

/// XXH3-64 with seed 0 of the kind's number, the name and the session number.
fn fingerprint(queue: &QueueId) -> u64 {
    let mut hash = Xxh3::new();
    hash.update(&[queue.kind as u8]);
    hash.update(queue.name.as_bytes());
    hash.update(&queue.number.0.to_le_bytes());
    hash.digest()
}

/// Consecutive offsets, relative to the first of the block.
#[derive(Debug, Clone, Copy, Default)]
struct Run {
    start: u32,
    length: u32,
}

impl Run {
    fn end(self) -> u32 {
        self.start + self.length
    }
}

/// The block that is being made at the head.
#[derive(Debug)]
pub struct OpenBlock {
    first: Offset,
    /// Number of offsets that it covers when it is full.
    offsets: Offset,
    /// The latest run by slot; an empty run means that there is none.
    runs: Vec<Run>,
    /// All earlier runs, each as slot, start and length.
    notes: Writer,
    exceeds_size_limit: bool,
}

impl OpenBlock {
    /// Starts a block of `offsets` offsets at `first`, at most [`BLOCK_OFFSETS`].
    #[must_use]
    pub fn new(first: Offset, offsets: Offset) -> Self {
        let offsets = offsets.min(BLOCK_OFFSETS);
        Self { first, offsets, runs: Vec::new(), notes: Writer::default(), exceeds_size_limit: false }
    }

    /// Whether it lists nothing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// Lists the record at `offset` for the queue in `slot`. Offsets must come in order, and each slot once for an
    /// offset.
    pub fn note(&mut self, offset: Offset, slot: QueueSlot) {
        let Some(place) = offset.checked_sub(self.first).filter(|_| !self.exceeds_size_limit) else { return };
        let (Ok(start), Ok(index)) = (u32::try_from(place), usize::try_from(slot)) else {
            return self.drop_oldest();
        };
        if self.runs.len() <= index {
            self.runs.resize(index + 1, Run::default());
        }
        let run = &mut self.runs[index];
        if run.length > 0 && run.end() == start {
            run.length += 1;
            return;
        }
        let former = std::mem::replace(run, Run { start, length: 1 });
        if former.length > 0 {
            for number in [slot, former.start, former.length] {
                self.notes.number(number.into());
            }
            if self.notes.len() > NOTES_BYTES_MAX {
                self.drop_oldest();
            }
        }
    }

    /// The block has become too large: it is not kept.
    fn drop_oldest(&mut self) {
        self.exceeds_size_limit = true;
        (self.runs, self.notes) = (Vec::new(), Writer::default());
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
        let mut listed: Vec<(u64, Run)> = Vec::new();
        for (slot, run) in ended.into_runs() {
            listed.extend(name(slot).map(|queue| (fingerprint(queue), run)));
        }
        listed.sort_unstable_by_key(|(queue, run)| (*queue, run.start));
        let by_queue = listed.chunk_by(|one, next| one.0 == next.0);
        let mut writer = Writer::versioned(VERSION, 64);
        writer.number(by_queue.clone().count() as u64);
        for runs in by_queue {
            let Some((queue, _)) = runs.first() else { continue };
            writer.u64(*queue);
            writer.bytes(&write_runs(runs.iter().map(|(_, run)| *run)));
        }
        let is_cheap = writer.len() as u64 <= BYTES_FREE.max(BYTES_PER_OFFSET * (end - first));
        is_cheap.then(|| Block { first, end, bytes: writer.finish() })
    }

    fn into_runs(self) -> Vec<(QueueSlot, Run)> {
        let mut reader = Reader::new(self.notes.finish());
        let mut runs = Vec::new();
        let mut number = || reader.number_u32("note");
        while let (Ok(slot), Ok(start), Ok(length)) = (number(), number(), number()) {
            runs.push((slot, Run { start, length }));
        }
        let last = (0..).zip(self.runs).filter(|(_, run)| run.length > 0);
        runs.extend(last);
        runs
    }
}

/// Encodes runs that are sorted by start. Runs of two queues with the same fingerprint may overlap.
fn write_runs(runs: impl Iterator<Item = Run>) -> Bytes {
    let mut writer = Writer::default();
    let mut at = 0;
    for run in runs.filter(|run| run.length > 0) {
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
