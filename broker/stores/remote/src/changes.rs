//! The stored form of state entries and index blocks.
//!
//! A stored key begins with its partition in two bytes. A stored block begins with its first offset in eight bytes. Both
//! numbers are big-endian.

use crate::adapter::{Changes, NUMBER_MAX, StoredBlock};
use bytes::Bytes;
use std::collections::BTreeMap;
use tidemill_core::partition::{Offset, Partition};
use tidemill_core::queue::queue_index::Block;
use tidemill_store::queue_index::IndexWrite;
use tidemill_store::state::{Commit, StateEntry};

/// Reduces a commit to its net effect, so that an adapter need not keep an order.
pub(crate) fn encode(number: u64, commit: Commit) -> Changes {
    let mut changes = Changes { number, ..Changes::default() };
    let mut values = BTreeMap::new();
    for write in commit.writes {
        values.insert(Bytes::from([&write.partition.0.to_be_bytes()[..], &write.key].concat()), write.value);
    }
    for (key, value) in values {
        match value {
            Some(value) => changes.puts.push((key, value)),
            None => changes.deletes.push(key),
        }
    }
    let mut floors = BTreeMap::<Partition, Offset>::new();
    for write in commit.index {
        let (trimmed, floor) = match write {
            IndexWrite::Trim { partition, floor } => (partition, floor.min(NUMBER_MAX)),
            IndexWrite::Clear { partition } => (partition, NUMBER_MAX),
            IndexWrite::Block { partition, block } => {
                let bytes = [&block.first.to_be_bytes()[..], &block.bytes].concat().into();
                changes.blocks.push((partition, StoredBlock { end: block.end, bytes }));
                continue;
            }
        };
        changes.blocks.retain(|(partition, block)| *partition != trimmed || block.end > floor);
        floors.entry(trimmed).and_modify(|highest| *highest = floor.max(*highest)).or_insert(floor);
    }
    changes.trims = floors.into_iter().collect();
    changes
}

/// Copies the bytes, so that a session does not keep a whole response in memory.
pub(crate) fn decode_entry((key, value): (Bytes, Bytes)) -> Option<StateEntry> {
    let (partition, key) = key.split_first_chunk()?;
    let (key, value) = (Bytes::copy_from_slice(key), Bytes::copy_from_slice(&value));
    Some(StateEntry { partition: Partition(u16::from_be_bytes(*partition)), key, value })
}

pub(crate) fn decode_block(StoredBlock { end, bytes }: StoredBlock) -> Option<Block> {
    let (first, rest) = bytes.split_first_chunk()?;
    Some(Block { first: Offset::from_be_bytes(*first), end, bytes: bytes.slice_ref(rest) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidemill_store::state::StateWrite;

    #[test]
    fn keys_and_blocks_keep_their_bytes_and_the_last_change_counts() {
        let partition = Partition(3);
        let write = |key: &'static str, value: Option<&'static str>| StateWrite {
            partition,
            key: key.into(),
            value: value.map(Bytes::from),
        };
        let block = |first| Block { first, end: first + 1, bytes: "x".into() };
        let add = |first| IndexWrite::Block { partition, block: block(first) };
        let commit = Commit {
            writes: vec![write("a", None), write("b", Some("1")), write("a", Some("2")), write("b", None)],
            index: vec![
                add(9),
                IndexWrite::Clear { partition },
                add(5),
                IndexWrite::Trim { partition, floor: 2 },
            ],
        };
        let put = (Bytes::from("\0\x03a"), Bytes::from("2"));
        let stored = StoredBlock { end: 6, bytes: "\0\0\0\0\0\0\0\x05x".into() };

        let expected = Changes {
            number: 7,
            puts: vec![put.clone()],
            deletes: vec!["\0\x03b".into()],
            trims: vec![(partition, NUMBER_MAX)],
            blocks: vec![(partition, stored.clone())],
        };
        assert_eq!(encode(7, commit), expected);
        assert_eq!(decode_entry(put), Some(StateEntry { partition, key: "a".into(), value: "2".into() }));
        assert_eq!(decode_block(stored), Some(block(5)));
    }
}
