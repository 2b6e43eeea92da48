use super::block::MovedRecord;
use super::builder::BlockBuilder;
use super::piece::{Assembly, split};
use super::rewrite::Peak;
use super::*;
use crate::cursor::Cursor;
use crate::partition::Partition;
use crate::queue::backlog::Tally;
use crate::queue::partition::fixture::id;
use crate::queue::queue_index::listing::Listing;
use crate::queue::queue_index::{Block, Fingerprint};
use crate::state::cursor::StoredCursor;
use crate::state::hex;
use crate::state::key::StateKey;
use crate::state::migrate::unpark;
use crate::state::value::{Parked, PartitionOwner};
use proptest::prelude::*;

fn record(offset: Offset, size: usize) -> MovedRecord {
    MovedRecord { offset, append_time_ms: 5, bytes: vec![offset.to_le_bytes()[0]; size].into() }
}

/// The block 7 at position 100, and its pieces. Each record is for `queues`.
fn write(records: &[MovedRecord], queues: &[Fingerprint], is_base: bool) -> (MovedBlock, Vec<Bytes>) {
    let mut builder = BlockBuilder::new(records[0].offset);
    for record in records {
        assert!(builder.has_room(record.offset));
        builder.add(record, record.bytes.len(), queues);
    }
    let (block, mut pieces, mut starts) = (builder.finish(), Vec::new(), Vec::new());
    for (content, number) in block.parts().zip(0..) {
        starts.push(100 + pieces.len() as u64);
        pieces.extend(split(7, number, content));
    }
    (block.written(7, 100..100 + pieces.len() as u64, &starts, is_base), pieces)
}

#[test]
fn version_1_keeps_the_bytes_of_a_block() {
    let (block, pieces) = write(&[record(3, 1), record(300, 2)], &[Fingerprint::of(&id("c"))], true);

    let pieces = Vec::from_iter(pieces.iter().map(|piece| hex(piece)));
    assert_eq!(
        hex(&block.encode()),
        "01 01 0700000000000000 aa02 64 02 02 03 05 0000aa0201".replace(' ', "")
    );
    assert_eq!(pieces[0], "01 0700000000000000 00 0a 00 00050103 a90205022c2c".replace(' ', ""));
    assert_eq!(
        pieces[1],
        "01 0700000000000000 01 11 00 02 01 debec1cf726ca652 05 0001a80201 00".replace(' ', "")
    );
    assert_eq!(MovedBlock::decode(301, block.encode()), Ok(block));
}

#[test]
fn a_record_for_very_many_queues_is_listed_once_for_all() {
    let queues = Vec::from_iter((0..1_000).map(|number| Fingerprint::of(&id(&number.to_string()))));

    let (block, pieces) = write(&[record(3, 1), record(9, 1)], &queues, true);

    let bytes = Assembly::new(7, 1).add(pieces[1].clone()).unwrap();
    assert!(bytes.len() < 10);
    let listing = Listing::decode(&Block { first: 3, end: block.offsets.end, bytes }).unwrap();
    assert_eq!(listing.offsets_of(&id("500"), 0), [3, 9]);
}

#[test]
fn blocks_are_rewritten_when_they_have_doubled_or_the_backlogs_have_halved() {
    let mut moved = MovedBlocks::default();
    let add = |moved: &mut MovedBlocks, offset, is_base| {
        moved.replace(offset..offset + 1, vec![write(&[record(offset, 1_000)], &[], is_base).0]);
    };
    let owed = |messages, bytes| Tally { messages, bytes };
    (0..3).for_each(|offset| add(&mut moved, offset, offset < 2));
    let mut peak = Peak::of(&moved);

    let is_due =
        [owed(2, 1_500), owed(1, 3_000), owed(3, 1_499)].map(|owed| peak.is_rewrite_due(&moved, owed));
    assert_eq!(is_due, [false, true, true]);
    add(&mut moved, 3, false);
    assert!(peak.is_rewrite_due(&moved, owed(4, 4_000)));
    moved.limit_to(0);
    assert!(!peak.is_rewrite_due(&moved, owed(0, 0)));
}

#[test]
fn a_parked_message_returns_to_its_cursor_and_no_other_cursor_gets_a_trimmed_record() {
    let key = |name| StateKey::Cursor { queue: id(name) };
    let cursor = |head, open: &[Offset], tail| {
        StoredCursor::plain(Cursor::restore(head, open.to_vec()), tail).encode()
    };
    let owner = PartitionOwner { trim_floor: 50, processed: 90, ..PartitionOwner::default() };
    let parked = |offset| StateKey::Parked { queue: id("silent"), offset };
    let copy = |offset| Parked { since_ms: 5, record: record(offset, 1).bytes }.encode();
    let entries = [
        (StateKey::Owner { partition: Partition(0) }, owner.encode()),
        (parked(10), copy(10)),
        (parked(60), copy(60)),
        (key("silent"), cursor(70, &[65], true)),
        (key("behind"), cursor(20, &[15], false)),
        (key("idle"), cursor(20, &[], true)),
    ];

    let unparked = unpark(entries.map(|(key, value)| (key.encode(), value))).unwrap();

    assert_eq!(unparked.records, [record(10, 1)]);
    let owner = PartitionOwner { trim_floor: 10, moved_to: 50, ..owner };
    let expected = [
        (parked(10), None),
        (parked(60), None),
        (key("silent"), Some(cursor(70, &[10, 60, 65], true))),
        (key("behind"), Some(cursor(50, &[], false))),
        (StateKey::Owner { partition: Partition(0) }, Some(owner.encode())),
    ];
    assert_eq!(unparked.writes, expected);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn every_record_is_found_among_repeated_pieces_and_those_of_another_block(
        shapes in prop::collection::vec((1..5_000_u64, prop_oneof![0..9_000_usize, 60_000..130_000_usize]), 1..12),
    ) {
        let records = Vec::from_iter(shapes.iter().scan(0, |offset, (gap, size)| {
            *offset += gap;
            Some(record(*offset, *size))
        }));
        let (block, pieces) = write(&records, &[], false);

        for record in &records {
            let (page, _) = block.page_of(record.offset).unwrap();
            let mut assembly = Assembly::new(7, page.number);
            let others = split(8, page.number, b"late").chain([Bytes::new()]).collect::<Vec<_>>();
            let own = pieces.iter().zip(100..).filter(|(_, position)| *position >= page.position);
            let mut log = own.flat_map(|(piece, _)| others.iter().chain([piece, piece]));
            let content = log.find_map(|piece| assembly.add(piece.clone())).unwrap();
            prop_assert!(page.records(content).unwrap().contains(record));
        }
    }
}
