//! Copies of the state, lost messages, idempotency keys and consumers that return.

use super::call::{Query, Taker};
use super::fixture::{IDENTITY, RULES, State, at, logged, reading, record, taking};
use super::key::{Address, Part, StreamKey};
use super::partition::{GRACE_MS, StreamPartition};
use super::receipt::{Receipt, Verdict};
use super::repeats::content_id;
use super::rules::Rules;
use super::segment::SegmentName;
use super::tests::{ARCHIVING, HOUR, YEAR, ask, offsets, partition, position};
use super::token::Start;
use crate::partition::Partition;
use crate::record::Record;
use crate::state::hex;

/// The next owner of `partition`.
fn reload(state: &mut State, partition: &mut StreamPartition) -> StreamPartition {
    state.store(partition);
    state.load(0, partition.rules, YEAR)
}

fn archive(partition: &mut StreamPartition, offset: u64) -> String {
    partition.rules.archive.as_mut().unwrap().hot_bytes = 0;
    partition.handle_record(logged(offset, YEAR, &record(offset, "t", ""))).unwrap();
    let (_, segment) = partition.plan_segment(1, 1).unwrap();
    partition.begin_upload(segment.name);
    partition.handle_archived(segment);
    segment.name.to_string()
}

fn session() -> Query {
    let query = taking("mqtt:c", 9);
    Query { taker: query.taker.map(|taker| Taker { is_alone: true, ..taker }), ..query }
}

fn receipt(offset: u64, attempt: u16) -> Receipt {
    Receipt { partition: Partition(0), offset, attempt, identity: IDENTITY }
}

#[test]
fn a_copy_deletes_nothing_once_the_original_has_written_a_segment() {
    let (mut live, mut state) = (partition(ARCHIVING, &[]), State::default());
    let shared = archive(&mut live, 0);
    let mut copy = reload(&mut state, &mut live);
    let newer = archive(&mut live, 1);
    copy.rules.retention_bytes = 0;
    copy.handle_end(9);
    copy.handle_tick();
    let mut copy = reload(&mut state, &mut copy);
    let listed = [(shared.as_str(), 0), (newer.as_str(), 0)];

    let sweep = copy.plan_sweep(listed);
    assert_eq!((sweep.deletable.len(), sweep.unknown.len()), (0, 1));

    copy.discard_file(sweep.unknown[0]);
    assert_eq!(copy.plan_sweep(listed).deletable, [shared, newer]);
}

#[test]
fn the_sweep_deletes_expired_segments_at_once_and_temporary_files_after_a_day() {
    let mut partition = partition(ARCHIVING, &[]);
    let expired = archive(&mut partition, 0);
    partition.rules.retention_bytes = 0;
    partition.handle_tick();
    let own = SegmentName { first: 5, end: 6, epoch: 2, identity: IDENTITY, number: 0 };
    let (old, young) = (format!(".{own}.tmp.1"), format!("{own}.tmp"));
    let foreign = SegmentName { identity: 1, ..own }.to_string();

    let listed = [
        (&*expired, YEAR),
        (&old, YEAR - GRACE_MS),
        (&young, YEAR - GRACE_MS + 1),
        (&foreign, 0),
        ("a.parquet", 0),
    ];

    assert!(partition.poll_sweep_due());
    assert_eq!(partition.plan_sweep(listed).deletable, [&*expired, &old]);
}

#[test]
fn an_idempotency_key_covers_one_topic_and_payload_for_ten_minutes() {
    let mut partition = partition(RULES, &[]);
    let sends = [
        (9, "a", 0),
        (9, "b", 1),
        (8, "c", 590_000),
        (9, "a", 600_000),
        (9, "a", 600_001),
        (9, "a", 600_002),
    ];
    for (offset, (id, topic, ms)) in (0..).zip(sends) {
        let record = Record { unique_id: Some(id), mark: true, ..record(offset, topic, "") };
        partition.handle_record(logged(offset, ms, &record)).unwrap();
    }

    assert_eq!(offsets(&ask(&mut partition, &reading(Start::Earliest, 9)).unwrap()), [0, 1, 2, 4]);
    assert_eq!(
        content_id(0, &record(0, "a", "").message),
        6_307_683_688_427_052_216,
        "stored ids must not change"
    );
}

#[test]
fn a_session_uses_up_attempts_only_of_the_message_that_it_retries() {
    let mut partition = partition(RULES, &[0; 3]);
    for attempt in 1..=RULES.attempts_max {
        let page = ask(&mut partition, &session()).unwrap();
        assert_eq!(page.offers.iter().map(|offer| offer.attempt).collect::<Vec<_>>(), [attempt, 1, 1]);
        partition.settle(&"mqtt:c".into(), &[(receipt(0, attempt), Verdict::Retry { delay_ms: 0 })]);
        partition.reclaim(&"mqtt:c".into());
    }

    assert_eq!(offsets(&ask(&mut partition, &session()).unwrap()), [1, 2]);
}

#[test]
fn after_a_truncation_offsets_continue_and_each_reader_gets_missed_once() {
    let mut partition = partition(RULES, &[10, 20, 30]);
    ask(&mut partition, &taking("c", 1)).unwrap();
    partition.settle(&"c".into(), &[(receipt(0, 1), Verdict::Ack)]);
    partition.mark_truncated();

    partition.accept_truncation(1, 1);
    let mut partition = reload(&mut State::default(), &mut partition);
    partition.handle_record(logged(1 + partition.shift(), 40, &record(1, "t", ""))).unwrap();

    for query in [reading(Start::At(position(1, 0)), 9), taking("c", 9)] {
        let page = ask(&mut partition, &query).unwrap();
        assert_eq!((offsets(&page), page.missed_until_ms), (vec![3], Some(30)));
        let next = Query { start: Start::At(page.position), ..query };
        assert_eq!(ask(&mut partition, &next).unwrap().missed_until_ms, None);
    }
}

#[test]
fn an_expired_consumer_is_flagged_once_when_it_returns() {
    let mut partition = partition(Rules { consumer_expiry_ms: HOUR, ..RULES }, &[]);
    ask(&mut partition, &taking("c", 1)).unwrap();
    partition.handle_time(at(YEAR + HOUR + 1));
    partition.handle_tick();
    let mut partition = reload(&mut State::default(), &mut partition);

    let flags = ["c", "c", "new"].map(|name| ask(&mut partition, &taking(name, 1)).unwrap().is_repositioned);

    assert_eq!(flags, [true, false, false]);
}

#[test]
fn a_session_gets_missed_with_its_messages_until_it_acknowledges_one() {
    let mut partition = partition(Rules { retention_ms: HOUR, ..ARCHIVING }, &[]);
    ask(&mut partition, &session()).unwrap();
    partition.handle_record(logged(0, 10, &record(0, "t", ""))).unwrap();
    partition.handle_tick();
    ask(&mut partition, &session()).unwrap();
    let mut partition = reload(&mut State::default(), &mut partition);

    let missed = [1, 2].map(|offset| {
        partition.handle_record(logged(offset, YEAR, &record(offset, "t", ""))).unwrap();
        let page = ask(&mut partition, &session()).unwrap();
        partition.settle(&"mqtt:c".into(), &[(receipt(offset, 1), Verdict::Ack)]);
        page.missed_until_ms
    });

    assert_eq!(missed, [Some(10), None]);
}

#[test]
fn the_parts_6_to_10_keep_their_bytes() {
    let mut partition = partition(Rules { consumer_expiry_ms: 1, ..RULES }, &[10, 20]);
    let mut state = State::default();
    ask(&mut partition, &taking("c", 0)).unwrap();
    partition.handle_time(at(YEAR + 2));
    partition.handle_tick();
    partition.begin_upload(SegmentName { first: 0, end: 1, epoch: 2, identity: IDENTITY, number: 3 });
    partition.accept_truncation(1, 1);
    state.store(&mut partition);

    let address = Address { stream: "s".into(), partition: Partition(0) };
    let lines = state.0.into_iter().filter(|(part, _)| *part >= Part::TrackedFrom).map(|(part, value)| {
        format!("{} {}", hex(&StreamKey { address: address.clone(), part }.encode()), hex(&value))
    });
    assert_eq!(
        lines.collect::<Vec<_>>(),
        [
            "010e01730006 0100",
            "010e017300070001020703 0100",
            "010e0173000801 010214",
            "010e0173000902 0101",
            "010e0173000a0163 010182d8c4bd750000",
        ]
    );
}

#[test]
fn a_skipped_sequence_is_found_after_the_record_of_another_producer() {
    let of = |(producer, sequence)| {
        let mut record = record(sequence, "t", "");
        record.origin.producer = producer;
        record
    };
    let mut partition = State::default().load(0, RULES, YEAR);
    partition.handle_record(logged(0, YEAR, &of((1, 0)))).unwrap();
    partition.handle_record(logged(1, YEAR, &of((2, 0)))).unwrap();
    let skips =
        |fetch: [(u32, u64); 3]| partition.skips_a_sequence(fetch.into_iter().map(|one| of(one).encode()));

    assert!(!skips([(1, 1), (2, 1), (2, 2)]));
    assert!(skips([(1, 1), (2, 2), (2, 3)]));
}
