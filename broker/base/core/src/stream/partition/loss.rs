//! Tracks messages that the log or the archive has lost.
//!
//! The log reuses offsets after a truncation, but the stream must not. A stream offset is therefore the log offset plus
//! a shift. Offsets in this module are stream offsets, unless their name refers to the log.

use super::StreamPartition;
use crate::partition::Offset;
use crate::record::Record;
use crate::stream::entry::Logged;
use crate::stream::field::fields;
use crate::stream::key::Part;
use crate::stream::manifest::Block;
use crate::stream::repeats::{APPENDER_MS, Appenders};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// Offsets whose loss an administrator has accepted.
#[derive(Debug, Clone, Copy)]
pub(super) struct Gap {
    end: Offset,
    /// No lost message is newer.
    until_ms: u64,
}

fields!(Gap { end, until_ms });

#[derive(Debug, Default)]
pub(super) struct Losses {
    /// By their first offsets. Invariant: they do not overlap.
    pub(super) gaps: BTreeMap<Offset, Gap>,
    /// By the first offset that has the shift. Invariant: no block spans two.
    pub(super) shifts: BTreeMap<Offset, u64>,
}

impl Losses {
    /// The gaps that end above `offset`, newest first, each with its time.
    pub(super) fn above(&self, offset: Offset) -> impl Iterator<Item = (Range<Offset>, u64)> {
        let gaps = self.gaps.iter().rev().take_while(move |(_, gap)| gap.end > offset);
        gaps.map(|(first, gap)| (*first..gap.end, gap.until_ms))
    }

    /// How many of `offsets` are in gaps.
    pub(super) fn count(&self, offsets: Range<Offset>) -> u64 {
        let overlap =
            |gap: Range<Offset>| gap.end.min(offsets.end).saturating_sub(gap.start.max(offsets.start));
        self.above(offsets.start).map(|(gap, _)| overlap(gap)).sum()
    }
}

impl StreamPartition {
    #[must_use]
    pub fn is_end_lost(&self) -> bool {
        self.is_end_lost
    }

    /// The log uses offsets again that readers have seen. Nothing more is folded until [`Self::accept_truncation`].
    pub fn mark_truncated(&mut self) {
        self.is_end_lost = true;
        self.changed.insert(Part::Head);
    }

    /// The log has all folded records after all.
    pub fn revoke_truncation(&mut self) {
        self.is_end_lost = false;
        self.changed.insert(Part::Head);
    }

    /// Somebody else has deleted the log below `start`. Readers meet that as damage. Only an owner that has
    /// committed since it found that may say so: for a former one it is the work of its successor.
    pub fn handle_trimmed(&mut self, start: Offset) {
        self.match_filters(None, self.folded());
        self.close_block();
        self.handle_end(start);
        self.close_block();
        // Not in memory: whoever reads these offsets has to meet the gap.
        self.closed.clear();
    }

    /// `offset` minus this is the offset in the log.
    #[must_use]
    pub fn shift_at(&self, offset: Offset) -> u64 {
        self.losses.shifts.range(..=offset).next_back().map_or(0, |(_, shift)| *shift)
    }

    /// The shift of the records that are appended now.
    #[must_use]
    pub fn shift(&self) -> u64 {
        self.shift_at(Offset::MAX)
    }

    /// The offset in the log below which no record is needed, once the present changes are committed.
    #[must_use]
    pub fn log_floor(&self) -> Offset {
        let later = self.losses.shifts.range(self.seam()..).map(|(first, shift)| first - shift);
        later.fold(self.seam() - self.shift_at(self.seam()), Offset::min)
    }

    /// The accepted gap that contains `offset`.
    #[must_use]
    pub fn gap_at(&self, offset: Offset) -> Option<Range<Offset>> {
        let (first, gap) = self.losses.gaps.range(..=offset).next_back()?;
        (offset < gap.end).then_some(*first..gap.end)
    }

    #[must_use]
    pub fn has_gap_in(&self, offsets: Range<Offset>) -> bool {
        self.losses.count(offsets) > 0
    }

    /// The end of `block` without the gaps there. The log may have newer records, or none, at their offsets.
    #[must_use]
    pub fn end_before_gaps(&self, block: &Block) -> Offset {
        let mut end = block.end;
        while end > block.first
            && let Some(gap) = self.gap_at(end - 1)
        {
            end = gap.start;
        }
        end
    }

    /// Whether the first of `records` from any producer follows a record that was not folded. The log may then have been
    /// truncated, and have grown beyond its reader since.
    #[must_use]
    pub fn skips_a_sequence(&self, records: impl Iterator<Item = Bytes>) -> bool {
        let mut producers = BTreeSet::new();
        records
            .filter_map(|record| Record::origin_of(record).ok())
            .filter(|origin| {
                producers.insert((origin.member.incarnation.0, origin.producer)) && origin.sequence > 0
            })
            .any(|mut origin| {
                origin.sequence -= 1;
                self.appenders.has(&origin) != Some(true)
            })
    }

    /// The blocks of the log that begin below `offset`, newest first.
    pub fn blocks_below(&self, offset: Offset) -> impl Iterator<Item = &Block> {
        let open = Some(&self.open).filter(|open| open.first < open.end.min(offset));
        open.into_iter().chain(self.manifest.blocks.range(..offset).rev().map(|(_, block)| block))
    }

    /// Whether `record` of `block` was folded, and has not replaced a truncated one. A doubtful record counts as new, so
    /// its message may be delivered twice.
    #[must_use]
    pub fn was_folded(&self, block: &Block, record: &Logged) -> bool {
        let is_skipped = block.skipped.binary_search(&record.offset).is_ok();
        let Ok(origin) = Record::origin_of(record.bytes.clone()) else { return is_skipped };
        // The appenders of a block with a gap may be forgotten.
        if self.has_gap_in(block.first..block.end) {
            return is_skipped || record.append_time_ms <= block.last.ms();
        }
        match self.appenders.has(&origin) {
            Some(is_known) => is_known && (is_skipped || record.append_time_ms <= block.last.ms()),
            None => record.append_time_ms.saturating_add(APPENDER_MS) <= self.open.last.ms(),
        }
    }

    /// Gives up `offsets`, which are folded. Readers skip them and get `missed`.
    pub fn accept_gap(&mut self, offsets: Range<Offset>, until_ms: u64) {
        let (mut first, mut gap) = (offsets.start, Gap { end: offsets.end, until_ms });
        if offsets.is_empty() {
            return;
        }
        if offsets.end >= self.folded() {
            self.match_filters(None, offsets.start);
        }
        let overlaps = |_: &Offset, other: &mut Gap| other.end > offsets.start;
        for (other_first, other) in self.losses.gaps.extract_if(..offsets.end, overlaps) {
            first = first.min(other_first);
            gap = Gap { end: gap.end.max(other.end), until_ms: gap.until_ms.max(other.until_ms) };
            self.changed.insert(Part::Gap(other_first));
        }
        self.losses.gaps.insert(first, gap);
        self.changed.insert(Part::Gap(first));
        // The retry of a lost message is not a duplicate.
        self.ids.forget(offsets, &mut self.changed);
    }

    /// The messages from `lost_from` on are lost, and the log has new records from `log_offset` on. They get the next
    /// offsets of the stream. Fold them only after this is committed.
    pub fn accept_truncation(&mut self, lost_from: Offset, log_offset: Offset) {
        let folded = self.folded();
        self.close_block();
        self.accept_gap(lost_from.max(self.seam())..folded, self.open.last.ms());
        self.losses.shifts.insert(folded, folded.saturating_sub(log_offset).max(self.shift()));
        // A producer may append a lost record again.
        self.appenders = Appenders::default();
        self.is_end_lost = false;
        self.changed.extend([Part::Head, Part::Shift(folded)]);
    }

    /// Drops the gaps and shifts that no offset needs any more.
    pub(super) fn drop_old_losses(&mut self) {
        let edges = &mut self.manifest.edges;
        let start = edges.start;
        for (first, gap) in self.losses.gaps.extract_if(..start, |_, gap| gap.end <= start) {
            edges.missed_below = edges.missed_below.max(gap.end);
            edges.missed_until_ms = edges.missed_until_ms.max(gap.until_ms);
            self.changed.extend([Part::Gap(first), Part::Head]);
        }
        let current = self.losses.shifts.range(..=edges.seam).next_back().map_or(0, |(first, _)| *first);
        let old = self.losses.shifts.extract_if(..current, |_, _| true);
        self.changed.extend(old.map(|(first, _)| Part::Shift(first)));
    }
}
