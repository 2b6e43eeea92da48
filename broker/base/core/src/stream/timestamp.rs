//! The send timestamp of a message.

use crate::partition::{Offset, Partition};
use crate::record::Origin;
use serde::{Deserialize, Serialize};
use std::fmt;

const OFFSET_MASK: u64 = (1 << 40) - 1;
const MS_MASK: u64 = (1 << 48) - 1;
const RANDOM_MASK: u64 = (1 << 26) - 1;
const HYPHENS: [usize; 4] = [8, 13, 18, 23];
/// The position of each byte's first digit in the text form.
const BYTE_POSITIONS: [usize; 16] = [0, 2, 4, 6, 9, 11, 14, 16, 19, 21, 24, 26, 28, 30, 32, 34];

/// A UUIDv7: 48 bits of milliseconds, the lower 40 of the offset, 8 of the partition, and 26 that follow from who appended it.
/// It sorts alike as a number and as text.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Timestamp(pub u128);

impl Timestamp {
    #[must_use]
    pub fn new(ms: u64, offset: Offset, partition: Partition, random: u64) -> Self {
        let offset = offset & OFFSET_MASK;
        let upper = ms.min(MS_MASK) << 16 | 7 << 12 | offset >> 28;
        let lower = 2 << 62
            | (offset & 0xfff_ffff) << 34
            | u64::from(partition.0 & 0xff) << 26
            | random & RANDOM_MASK;
        Self(u128::from(upper) << 64 | u128::from(lower))
    }

    /// The timestamp of the next message: its append time, unless that would make it no higher than this one.
    #[must_use]
    pub fn next(self, append_time_ms: u64, offset: Offset, partition: Partition, origin: &Origin) -> Self {
        let ms = append_time_ms.max(self.ms());
        let has_wrapped = Self::new(ms, offset, partition, 0) <= self;
        Self::new(ms + u64::from(has_wrapped), offset, partition, Self::random_of(origin))
    }

    /// The random part of a record's timestamp.
    #[must_use]
    pub fn random_of(origin: &Origin) -> u64 {
        let parts =
            [origin.member.incarnation.0, origin.producer.into(), origin.sequence].map(u64::to_le_bytes);
        xxhash_rust::xxh3::xxh3_64(parts.as_flattened()) & RANDOM_MASK
    }

    /// Lower than every timestamp of this millisecond, and higher than all before.
    #[must_use]
    pub fn before(ms: u64) -> Self {
        Self(u128::from(ms.min(MS_MASK)) << 80)
    }

    /// Milliseconds since the Unix epoch.
    #[must_use]
    pub fn ms(self) -> u64 {
        crate::record::halves(self.0).0 >> 16
    }

    /// The offset of the message, if it is not below `floor`.
    #[must_use]
    pub fn offset_from(self, floor: Offset) -> Option<Offset> {
        let (upper, lower) = crate::record::halves(self.0);
        let distance = ((upper & 0xfff) << 28 | lower >> 34 & 0xfff_ffff).wrapping_sub(floor) & OFFSET_MASK;
        (distance <= OFFSET_MASK / 2).then(|| floor + distance)
    }

    #[must_use]
    pub fn random(self) -> u64 {
        crate::record::halves(self.0).1 & RANDOM_MASK
    }

    /// Takes a UUIDv7 with its hyphens.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut bits = 0;
        for (index, character) in text.chars().enumerate().take(37) {
            if !HYPHENS.contains(&index) {
                bits = bits << 4 | u128::from(character.to_digit(16)?);
            } else if character != '-' {
                return None;
            }
        }
        (text.len() == 36 && bits >> 76 & 0xf == 7).then_some(Self(bits))
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = [b'-'; 36];
        let digit = |value: u8| b"0123456789abcdef"[usize::from(value)];
        for (&index, &byte) in BYTE_POSITIONS.iter().zip(&self.0.to_be_bytes()) {
            (text[index], text[index + 1]) = (digit(byte >> 4), digit(byte & 0xf));
        }
        formatter.write_str(str::from_utf8(&text).map_err(|_| fmt::Error)?)
    }
}

impl fmt::Debug for Timestamp {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}
