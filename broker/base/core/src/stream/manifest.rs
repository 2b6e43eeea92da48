//! Locates the messages of a stream partition. Offsets below the archive boundary (`seam`) are in archive segments. All
//! other offsets are in blocks of the log.

use super::entry::{Entry, Logged, Place, Run};
use super::field::fields;
use super::key::Part;
use super::rules::{ArchiveRules, Rules};
use super::segment::{Seal, Segment, SegmentName};
use super::timestamp::Timestamp;
use crate::binary::FormatError;
use crate::partition::{Offset, Partition};
use crate::record::Record;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

pub(super) const BLOCK_RECORDS_MAX: usize = 4_096;
/// Tiny messages take far more memory than bytes of the log.
const SEGMENT_MESSAGES_MAX: u64 = 1 << 18;

/// Some records of the log, with all that it takes to give them their timestamps again.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Block {
    pub first: Offset,
    pub end: Offset,
    /// Of the last message before it.
    pub before: Timestamp,
    /// Of the last message in it or before it.
    pub last: Timestamp,
    pub messages: u64,
    pub bytes: u64,
    /// Repeats, and records of other programs, in order.
    pub skipped: Vec<Offset>,
}

/// Where a run can be fetched.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    Log(Block),
    Archive(Segment),
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Edges {
    /// Retention has deleted all below.
    pub(super) start: Offset,
    /// The end of the last deleted block or segment that had messages, and the time of the last of them.
    pub(super) missed_below: Offset,
    pub(super) missed_until_ms: u64,
    /// The log is not needed below.
    pub(super) seam: Offset,
    pub(super) archived_ms: u64,
}

fields!(Block { first, end, before, last, messages, bytes, skipped });
fields!(Edges { start, missed_below, missed_until_ms, seam, archived_ms });
fields!(Segment { name, seal, messages, last });
fields!(SegmentName { first, end, epoch, identity, number });
fields!(Seal { bytes, checksum });

/// Whether many of `offsets` are unused. The embedded log skips offsets after a crash that may have lost records.
/// A block or segment has no message before such a range, so the lag of a consumer can be computed without reading it.
#[must_use]
pub fn is_sparse(offsets: &Range<Offset>, messages: u64) -> bool {
    offsets.end - offsets.start > messages + BLOCK_RECORDS_MAX as u64
}

impl Block {
    /// `records` are those that the log has of it.
    ///
    /// # Errors
    ///
    /// [`FormatError`] if one is not what it was.
    pub fn replay(
        &self,
        partition: Partition,
        records: impl IntoIterator<Item = Logged>,
    ) -> Result<Run, FormatError> {
        let (mut timestamp, mut entries) = (self.before, Vec::new());
        for Logged { offset, append_time_ms, bytes } in records {
            if self.skipped.binary_search(&offset).is_err() {
                let Record { origin, message, .. } = Record::decode(bytes)?;
                timestamp = timestamp.next(append_time_ms, offset, partition, &origin);
                entries.push(Entry { offset, timestamp, message });
            }
        }
        Ok(Run { offsets: self.first..self.end, entries })
    }
}

impl Source {
    #[must_use]
    pub fn first(&self) -> Offset {
        match self {
            Self::Log(block) => block.first,
            Self::Archive(segment) => segment.name.first,
        }
    }
}

/// Invariant: segments and blocks follow each other without a gap. The block that still grows is not here.
#[derive(Debug, Default)]
pub(super) struct Manifest {
    pub(super) edges: Edges,
    pub(super) segments: BTreeMap<Offset, Segment>,
    pub(super) blocks: BTreeMap<Offset, Block>,
}

impl Manifest {
    pub(super) fn source(&self, place: Place) -> Option<Source> {
        let (segment, block) = match place {
            Place::At(offset) => (
                self.segments
                    .range(..=offset)
                    .next_back()
                    .map(|(_, one)| one)
                    .filter(|one| offset < one.name.end),
                self.blocks.range(..=offset).next_back().map(|(_, one)| one).filter(|one| offset < one.end),
            ),
            Place::After(timestamp) => (
                self.segments.values().find(|one| one.last > timestamp),
                self.blocks.values().find(|one| one.last > timestamp),
            ),
        };
        segment.copied().map(Source::Archive).or_else(|| block.cloned().map(Source::Log))
    }

    /// The time of the last block or segment that ends at or below `offset`; 0 if there is none.
    pub(super) fn ms_before(&self, offset: Offset) -> u64 {
        let block = self.blocks.range(..offset).rfind(|(_, one)| one.end <= offset).map(|(_, one)| one.last);
        let segment = || {
            self.segments.range(..offset).rfind(|(_, one)| one.name.end <= offset).map(|(_, one)| one.last)
        };
        block.or_else(segment).map_or(0, Timestamp::ms)
    }

    pub(super) fn hot_bytes(&self) -> u64 {
        self.blocks.values().map(|block| block.bytes).sum()
    }

    pub(super) fn archived_bytes(&self) -> u64 {
        self.segments.values().map(|segment| segment.seal.bytes).sum()
    }

    /// Drops the oldest segment or block while all its messages are too old, or the rest has as many bytes as are to be kept.
    /// Also drops those below `unneeded_below`. Returns the dropped segments.
    pub(super) fn retain(
        &mut self,
        rules: &Rules,
        now_ms: u64,
        unneeded_below: Offset,
        changed: &mut BTreeSet<Part>,
    ) -> Vec<SegmentName> {
        let mut dropped = Vec::new();
        let mut rest = self.hot_bytes() + self.archived_bytes();
        while let Some(oldest) = self.source(Place::At(self.edges.start)) {
            let (part, end, last, bytes, messages) = match oldest {
                Source::Log(one) => (Part::Block(one.first), one.end, one.last, one.bytes, one.messages),
                Source::Archive(one) => {
                    (Part::Segment(one.name.first), one.name.end, one.last, one.seal.bytes, one.messages)
                }
            };
            rest -= bytes;
            if end > unneeded_below
                && rest < rules.retention_bytes
                && now_ms.saturating_sub(last.ms()) < rules.retention_ms
            {
                break;
            }
            dropped.extend(self.segments.remove(&self.edges.start).map(|segment| segment.name));
            self.blocks.remove(&self.edges.start);
            self.edges = Edges { start: end, seam: self.edges.seam.max(end), ..self.edges };
            if messages > 0 {
                self.edges = Edges { missed_below: end, missed_until_ms: last.ms(), ..self.edges };
            }
            changed.extend([part, Part::Head]);
        }
        dropped
    }

    /// The blocks of the next segment, if one is due.
    pub(super) fn plan(&self, rules: &ArchiveRules, now_ms: u64) -> Option<Vec<Block>> {
        let hot_bytes = self.hot_bytes();
        // Down to half of the limit, so that the next block does not make a segment of its own.
        let excess = if hot_bytes > rules.hot_bytes { hot_bytes - rules.hot_bytes / 2 } else { 0 };
        let (mut bytes, mut messages, mut blocks) = (0, 0, Vec::new());
        for block in self.blocks.values() {
            if bytes >= excess && block.last.ms().saturating_add(rules.hot_ms) > now_ms {
                break;
            }
            if messages > 0 && is_sparse(&(block.first..block.end), block.messages) {
                return Some(blocks);
            }
            bytes += block.bytes;
            messages += block.messages;
            blocks.push(block.clone());
            if bytes >= rules.segment_bytes || messages >= SEGMENT_MESSAGES_MAX {
                return Some(blocks);
            }
        }
        (excess > 0 || (messages > 0 && now_ms.abs_diff(self.edges.archived_ms) >= rules.every_ms))
            .then_some(blocks)
    }

    /// Puts a segment in the place of its blocks, unless retention took one of them meanwhile.
    pub(super) fn add(&mut self, segment: Segment, now_ms: u64, changed: &mut BTreeSet<Part>) {
        let SegmentName { first, end, .. } = segment.name;
        if first != self.edges.seam {
            return;
        }
        let kept = self.blocks.split_off(&end);
        changed.extend(std::mem::replace(&mut self.blocks, kept).into_keys().map(Part::Block));
        changed.extend([Part::Segment(first), Part::Head]);
        self.segments.insert(first, segment);
        self.edges = Edges { seam: end, archived_ms: now_ms, ..self.edges };
    }
}
