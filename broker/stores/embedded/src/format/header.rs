//! The header of a segment.

use super::{Fields, FormatFault, SEGMENT_MAGIC, VERSION};
use bytes::BufMut;
use tidemill_core::partition::{Offset, Partition};

/// Where a partition stood when a segment was begun.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(in super::super) struct Base {
    /// Offset of the partition's first own record in this segment, if it gets one.
    pub(in super::super) offset: Offset,
    /// Everything below was trimmed.
    pub(in super::super) floor: Offset,
    /// So many offsets right below `offset` were given up: no record ever had them, or it is lost.
    pub(in super::super) skipped: u64,
}

/// The first bytes of a segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in super::super) struct SegmentHeader {
    pub(in super::super) number: u64,
    /// Random; begins every checksum of the segment, so that no record can hold something that passes for a frame.
    pub(in super::super) salt: u32,
    /// When the segment was created, in Unix milliseconds. Append times are relative to it.
    pub(in super::super) created_ms: u64,
    /// Of every partition, in order.
    pub(in super::super) bases: Vec<Base>,
}

impl SegmentHeader {
    pub(in super::super) fn length(&self) -> usize {
        Self::length_max(self.bases.len())
    }

    /// Length of a header with `partitions` partitions.
    pub(in super::super) fn length_max(partitions: usize) -> usize {
        4 + 2 + 2 + 8 + 4 + 8 + partitions * 24 + 4
    }

    /// Where `partition` stood, if there is such a partition.
    pub(in super::super) fn base(&self, partition: Partition) -> Option<Base> {
        self.bases.get(usize::from(partition.0)).copied()
    }

    pub(in super::super) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.length());
        bytes.put_slice(&SEGMENT_MAGIC);
        bytes.put_u16_le(VERSION);
        bytes.put_u16_le(u16::try_from(self.bases.len()).expect("there are at most 64 partitions"));
        bytes.put_u64_le(self.number);
        bytes.put_u32_le(self.salt);
        bytes.put_u64_le(self.created_ms);
        for base in &self.bases {
            bytes.put_u64_le(base.offset);
            bytes.put_u64_le(base.floor);
            bytes.put_u64_le(base.skipped);
        }
        bytes.put_u32_le(crc32c::crc32c(&bytes));
        bytes
    }

    /// Reads the header that `bytes` begins with.
    pub(in super::super) fn decode(bytes: &[u8]) -> Result<Self, FormatFault> {
        let mut fields = Fields(bytes);
        fields.begin(SEGMENT_MAGIC, "a segment", VERSION..=VERSION)?;
        let partitions = usize::from(fields.u16()?);
        let number = fields.u64()?;
        let salt = fields.u32()?;
        let created_ms = fields.u64()?;
        let mut bases = Vec::new();
        for _ in 0..partitions {
            bases.push(Base { offset: fields.u64()?, floor: fields.u64()?, skipped: fields.u64()? });
        }
        fields.check_sum(bytes)?;
        if bases.iter().any(|base| base.skipped > base.offset) {
            return Err(FormatFault::Value { field: "skipped" });
        }
        Ok(Self { number, salt, created_ms, bases })
    }
}
