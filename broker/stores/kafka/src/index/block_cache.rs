//! Caches the index blocks of one partition, and selects the next position to read in the index topic.
//!
//! The topic contains the blocks in offset order, so a binary search finds the blocks for an offset. The results of
//! earlier reads narrow later searches.

use std::collections::VecDeque;
use tidemill_core::partition::Offset;
use tidemill_core::queue::queue_index::Block;
use tidemill_store::queue_index::BLOCKS_BYTES_MAX;

/// An offset in the index topic.
pub(super) type IndexOffset = u64;

/// The minimum length of a range for a binary search. A shorter range is read sequentially.
const BINARY_SEARCH_MIN: IndexOffset = 64;
/// Pieces after which all are forgotten. They are some thousand records each.
const PIECES_MAX: usize = 4_096;
/// Bytes of blocks that are kept because they were written here, at least one.
const RECENT_BYTES_MAX: usize = 512 << 10;

/// Blocks that follow each other in the topic.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Piece {
    pub(super) blocks: Vec<Block>,
    /// Behind the last record that was read.
    pub(super) next: IndexOffset,
    /// The topic ended here.
    pub(super) is_last: bool,
}

/// Where a piece is to be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Range {
    pub(super) at: IndexOffset,
    /// What is at or behind this place is known.
    pub(super) until: IndexOffset,
    /// [`BlockCache::overflows`] when this was asked for.
    overflows: u64,
}

/// The next step of a search.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    Found(Found),
    Read(Range),
    /// Ask Kafka where the partition begins and ends.
    Measure,
}

/// The result of a search.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Found {
    pub(super) blocks: Vec<Block>,
    /// No block before this place ends behind the offset that was searched for.
    pub(super) place: IndexOffset,
}

/// A piece that was read once.
struct CachedPiece {
    at: IndexOffset,
    next: IndexOffset,
    /// First offset of its first block; the highest number if it has none, which happens only at the end of the topic.
    first: Offset,
    /// End of its last block.
    end: Offset,
    /// What follows in the topic is in [`BlockCache::recent`].
    is_last: bool,
    /// Empty after the memory was needed for others.
    blocks: Vec<Block>,
}

#[derive(Default)]
pub(super) struct BlockCache {
    bounds: Option<(IndexOffset, IndexOffset)>,
    /// In the order of their places.
    pieces: Vec<CachedPiece>,
    /// The piece that was read last.
    newest: IndexOffset,
    /// The latest blocks that were written here. There are no others from the first of them on.
    recent: VecDeque<Block>,
    /// How often [`Self::recent`] was too long. Then it no longer follows what was read from the topic.
    overflows: u64,
    /// No queue needs offsets below.
    floor: Offset,
    /// The floor when the topic was last trimmed.
    trimmed: Option<Offset>,
}

impl BlockCache {
    /// The topic has places from `start` to `end`.
    pub(super) fn measure(&mut self, start: IndexOffset, end: IndexOffset) {
        self.bounds = Some((start, end));
    }

    /// Forgets where things are in the topic.
    pub(super) fn forget_places(&mut self) {
        self.bounds = None;
        self.pieces.clear();
    }

    /// A block was committed here.
    pub(super) fn push(&mut self, block: Block) {
        self.recent.push_back(block);
        while self.recent.len() > 1 && bytes(&self.recent) > RECENT_BYTES_MAX {
            self.recent.pop_front();
            self.overflows += 1;
            self.bounds = None;
            self.pieces.retain(|piece| piece.first != Offset::MAX);
            self.pieces.iter_mut().for_each(|piece| piece.is_last = false);
        }
    }

    /// No queue needs offsets below `floor` any more.
    pub(super) fn raise_floor(&mut self, floor: Offset) {
        self.floor = self.floor.max(floor);
        while self.recent.front().is_some_and(|block| block.end <= self.floor) {
            self.recent.pop_front();
        }
    }

    /// Whether `floor` is at least `distance` above the one at which the topic was trimmed last.
    pub(super) fn is_trim_due(&self, floor: Offset, distance: Offset) -> bool {
        self.trimmed.is_none_or(|trimmed| floor >= trimmed.saturating_add(distance))
    }

    /// The topic was trimmed up to `place`.
    pub(super) fn trim(&mut self, floor: Offset, place: IndexOffset) {
        self.trimmed = Some(floor);
        self.pieces.retain(|piece| piece.at >= place);
        if let Some((start, _)) = &mut self.bounds {
            *start = place.max(*start);
        }
    }

    /// The blocks that end above `from`, if they were written here.
    pub(super) fn recent(&self, from: Offset) -> Option<Vec<Block>> {
        let from = from.max(self.floor);
        let is_covered = self.recent.front().is_some_and(|oldest| oldest.first <= from);
        is_covered.then(|| above(&self.recent, from))
    }

    /// Searches the topic for the first block that ends above `from`.
    pub(super) fn search(&self, from: Offset) -> Step {
        let from = from.max(self.floor);
        let Some((start, end)) = self.bounds else { return Step::Measure };
        let split = self.pieces.partition_point(|piece| piece.first <= from);
        let mut low = start;
        if let Some(below) = split.checked_sub(1).and_then(|index| self.pieces.get(index)) {
            if below.end > from {
                return self.answer(below, from);
            }
            if below.is_last {
                return self.end(below.next, from);
            }
            low = below.next.max(start);
        }
        let until = match self.pieces.get(split) {
            Some(next) if next.at > low => next.at,
            Some(next) if next.first == Offset::MAX => return self.end(next.at, from),
            Some(next) => return self.answer(next, from),
            None => IndexOffset::MAX,
        };
        let distance = until.min(end.max(low)) - low;
        let at = if distance > BINARY_SEARCH_MIN { low + distance / 2 } else { low };
        Step::Read(self.range(at, until))
    }

    fn answer(&self, piece: &CachedPiece, from: Offset) -> Step {
        if piece.blocks.is_empty() {
            return Step::Read(self.range(piece.at, piece.next));
        }
        Step::Found(Found { blocks: above(&piece.blocks, from), place: piece.at })
    }

    /// The topic has no such block; those that were written here since may be.
    fn end(&self, place: IndexOffset, from: Offset) -> Step {
        Step::Found(Found { blocks: above(&self.recent, from), place })
    }

    fn range(&self, at: IndexOffset, until: IndexOffset) -> Range {
        Range { at, until, overflows: self.overflows }
    }

    /// Adds what was read in `range`.
    pub(super) fn add(&mut self, range: Range, piece: Piece) {
        if self.pieces.len() >= PIECES_MAX {
            self.pieces.clear();
        }
        let index = self.pieces.partition_point(|known| known.at < range.at);
        let former = self.pieces.get(index).is_some_and(|known| known.at == range.at);
        let former = former.then(|| self.pieces.remove(index));
        let Piece { mut blocks, next, is_last } = piece;
        let is_last = is_last && range.overflows == self.overflows;
        // A commit that was repeated may have added its blocks twice.
        let mut end = 0;
        blocks.retain(|block| {
            block.first >= end && {
                end = block.end;
                true
            }
        });
        let first = blocks.first().map_or(Offset::MAX, |block| block.first);
        if first == Offset::MAX && !is_last {
            // There is nothing before the next piece, so that one begins here.
            if let Some(following) = self.pieces.get_mut(index) {
                following.at = range.at;
            }
            return;
        }
        let is_last = is_last || former.is_some_and(|former| former.next == next && former.is_last);
        self.newest = range.at;
        self.pieces.insert(index, CachedPiece { at: range.at, next, first, end, is_last, blocks });
    }

    /// Bytes of the blocks that were read.
    pub(super) fn bytes(&self) -> usize {
        self.pieces.iter().map(|piece| bytes(&piece.blocks)).sum()
    }

    /// Gives up the blocks of a piece that is not the newest one: any, chosen by `number`. Sessions that come back read the
    /// index from front to back, one after the other, so the piece that was not used for longest is needed next.
    pub(super) fn evict(&mut self, number: usize) -> bool {
        let newest = self.newest;
        let mut loaded: Vec<_> =
            self.pieces.iter_mut().filter(|piece| piece.at != newest && !piece.blocks.is_empty()).collect();
        let count = loaded.len();
        let Some(piece) = number.checked_rem(count).and_then(|index| loaded.get_mut(index)) else {
            return false;
        };
        piece.blocks = Vec::new();
        true
    }
}

fn bytes<'a>(blocks: impl IntoIterator<Item = &'a Block>) -> usize {
    blocks.into_iter().map(|block| block.bytes.len()).sum()
}

/// Those of `blocks` that end above `from`, as many as one answer may have.
fn above<'a>(blocks: impl IntoIterator<Item = &'a Block>, from: Offset) -> Vec<Block> {
    let mut bytes = 0;
    let found = blocks.into_iter().filter(|block| block.end > from).take_while(|block| {
        let is_enough = bytes >= BLOCKS_BYTES_MAX;
        bytes += block.bytes.len();
        !is_enough
    });
    found.cloned().collect()
}

#[cfg(test)]
mod tests;
