//! Collects records for one block.

use super::block::{MovedBlock, MovedRecord};
use crate::binary::Writer;
use crate::partition::Offset;
use crate::queue::backlog::Tally;
use crate::queue::queue_index::listing::ListingBuilder;
use crate::queue::queue_index::{BLOCK_OFFSETS, Fingerprint};
use bytes::Bytes;
use std::ops::Range;

/// A reader fetches a whole page for one record. Only a page with one record is larger than this.
const PAGE_BYTES: usize = 32 << 10;
const PAGE_RECORDS: usize = 1_024;
/// A block ends when its records have this size.
const BLOCK_BYTES: usize = 4 << 20;
/// A record for more queues than this is listed once for all queues.
const LISTED_MAX: usize = 256;

pub struct BlockBuilder {
    offsets: Range<Offset>,
    /// The first offset and the content of each page.
    pages: Vec<(Offset, Writer)>,
    page_records: usize,
    listing: ListingBuilder,
    size: Tally,
    bytes: usize,
}

/// A block that is not in the backlog log yet.
pub struct UnwrittenBlock {
    offsets: Range<Offset>,
    size: Tally,
    /// The first offset and the content of each part.
    parts: Vec<(Offset, Bytes)>,
}

impl BlockBuilder {
    /// Starts a block whose first record is at `first`.
    #[must_use]
    pub fn new(first: Offset) -> Self {
        let listing = ListingBuilder::new(first..Offset::MAX);
        Self {
            offsets: first..first,
            pages: Vec::new(),
            page_records: 0,
            listing,
            size: Tally::default(),
            bytes: 0,
        }
    }

    /// Whether the record at `offset` can be next. Otherwise the block must end.
    pub fn has_room(&mut self, offset: Offset) -> bool {
        self.size.messages < BLOCK_OFFSETS && self.bytes < BLOCK_BYTES && self.listing.advance_to(offset)
    }

    /// Adds the first record, or one that [`Self::has_room`] has accepted. It is in the backlog of `queues`.
    pub fn add(&mut self, record: &MovedRecord, queue_bytes: usize, queues: &[Fingerprint]) {
        let MovedRecord { offset, append_time_ms, bytes } = record;
        let fits = |(_, page): &(_, Writer)| page.len() + bytes.len() <= PAGE_BYTES;
        let mut previous = self.offsets.end.saturating_sub(1);
        if self.page_records == PAGE_RECORDS || !self.pages.last().is_some_and(fits) {
            self.pages.push((*offset, Writer::default()));
            (previous, self.page_records) = (*offset, 0);
        }
        let (_, page) = self.pages.last_mut().expect("a page was added");
        page.number(offset - previous);
        page.number(*append_time_ms);
        page.bytes(bytes);
        if queues.len() > LISTED_MAX {
            self.listing.add_for_all();
        } else {
            queues.iter().for_each(|queue| self.listing.add_for(*queue));
        }
        self.offsets.end = offset + 1;
        self.page_records += 1;
        self.size.add(queue_bytes as u64);
        self.bytes += bytes.len();
    }

    #[must_use]
    pub fn finish(self) -> UnwrittenBlock {
        let pages = self.pages.into_iter().map(|(first, page)| (first, page.finish()));
        let parts = pages.chain([(self.offsets.end, self.listing.finish().encode())]).collect();
        UnwrittenBlock { offsets: self.offsets, size: self.size, parts }
    }
}

impl UnwrittenBlock {
    /// The content of each part.
    pub fn parts(&self) -> impl Iterator<Item = &Bytes> {
        self.parts.iter().map(|(_, content)| content)
    }

    /// Its pieces were appended within `positions`. `starts` has a lower bound of the position of each part.
    #[must_use]
    pub fn written(self, id: u64, positions: Range<Offset>, starts: &[Offset], is_base: bool) -> MovedBlock {
        let (mut table, mut offset, mut position) = (Writer::default(), self.offsets.start, positions.start);
        for ((first, _), start) in self.parts.iter().zip(starts) {
            table.number(first - offset);
            table.number(start.saturating_sub(position));
            (offset, position) = (*first, position.max(*start));
        }
        MovedBlock { offsets: self.offsets, id, positions, size: self.size, is_base, table: table.finish() }
    }
}
