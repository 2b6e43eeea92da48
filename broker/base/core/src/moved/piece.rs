//! The records of the backlog log. Each is a *piece* of one part of a block, and is small enough for every store.
//!
//! A reader identifies pieces by their header and not by their position. A previous owner can append between them, and a
//! store can repeat an append or report a position that is too low.
//!
//! Piece: version, block ID (8 bytes), number of the part, size of the part, start of the piece in the part, content.

use crate::binary::{Reader, Writer};
use bytes::{Bytes, BytesMut};

const VERSION: u8 = 1;
const PIECE_BYTES: usize = 60 << 10;

/// The pieces of a part that is not empty.
pub fn split(block: u64, part: u64, content: &[u8]) -> impl Iterator<Item = Bytes> {
    content.chunks(PIECE_BYTES).enumerate().map(move |(index, chunk)| {
        let mut writer = Writer::versioned(VERSION, 32 + chunk.len());
        writer.u64(block);
        for number in [part, content.len() as u64, (index * PIECE_BYTES) as u64] {
            writer.number(number);
        }
        writer.encoded(chunk);
        writer.finish()
    })
}

/// Joins the pieces of one part.
pub struct Assembly {
    block: u64,
    part: u64,
    content: BytesMut,
}

impl Assembly {
    #[must_use]
    pub fn new(block: u64, part: u64) -> Self {
        Self { block, part, content: BytesMut::new() }
    }

    /// Takes the next record of the backlog log, and ignores it unless it is the next piece. Returns the part when it is
    /// complete.
    pub fn add(&mut self, record: Bytes) -> Option<Bytes> {
        let mut reader = Reader::new(record);
        let header = (reader.u8("version").ok()?, reader.u64("block").ok()?, reader.number("part").ok()?);
        let (size, start) = (reader.number("size").ok()?, reader.number("start").ok()?);
        if header != (VERSION, self.block, self.part) || start != self.content.len() as u64 {
            return None;
        }
        let chunk = reader.into_rest();
        if chunk.len() as u64 == size {
            return Some(chunk);
        }
        self.content.extend_from_slice(&chunk);
        (self.content.len() as u64 == size).then(|| self.content.split().freeze())
    }
}
