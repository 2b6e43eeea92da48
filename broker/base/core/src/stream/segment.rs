//! The stored metadata of an archive segment.

use super::timestamp::Timestamp;
use crate::partition::Offset;
use std::fmt;

/// `<first>-<end>-<owner epoch>-<identity>-<number>.parquet`. No name is used twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SegmentName {
    pub first: Offset,
    pub end: Offset,
    pub epoch: u32,
    /// Of the partition, so that two clusters of one name do not sweep each other's files.
    pub identity: u32,
    /// Random.
    pub number: u32,
}

/// What proves a file to be the one that was written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Seal {
    pub bytes: u64,
    /// Of its footer, which has those of the row groups.
    pub checksum: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Segment {
    pub name: SegmentName,
    pub seal: Seal,
    pub messages: u64,
    /// Of the last message in it or before it.
    pub last: Timestamp,
}

impl SegmentName {
    /// Also takes what stores leave of an upload: `.NAME.tmp.1`, `NAME#1`.
    #[must_use]
    pub fn parse(file: &str) -> Option<Self> {
        let mut parts = file.trim_start_matches('.').split_once(".parquet")?.0.splitn(5, '-');
        Some(Self {
            first: parts.next()?.parse().ok()?,
            end: parts.next()?.parse().ok()?,
            epoch: parts.next()?.parse().ok()?,
            identity: u32::from_str_radix(parts.next()?, 16).ok()?,
            number: u32::from_str_radix(parts.next()?, 16).ok()?,
        })
    }
}

impl fmt::Display for SegmentName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { first, end, epoch, identity, number } = self;
        write!(formatter, "{first:020}-{end:020}-{epoch}-{identity:08x}-{number:08x}.parquet")
    }
}
