//! The cell that contains the end of a partition. Every append compares and replaces it.

use crate::failure::Result;
use crate::layout::{END, RESERVATION, decode, encode_with, split};
use bytes::{Buf, Bytes};
use parking_lot::Mutex;
use std::collections::HashMap;
use tidemill_core::partition::Offset;
use tidemill_hbase::Outcome;
use tidemill_store_remote::adapter::{LogPartition, NewEntry};

const RECENT_APPENDS: usize = 16;
/// A record count and a size, with 32 bits each.
const APPEND_BYTES: usize = 8;
const CACHED_MAX: usize = 16_384;

#[derive(Debug, Clone, Default)]
pub(crate) struct Head {
    pub(crate) end: Offset,
    pub(crate) time_ms: u64,
    /// The record counts and sizes of the last appends, newest first.
    recent: Vec<u8>,
    /// The process in the cell [`RESERVATION`], which is read together with the head.
    pub(crate) reserved_by: Option<u64>,
}

impl Head {
    pub(crate) fn encode(&self) -> Bytes {
        encode_with(&[self.end, self.time_ms], &self.recent)
    }

    pub(crate) fn after(&self, entries: &[NewEntry], now_ms: u64) -> Self {
        let count: u32 = entries.iter().map(|entry| entry.count).sum();
        let bytes: u32 = entries.iter().map(|entry| entry.bytes.len() as u32).sum();
        let mut recent = [&count.to_be_bytes()[..], &bytes.to_be_bytes(), &self.recent].concat();
        recent.truncate(RECENT_APPENDS * APPEND_BYTES);
        Self {
            end: self.end + Offset::from(count),
            time_ms: self.time_ms.max(now_ms),
            recent,
            reserved_by: None,
        }
    }

    /// A different value for the same records.
    pub(crate) fn with_later_time(&self) -> Self {
        Self { time_ms: self.time_ms + 1, ..self.clone() }
    }

    /// An upper limit for the size of the entries that end above `from`, if they belong to recent appends.
    pub(crate) fn bytes_above(&self, from: Offset) -> Option<usize> {
        let (mut recent, mut first, mut bytes) = (&self.recent[..], self.end, 0);
        while first > from {
            first = first.checked_sub(recent.try_get_u32().ok()?.into())?;
            bytes += recent.try_get_u32().ok()? as usize;
        }
        Some(bytes)
    }
}

/// The last known heads. An outdated head only costs an append one more round trip.
#[derive(Default)]
pub(crate) struct HeadCache(Mutex<HashMap<LogPartition, Head>>);

impl HeadCache {
    pub(crate) fn get(&self, at: LogPartition) -> Option<Head> {
        self.0.lock().get(&at).cloned()
    }

    /// Returns and caches the head in a row that was read. `None` means that the partition does not exist.
    pub(crate) fn update(&self, at: LogPartition, row: &Outcome) -> Result<Option<Head>> {
        let Some(value) = row.value(&END) else { return Ok(None) };
        let ([end, time_ms], recent) = split(value)?;
        let reservation = row.value(&RESERVATION).filter(|value| !value.is_empty());
        let reserved_by = reservation.map(|value| decode(value).map(|[process]| process)).transpose()?;
        let head = Head { end, time_ms, recent: recent.to_vec(), reserved_by };
        let mut heads = self.0.lock();
        if heads.len() >= CACHED_MAX {
            heads.clear();
        }
        heads.insert(at, head.clone());
        Ok(Some(head))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_head_has_the_sizes_of_the_last_appends_and_the_highest_time() {
        let entries = [NewEntry { count: 2, bytes: "12345".into() }];
        let head = (0..20).rev().fold(Head::default(), |head, now_ms| head.after(&entries, now_ms));
        assert_eq!((head.end, head.time_ms, head.encode().len()), (40, 19, 144));
        assert_eq!(
            [40, 39, 38, 8, 7].map(|from| head.bytes_above(from)),
            [Some(0), Some(5), Some(5), Some(80), None]
        );
    }
}
