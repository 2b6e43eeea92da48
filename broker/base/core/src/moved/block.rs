//! The state entry of a block, which says where its parts are in the backlog log.
//!
//! The *parts* of a block are its pages, followed by the [listing](crate::queue::queue_index::listing) of its queues.
//! - Page: for each record, the distance from the previous offset, the append time and the record.
//! - Value: version, flags (bit 0: base), ID (8 bytes), number of offsets, first position, number of positions, records,
//!   their size, and the table of the parts.
//! - Table: for each part, the distances of its first offset and of its position from those of the previous part.

use crate::binary::{FormatError, Reader, Writer};
use crate::partition::Offset;
use crate::queue::backlog::Tally;
use crate::state::{STATE_VERSION, read_flags, read_version_1};
use bytes::Bytes;
use std::ops::Range;

const FLAG_BASE: u8 = 1;

/// The needed records of a range of offsets. A *position* is an offset of the backlog log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MovedBlock {
    /// From its first record to its last one.
    pub offsets: Range<Offset>,
    /// A random number. It distinguishes the pieces of this block from those that a previous owner appends late.
    pub id: u64,
    /// All its pieces are in this range.
    pub positions: Range<Offset>,
    /// Its records, with the size that they have in a queue.
    pub size: Tally,
    /// It was written by a pass that selected the records of all blocks.
    pub is_base: bool,
    /// Stays encoded, because it is most of the memory of a block.
    pub(super) table: Bytes,
}

/// A page or the listing of a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Part {
    pub number: u64,
    /// The first record of a page, or the end of the block.
    pub offset: Offset,
    /// Its first piece is at this position or later.
    pub position: Offset,
}

/// A record in a page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MovedRecord {
    pub offset: Offset,
    pub append_time_ms: u64,
    pub bytes: Bytes,
}

impl MovedBlock {
    fn parts(&self) -> impl Iterator<Item = Part> {
        let (mut table, mut offset, mut position) =
            (Reader::new(self.table.clone()), self.offsets.start, self.positions.start);
        (0..).map_while(move |number| {
            offset = offset.checked_add(table.number("part offset").ok()?)?;
            position = position.checked_add(table.number("part position").ok()?)?;
            Some(Part { number, offset, position })
        })
    }

    /// The page for an offset of the block, and the offset at which the next part starts.
    #[must_use]
    pub fn page_of(&self, offset: Offset) -> Option<(Part, Offset)> {
        let mut pages = self.parts().zip(self.parts().skip(1));
        pages.find(|(_, next)| offset < next.offset).map(|(page, next)| (page, next.offset))
    }

    #[must_use]
    pub fn listing(&self) -> Option<Part> {
        self.parts().last()
    }

    #[must_use]
    pub fn encode(&self) -> Bytes {
        let Self { offsets, id, positions, size, is_base, table } = self;
        let mut writer = Writer::versioned(STATE_VERSION, 64 + table.len());
        writer.u8(u8::from(*is_base) * FLAG_BASE);
        writer.u64(*id);
        writer.number(offsets.end - offsets.start);
        for number in [positions.start, positions.end - positions.start, size.messages, size.bytes] {
            writer.number(number);
        }
        writer.bytes(table);
        writer.finish()
    }

    pub(super) fn decode(end: Offset, value: Bytes) -> Result<Self, FormatError> {
        let mut reader = read_version_1(value, "block version")?;
        let is_base = read_flags(&mut reader, "block flags", FLAG_BASE)? != 0;
        let id = reader.u64("block id")?;
        let offsets = end.saturating_sub(reader.number("block offsets")?)..end;
        let position = reader.number("block position")?;
        let positions = position..position.saturating_add(reader.number("block positions")?);
        let size = Tally { messages: reader.number("block records")?, bytes: reader.number("block bytes")? };
        // A slice would keep the buffer of the whole state.
        let table = Bytes::copy_from_slice(&reader.bytes("block parts")?);
        reader.finish()?;
        let block = Self { offsets, id, positions, size, is_base, table };
        let is_complete = block.listing().is_some_and(|last| last.number > 0 && last.offset == end);
        is_complete.then_some(block).ok_or(FormatError::Unknown { field: "block end", value: end })
    }
}

impl Part {
    /// Decodes the content of a page. Each record has its own memory, because few of them may stay in use.
    ///
    /// # Errors
    ///
    /// [`FormatError`] if the page is corrupt.
    pub fn records(self, page: Bytes) -> Result<Vec<MovedRecord>, FormatError> {
        let (mut reader, mut offset, mut records) = (Reader::new(page), self.offset, Vec::new());
        while !reader.is_empty() {
            offset = offset.saturating_add(reader.number("record offset")?);
            let append_time_ms = reader.number("append time")?;
            let bytes = Bytes::copy_from_slice(&reader.bytes("moved record")?);
            records.push(MovedRecord { offset, append_time_ms, bytes });
        }
        Ok(records)
    }
}
