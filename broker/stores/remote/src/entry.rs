//! The stored form of consecutive records.
//!
//! An entry has a version byte and the CRC32C of the remaining bytes. Each record follows with its length. Numbers have
//! four bytes, big-endian. A record of the retained log begins with a [`RetainedKey`].

use crate::adapter::NewEntry;
use bytes::{BufMut, Bytes};
use tidemill_store::retained::CompactionKey;

const VERSION: u8 = 1;
const HEADER_BYTES: usize = 5;
const LENGTH_BYTES: usize = 4;
/// An entry is larger only if it has a single record.
pub(crate) const ENTRY_BYTES: usize = 64 << 10;
/// The limit for a record and for a state value. It has room for a packet of 8 MiB, and fits an HBase cell of 10 MiB.
pub(crate) const VALUE_BYTES_MAX: usize = 9 << 20;

/// Packs `records` into entries of at most `bytes_max`. A larger record gets its own entry.
pub(crate) fn pack(mut records: &[&[u8]], bytes_max: usize) -> Vec<NewEntry> {
    let mut entries = Vec::new();
    while let Some(first) = records.first() {
        let (mut count, mut size) = (1, HEADER_BYTES + LENGTH_BYTES + first.len());
        while let Some(next) = records.get(count).filter(|next| size + LENGTH_BYTES + next.len() <= bytes_max)
        {
            (count, size) = (count + 1, size + LENGTH_BYTES + next.len());
        }
        let mut bytes = Vec::with_capacity(size);
        bytes.extend([VERSION, 0, 0, 0, 0]);
        for record in &records[..count] {
            bytes.put_u32(record.len() as u32);
            bytes.put_slice(record);
        }
        let checksum = crc32c::crc32c(&bytes[HEADER_BYTES..]);
        bytes[1..HEADER_BYTES].copy_from_slice(&checksum.to_be_bytes());
        entries.push(NewEntry { count: count as u32, bytes: bytes.into() });
        records = &records[count..];
    }
    entries
}

/// Returns the records of an entry, or the reason why it is unreadable.
pub(crate) fn unpack(entry: &[u8]) -> Result<Vec<&[u8]>, &'static str> {
    const TRUNCATED: &str = "the entry is truncated";
    let ([version, checksum @ ..], mut rest) = entry.split_first_chunk::<HEADER_BYTES>().ok_or(TRUNCATED)?;
    if *version != VERSION {
        return Err("the entry has an unknown version");
    }
    if crc32c::crc32c(rest) != u32::from_be_bytes(*checksum) {
        return Err("the checksum of the entry does not match");
    }
    let mut records = Vec::new();
    while !rest.is_empty() || records.is_empty() {
        let (length, tail) = rest.split_first_chunk().ok_or(TRUNCATED)?;
        let (record, tail) = tail.split_at_checked(u32::from_be_bytes(*length) as usize).ok_or(TRUNCATED)?;
        records.push(record);
        rest = tail;
    }
    Ok(records)
}

/// The first 16 bytes of the SHA-256 of a topic. A client cannot find a topic that replaces another client's topic.
pub(crate) type TopicDigest = [u8; 16];

/// Tells the cleaner what a record of the retained log replaces. It is stored as a kind byte and a digest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RetainedKey {
    /// The record was appended without a key, and is never deleted.
    None,
    Sets(TopicDigest),
    Clears(TopicDigest),
}

impl RetainedKey {
    pub(crate) fn of(key: &CompactionKey) -> Self {
        let digest = ring::digest::digest(&ring::digest::SHA256, key.topic.as_str().as_bytes());
        let digest = *digest.as_ref().first_chunk().expect("SHA-256 has 32 bytes");
        if key.deletes { Self::Clears(digest) } else { Self::Sets(digest) }
    }

    pub(crate) fn prepend_to(self, record: &[u8]) -> Bytes {
        let (kind, digest) = match self {
            Self::None => (0, TopicDigest::default()),
            Self::Sets(digest) => (1, digest),
            Self::Clears(digest) => (2, digest),
        };
        [&[kind], &digest[..], record].concat().into()
    }

    /// Reverses [`Self::prepend_to`].
    pub(crate) fn split(stored: &[u8]) -> (Self, &[u8]) {
        match stored.split_first_chunk::<17>() {
            Some(([1, digest @ ..], record)) => (Self::Sets(*digest), record),
            Some(([2, digest @ ..], record)) => (Self::Clears(*digest), record),
            Some((_, record)) => (Self::None, record),
            None => (Self::None, &[]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidemill_core::topic::TopicName;

    const VERSION_1: &[u8] = b"\x01\x0b\xc0\x8f\x25\0\0\0\x02ab\0\0\0\0";

    #[test]
    fn version_1_keeps_its_bytes() {
        let records: [&[u8]; 2] = [b"ab", b""];
        assert_eq!(pack(&records, ENTRY_BYTES), [NewEntry { count: 2, bytes: VERSION_1.into() }]);
        assert_eq!(unpack(VERSION_1), Ok(records.to_vec()));

        let key = RetainedKey::of(&CompactionKey { topic: TopicName::parse("abc").unwrap(), deletes: true });
        let stored = b"\x02\xba\x78\x16\xbf\x8f\x01\xcf\xea\x41\x41\x40\xde\x5d\xae\x22\x23record";
        assert_eq!(key.prepend_to(b"record"), stored[..]);
        assert_eq!(RetainedKey::split(stored), (key, &b"record"[..]));
    }

    #[test]
    fn every_changed_byte_and_every_truncation_is_detected() {
        for at in 0..VERSION_1.len() {
            let mut changed = VERSION_1.to_vec();
            changed[at] ^= 1;
            assert!(unpack(&changed).is_err() && unpack(&VERSION_1[..at]).is_err(), "byte {at}");
        }
    }

    #[test]
    fn only_a_single_record_exceeds_the_limit() {
        let entries = pack(&[&[0; 10], &[0; 10], &[0; 10], &[0; 99], &[]], 33);
        let sizes: Vec<_> = entries.iter().map(|entry| (entry.count, entry.bytes.len())).collect();
        assert_eq!(sizes, [(2, 33), (1, 19), (1, 108), (1, 9)]);
    }
}
