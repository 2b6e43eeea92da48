//! Row keys, column families, qualifiers and the encoding of numbers. All of them are part of the storage format.

use crate::failure::{Failure, Result};
use bytes::{Buf, Bytes};
use tidemill_core::partition::{Partition, PartitionGroup};
use tidemill_hbase::Select;
use tidemill_store_remote::adapter::{LogInfo, LogKey, LogPartition};

pub(crate) const HEAD: &str = "h";
pub(crate) const ENTRIES: &str = "l";
pub(crate) const STATE: &str = "s";
pub(crate) const INDEX: &str = "x";
pub(crate) const FAMILIES: [&str; 4] = [HEAD, ENTRIES, STATE, INDEX];

pub(crate) const IDENTITY_ROW: Bytes = Bytes::from_static(b"\0identity");
pub(crate) const CATALOG_ROW: Bytes = Bytes::from_static(b"\0catalog");

pub(crate) const RECORD: Bytes = Bytes::from_static(b"i");
pub(crate) const VERSION: Bytes = Bytes::from_static(b"v");
pub(crate) const END: Bytes = Bytes::from_static(b"e");
pub(crate) const START: Bytes = Bytes::from_static(b"b");
pub(crate) const RESERVATION: Bytes = Bytes::from_static(b"w");
pub(crate) const GUARD: Bytes = Bytes::from_static(b"g");
pub(crate) const LAST_COMMIT: Bytes = Bytes::from_static(b"c");
pub(crate) const TOKEN: Bytes = Bytes::from_static(b"t");
pub(crate) const LANE_PREFIX: u8 = b'p';
pub(crate) const NAME_PREFIX: u8 = b'n';
pub(crate) const DELETED_PREFIX: u8 = b'd';

/// The first column of a family. HBase applies a column filter only to live cells, so without this cell, a read would
/// visit every deleted cell before it could seek to its range.
pub(crate) const ANCHOR: Bytes = Bytes::from_static(&[0]);
/// Above every offset, so that no trim deletes the anchor.
pub(crate) const ANCHOR_TIMESTAMP: u64 = 1 << 62;
/// Of several cells with the same timestamp, HBase returns the one that was written last.
pub(crate) const OVERWRITE: u64 = 1;

pub(crate) const RETAINED: LogPartition = LogPartition { log: LogKey::RETAINED, partition: Partition(0) };

/// The reversed bits distribute consecutive partitions evenly over the regions.
pub(crate) fn partition_row(at: LogPartition) -> Bytes {
    let salt = (at.partition.0 as u8).wrapping_add(at.log.0 as u8).reverse_bits();
    [&[salt, b'l'][..], &at.log.0.to_be_bytes(), &at.partition.0.to_be_bytes()].concat().into()
}

pub(crate) fn group_row(group: PartitionGroup) -> Bytes {
    [[(group.0 as u8).reverse_bits(), b'g'], group.0.to_be_bytes()].concat().into()
}

pub(crate) fn partitions(log: LogInfo) -> impl Iterator<Item = LogPartition> {
    (0..log.partitions).map(move |partition| LogPartition { log: log.key, partition: Partition(partition) })
}

pub(crate) fn fixed_logs(partitions: u16) -> [LogInfo; 2] {
    [LogInfo { key: LogKey::MESSAGES, partitions }, LogInfo { key: LogKey::RETAINED, partitions: 1 }]
}

pub(crate) fn lane_column(process: u64, lane: u8) -> Bytes {
    [&[LANE_PREFIX][..], &process.to_be_bytes(), &[lane]].concat().into()
}

pub(crate) fn prefixed(prefix: u8, rest: &[u8]) -> Bytes {
    [&[prefix], rest].concat().into()
}

/// Selects the columns of [`HEAD`] that start with `prefix`.
pub(crate) fn with_prefix(row: Bytes, prefix: u8) -> Select {
    Select::range(row, HEAD, vec![prefix].into(), Some(vec![prefix + 1].into()))
}

pub(crate) fn encode(numbers: &[u64]) -> Bytes {
    encode_with(numbers, &[])
}

pub(crate) fn encode_with(numbers: &[u64], rest: &[u8]) -> Bytes {
    let mut bytes = Vec::with_capacity(size_of_val(numbers) + rest.len());
    numbers.iter().for_each(|number| bytes.extend_from_slice(&number.to_be_bytes()));
    bytes.extend_from_slice(rest);
    bytes.into()
}

/// Returns the first numbers of a value, and the remaining bytes.
pub(crate) fn split<const N: usize>(value: &Bytes) -> Result<([u64; N], Bytes)> {
    if value.len() < size_of::<[u64; N]>() {
        return Err(Failure::corrupt("contains an invalid cell"));
    }
    let mut rest = value.clone();
    Ok((std::array::from_fn(|_| rest.get_u64()), rest))
}

pub(crate) fn decode<const N: usize>(value: &Bytes) -> Result<[u64; N]> {
    Ok(split(value)?.0)
}

pub(crate) fn decode_or_zero<const N: usize>(value: Option<&Bytes>) -> Result<[u64; N]> {
    value.map_or(Ok([0; N]), decode)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_keep_their_bytes() {
        let at = LogPartition { log: LogKey(0x0102), partition: Partition(1) };
        assert_eq!(&*partition_row(at), b"\xc0l\0\0\0\0\0\0\x01\x02\0\x01");
        assert_eq!(&*group_row(PartitionGroup(2)), b"\x40g\0\x02");
        assert_eq!(&*lane_column(7, 1), b"p\0\0\0\0\0\0\0\x07\x01");
    }

    #[test]
    fn a_short_value_is_an_error() {
        let value = encode_with(&[3], b"rest");
        assert_eq!(split(&value).unwrap(), ([3], "rest".into()));
        assert!(decode::<2>(&value).is_err());
    }
}
