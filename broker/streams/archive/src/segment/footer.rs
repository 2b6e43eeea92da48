//! The end of a segment: Parquet's metadata, with two keys of our own.
//!
//! `tidemill.format` is `1`. `tidemill.groups` has a line for each row group: first offset, end offset, first byte, end byte,
//! XXH3-64 of these bytes, and the last timestamp, all as decimal numbers.

use super::SegmentError;
use parquet::file::metadata::{KeyValue, ParquetMetaData, ParquetMetaDataReader};
use std::ops::Range;
use tidemill_core::partition::Offset;
use tidemill_core::stream::entry::Place;
use tidemill_core::stream::segment::Seal;
use tidemill_core::stream::timestamp::Timestamp;
use xxhash_rust::xxh3::xxh3_64;

const FORMAT_KEY: &str = "tidemill.format";
const FORMAT: &str = "1";
const GROUPS_KEY: &str = "tidemill.groups";
/// The length of the metadata, and `PAR1`.
const TRAILER_BYTES: usize = 8;
const INVALID: SegmentError = SegmentError::Invalid { part: "footer" };

#[derive(Debug)]
pub(crate) struct Footer {
    pub(super) metadata: ParquetMetaData,
    /// Invariant: one for each row group of `metadata`.
    pub(super) groups: Vec<Group>,
}

#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) offsets: Range<Offset>,
    pub(crate) bytes: Range<u64>,
    pub(super) checksum: u64,
    pub(super) last: Timestamp,
}

impl Footer {
    /// How many bytes the footer claims to have. `tail` is the end of the file.
    pub(crate) fn length(tail: &[u8]) -> Result<usize, SegmentError> {
        let length = tail.strip_suffix(b"PAR1").and_then(<[u8]>::last_chunk).ok_or(INVALID)?;
        Ok((u32::from_le_bytes(*length) as usize).saturating_add(TRAILER_BYTES))
    }

    pub(crate) fn parse(tail: &[u8], seal: Seal) -> Result<Self, SegmentError> {
        let bytes = footer_of(tail)?;
        if xxh3_64(bytes) != seal.checksum {
            return Err(SegmentError::Checksum { part: "the footer" });
        }
        let metadata = ParquetMetaDataReader::decode_metadata(&bytes[..bytes.len() - TRAILER_BYTES])?;
        let pairs = metadata.file_metadata().key_value_metadata().ok_or(INVALID)?;
        let value = |key| pairs.iter().find(|pair| pair.key == key)?.value.as_deref();
        if value(FORMAT_KEY) != Some(FORMAT) {
            return Err(SegmentError::Newer);
        }
        let groups: Option<Vec<_>> = value(GROUPS_KEY).ok_or(INVALID)?.lines().map(Group::parse).collect();
        let groups = groups.filter(|groups| groups.len() == metadata.num_row_groups()).ok_or(INVALID)?;
        Ok(Self { metadata, groups })
    }

    pub(crate) fn check_groups(&self, file: &[u8]) -> Result<(), SegmentError> {
        let is_intact = |group: &Group| {
            file.get(group.bytes.start as usize..group.bytes.end as usize).map(xxh3_64)
                == Some(group.checksum)
        };
        if self.groups.iter().all(is_intact) {
            Ok(())
        } else {
            Err(SegmentError::Checksum { part: "a row group" })
        }
    }

    /// The group at `place`, else the last one, with its index. A segment without messages has none.
    pub(crate) fn find(&self, place: Place) -> Option<(usize, &Group)> {
        let before = self.groups.partition_point(|group| match place {
            Place::At(offset) => group.offsets.end <= offset,
            Place::After(timestamp) => group.last <= timestamp,
        });
        self.groups.iter().enumerate().take(before + 1).next_back()
    }
}

impl Group {
    fn parse(line: &str) -> Option<Self> {
        let mut words = line.split(' ');
        let mut number = || words.next()?.parse().ok();
        Some(Self {
            offsets: number()?..number()?,
            bytes: number()?..number()?,
            checksum: number()?,
            last: Timestamp(words.next()?.parse().ok()?),
        })
    }

    fn to_line(&self) -> String {
        let Self { offsets, bytes, checksum, last } = self;
        format!("{} {} {} {} {checksum} {}\n", offsets.start, offsets.end, bytes.start, bytes.end, last.0)
    }
}

pub(super) fn build_keys(groups: &[Group]) -> [KeyValue; 2] {
    let lines: String = groups.iter().map(Group::to_line).collect();
    [KeyValue::new(FORMAT_KEY.into(), FORMAT.to_owned()), KeyValue::new(GROUPS_KEY.into(), lines)]
}

pub(crate) fn seal_of(file: &[u8]) -> Result<Seal, SegmentError> {
    Ok(Seal { bytes: file.len() as u64, checksum: xxh3_64(footer_of(file)?) })
}

fn footer_of(tail: &[u8]) -> Result<&[u8], SegmentError> {
    let start = tail.len().checked_sub(Footer::length(tail)?).ok_or(INVALID)?;
    Ok(&tail[start..])
}
