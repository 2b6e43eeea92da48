//! The form of an index block in memory, in which a binary search finds the next records of a queue.

use super::{BLOCK_OFFSETS, Block, COMMON_VERSION, Fingerprint, RUNS_MAX, Run, VERSION};
use super::{place, write_queues, write_runs};
use crate::binary::{FormatError, Reader};
use crate::partition::Offset;
use bytes::Bytes;
use std::ops::Range;

/// The records that each lagging queue may need in a range of offsets. It can list more than a queue needs.
#[derive(Debug, PartialEq, Eq)]
pub struct Listing {
    pub range: Range<Offset>,
    /// Sorted by queue, and then by offset.
    runs: Vec<(Fingerprint, Run)>,
    /// Listed for every queue.
    common: Vec<Run>,
}

impl Listing {
    /// # Errors
    ///
    /// [`FormatError`]: the block is damaged or from a newer version. Read all offsets that it covers.
    pub fn decode(block: &Block) -> Result<Self, FormatError> {
        let mut reader = Reader::new(block.bytes.clone());
        let version = reader.u8("block version")?;
        if !matches!(version, VERSION | COMMON_VERSION) {
            return Err(FormatError::Unknown { field: "block version", value: version.into() });
        }
        let mut runs: Vec<(Fingerprint, Run)> = Vec::new();
        for _ in 0..reader.number("queues of a block")? {
            let queue = Fingerprint(reader.u64("queue of a block")?);
            if runs.last().is_some_and(|(previous, _)| *previous >= queue) {
                return Err(FormatError::Unknown { field: "queue of a block", value: queue.0 });
            }
            read_runs(&mut reader, block, |run| runs.push((queue, run)))?;
        }
        runs.shrink_to_fit();
        let mut common = Vec::new();
        if version == COMMON_VERSION {
            read_runs(&mut reader, block, |run| common.push(run))?;
        }
        Ok(Self { range: block.first..block.end, runs, common })
    }

    /// No queue needs a record in `range`.
    #[must_use]
    pub fn empty(range: Range<Offset>) -> Self {
        Self { range, runs: Vec::new(), common: Vec::new() }
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut writer = write_queues(COMMON_VERSION, &self.runs);
        writer.bytes(&write_runs(self.common.iter().copied()));
        writer.finish()
    }

    /// All listed offsets with their queue, which is `None` if they are listed for every queue.
    pub(crate) fn runs(&self) -> impl Iterator<Item = (Option<Fingerprint>, Range<Offset>)> {
        let own = self.runs.iter().map(|(queue, run)| (Some(*queue), run));
        let all = own.chain(self.common.iter().map(|run| (None, run)));
        all.map(|(queue, run)| (queue, run.offsets(self.range.start, 0)))
    }

    /// The first consecutive offsets from `from` on that it lists for `queue`.
    #[must_use]
    pub fn next_run(&self, queue: Fingerprint, from: Offset) -> Option<Range<Offset>> {
        let first = self.range.start;
        let passed =
            self.runs.partition_point(|(of, run)| (*of, first + Offset::from(run.end())) <= (queue, from));
        let own =
            self.runs.get(passed).filter(|(of, _)| *of == queue).map(|(_, run)| run.offsets(first, from));
        own.into_iter().chain(Run::next(&self.common, first, from)).min_by_key(|run| run.start)
    }

    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        size_of_val(&self.runs[..]) + size_of_val(&self.common[..])
    }

    /// All offsets from `from` on that it lists for `queue`.
    #[cfg(test)]
    pub(crate) fn offsets_of(&self, queue: &crate::attach::QueueId, from: Offset) -> Vec<Offset> {
        let next = |from| self.next_run(Fingerprint::of(queue), from);
        std::iter::successors(next(from), |run| next(run.end)).flatten().collect()
    }
}

fn read_runs(reader: &mut Reader, block: &Block, mut add: impl FnMut(Run)) -> Result<(), FormatError> {
    let (mut runs, mut end) = (Reader::new(reader.bytes("runs")?), 0_u32);
    while !runs.is_empty() {
        let start = end.saturating_add(runs.number_u32("distance of a run")?);
        let length = runs.number_u32("length of a run")?;
        let is_valid = |end: &u32| {
            Offset::from(*end) <= block.end.saturating_sub(block.first)
                && (1..=BLOCK_OFFSETS).contains(&length.into())
        };
        let invalid = FormatError::Unknown { field: "length of a run", value: length.into() };
        end = start.checked_add(length).filter(is_valid).ok_or(invalid)?;
        add(Run { start, length });
    }
    Ok(())
}

/// Builds a listing from records in offset order.
pub(crate) struct ListingBuilder {
    listing: Listing,
    /// The distance of the current record from the start.
    place: u32,
}

impl ListingBuilder {
    pub(crate) fn new(range: Range<Offset>) -> Self {
        Self { listing: Listing::empty(range), place: 0 }
    }

    /// Continues with the record at `offset`. Returns false if the listing is full, and therefore ends there.
    pub(crate) fn advance_to(&mut self, offset: Offset) -> bool {
        let place = place(self.listing.range.start, offset).filter(|_| self.listing.runs.len() < RUNS_MAX);
        match place {
            Some(place) => self.place = place,
            None => self.listing.range.end = offset,
        }
        place.is_some()
    }

    pub(crate) fn add_for(&mut self, queue: Fingerprint) {
        self.listing.runs.push((queue, Run { start: self.place, length: 1 }));
    }

    pub(crate) fn add_for_all(&mut self) {
        Run::push(&mut self.listing.common, self.place);
    }

    pub(crate) fn finish(mut self) -> Listing {
        let runs = &mut self.listing.runs;
        runs.sort_unstable_by_key(|(queue, run)| (*queue, run.start));
        runs.dedup_by(|(queue, run), (previous_queue, previous)| {
            let continues = queue == previous_queue && run.start <= previous.end();
            if continues {
                previous.length = run.end() - previous.start;
            }
            continues
        });
        runs.shrink_to_fit();
        self.listing
    }
}
