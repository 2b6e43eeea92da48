//! Formats, limits and clocks.

use super::call::{Page, Query, Refusal};
use super::entry::{Logged, Place};
use super::fixture::{IDENTITY, RULES, State, at, logged, reading, record, taking};
use super::key::{Address, Part, StreamKey};
use super::partition::{PageError, StreamPartition};
use super::receipt::{Receipt, Verdict};
use super::rules::{ArchiveRules, KeyRule, Rules};
use super::timestamp::Timestamp;
use super::token::{Position, Start, Token, TokenError};
use crate::partition::{Partition, Partitioning};
use crate::record::Record;
use crate::state::hex;
use crate::state::key::StateKey;
use crate::time::Now;

pub(super) const HOUR: u64 = 3_600_000;
pub(super) const YEAR: u64 = 8_760 * HOUR;
pub(super) const ARCHIVING: Rules = Rules {
    block_bytes: 1,
    archive: Some(ArchiveRules { hot_ms: HOUR, hot_bytes: 100, every_ms: HOUR, segment_bytes: 1_000 }),
    ..RULES
};

/// With a message appended at each of these times.
pub(super) fn partition(rules: Rules, times: &[u64]) -> StreamPartition {
    let mut partition = State::default().load(0, rules, YEAR);
    for (offset, ms) in (0..).zip(times) {
        let record = Record { unique_id: (offset == 0).then_some(9), ..record(offset, "t", "") };
        partition.handle_record(logged(offset, *ms, &record)).unwrap();
    }
    partition
}

pub(super) fn ask(partition: &mut StreamPartition, query: &Query) -> Result<Page, PageError> {
    let runs = partition.poll_closed();
    let run = |place| runs.iter().find(|run| Place::At(run.offsets.start) == place).cloned();
    partition.draft(query, &run).map(|draft| partition.accept(draft).0)
}

pub(super) fn offsets(page: &Page) -> Vec<u64> {
    page.offers.iter().map(|offer| offer.entry.offset).collect()
}

pub(super) fn position(offset: u64, ms: u64) -> Position {
    Position { identity: IDENTITY, offset, ms }
}

#[test]
fn stored_and_sent_bytes_stay_as_they_are() {
    let mut partition = partition(ARCHIVING, &[YEAR; 3]);
    let page = ask(&mut partition, &taking("c", 1)).unwrap();
    let (_, segment) = partition.plan_segment(2, 3).unwrap();
    partition.handle_archived(segment);
    let (mut state, address) = (State::default(), Address { stream: "chat".into(), partition: Partition(0) });
    state.store(&mut partition);
    // This leaves the state of storage format 1.
    state.0.remove(&Part::TrackedFrom).unwrap();

    let mut lines = Vec::new();
    for (part, value) in state.0.clone() {
        let key = StreamKey { address: address.clone(), part }.encode();
        assert!(StreamKey::is_one(&key) && !StateKey::is_foreign(&key));
        assert!(StateKey::decode(key.clone()).is_err(), "a broker without streams takes it for damage");
        lines.push(format!("{} {}", hex(&key), hex(&value)));
    }
    let entry = &page.offers[0].entry;
    lines.extend([
        format!(
            "{} {} {}",
            entry.timestamp,
            segment.name,
            Token(vec![Start::At(position(5, YEAR))]).to_text()
        ),
        format!(
            "{:?} {:?}",
            address.home(Partitioning::new(64, 1).unwrap()),
            KeyRule::Topic.hash(&entry.message)
        ),
    ]);
    assert_eq!(lines, include_str!("golden.txt").lines().collect::<Vec<_>>());
    assert_eq!(state.load(0, RULES, YEAR).status(), partition.status());
    assert!(state.load(0, RULES, YEAR).poll_writes().iter().any(|(part, _)| *part == Part::TrackedFrom));
    let changes =
        [ARCHIVING, RULES, Rules { partitions: 2, ..ARCHIVING }, Rules { key: KeyRule::None, ..ARCHIVING }];
    assert_eq!(changes.map(|rules| state.load(0, rules, YEAR).fits_rules()), [true, false, false, false]);
}

#[test]
fn a_timestamp_is_a_uuid_of_version_7() {
    let timestamp = Timestamp::new(0x0123_4567_89ab, u64::MAX, Partition(0), 1);

    assert_eq!(timestamp.to_string(), "01234567-89ab-7fff-bfff-fffc00000001");
    assert_eq!(Timestamp::parse("01234567-89AB-7fff-bfff-fffc00000001"), Some(timestamp));
    assert_eq!(Timestamp::parse("01234567-89ab-4fff-bfff-fffc00000001"), None);
}

#[test]
fn a_token_that_is_damaged_or_of_another_stream_is_refused() {
    let text = Token(vec![Start::Latest; 2]).to_text();
    for length in 0..text.len() {
        assert_eq!(Token::parse(&text[..length], 2), Err(TokenError::Damaged));
    }
    assert_eq!(Token::parse(&text, 1), Err(TokenError::Foreign));

    let former = Start::At(Position { identity: IDENTITY + 1, offset: 0, ms: 0 });
    assert_eq!(
        ask(&mut partition(RULES, &[]), &reading(former, 1)).err(),
        Some(PageError::Refused(Refusal::Foreign))
    );
}

#[test]
fn a_position_beyond_a_restored_log_goes_on_at_its_time_also_when_the_log_has_grown_past_it() {
    for offset in [99, 4] {
        let page =
            ask(&mut partition(RULES, &[10, 20, 20, 30]), &reading(Start::At(position(offset, 20)), 9))
                .unwrap();

        assert_eq!((offsets(&page), page.is_repositioned), (vec![1, 2, 3], true));
    }
}

#[test]
fn a_reader_behind_the_retention_is_told_what_it_missed() {
    for rules in [Rules { retention_ms: HOUR, ..ARCHIVING }, Rules { retention_bytes: 1, ..ARCHIVING }] {
        for (start, missed) in [
            (Start::At(position(1, 0)), Some(20)),
            (Start::At(position(2, 0)), None),
            (Start::Earliest, None),
        ] {
            let mut partition = partition(rules, &[10, 20, YEAR]);
            partition.handle_tick();

            let page = ask(&mut partition, &reading(start, 9)).unwrap();
            assert_eq!((offsets(&page), page.missed_until_ms, partition.seam()), (vec![2], missed, 2));
        }
    }
}

#[test]
fn a_clock_that_steps_deletes_nothing_for_an_hour_and_changes_no_visibility() {
    for unix_ms in [YEAR - HOUR, 2 * YEAR] {
        let mut partition =
            partition(Rules { retention_ms: HOUR, consumer_expiry_ms: HOUR, ..ARCHIVING }, &[YEAR]);
        ask(&mut partition, &taking("c", 1)).unwrap();

        partition.handle_time(Now { unix_ms, monotonic_ms: YEAR + 5 });
        partition.handle_tick();
        assert_eq!(ask(&mut partition, &taking("c", 1)).unwrap().due_in_ms, Some(15));

        partition.handle_time(Now { unix_ms: unix_ms + HOUR, monotonic_ms: YEAR + 5 + HOUR });
        partition.handle_tick();
        assert_eq!(partition.seam(), u64::from(unix_ms > YEAR));
    }
}

#[test]
fn wrong_append_times_neither_hold_the_archive_nor_begin_it_early() {
    let planned = |times: &[u64]| {
        let mut partition = partition(ARCHIVING, times);
        partition.handle_time(at(YEAR + HOUR));
        partition.plan_segment(1, 1).map(|(_, segment)| segment.messages)
    };

    assert_eq!(planned(&[YEAR, YEAR + 1]), Some(1));
    assert_eq!(planned(&[YEAR + 1, 0]), None);
    assert_eq!(planned(&[2 * YEAR; 3]), Some(2), "beyond hotBytes");
}

#[test]
fn an_id_is_a_repeat_for_ten_minutes_and_a_foreign_record_is_passed_over() {
    let mut partition = partition(RULES, &[0]);
    for (offset, ms) in [(1, 600_000), (2, 600_001)] {
        partition
            .handle_record(logged(offset, ms, &Record { unique_id: Some(9), ..record(offset, "t", "") }))
            .unwrap();
    }
    let mut other = |offset, bytes: &'static str| {
        partition.handle_record(Logged { offset, append_time_ms: 0, bytes: bytes.into() })
    };

    assert_eq!(other(3, "{}"), Ok(false));
    assert!(other(4, "\x03").is_err(), "a newer release wrote it");
    assert_eq!(offsets(&ask(&mut partition, &reading(Start::Earliest, 9)).unwrap()), [0, 2]);
}

#[test]
fn consumers_are_limited_and_expire() {
    let mut partition = partition(Rules { consumer_expiry_ms: HOUR, ..RULES }, &[]);
    let refused = ["a", "b", "c", "a"].map(|name| ask(&mut partition, &taking(name, 1)).err());
    assert_eq!(refused, [None, None, Some(PageError::Refused(Refusal::TooManyConsumers)), None]);

    partition.handle_time(at(YEAR + HOUR + 1));
    partition.handle_tick();

    assert_eq!(partition.status().consumers, 0);
}

#[test]
fn too_late_an_ack_counts_and_an_extension_does_not() {
    let mut partition = partition(RULES, &[0]);
    ask(&mut partition, &taking("c", 1)).unwrap();
    partition.handle_time(at(YEAR + 20));
    let id = Receipt { partition: Partition(0), offset: 0, attempt: 1, identity: IDENTITY };
    let (foreign, unborn) = (Receipt { identity: 1, ..id }, Receipt { offset: 1, ..id });

    let verdicts = [
        (id, Verdict::Extend { by_ms: 9 }),
        (foreign, Verdict::Ack),
        (unborn, Verdict::Ack),
        (id, Verdict::Ack),
    ];

    assert_eq!(partition.settle(&"c".into(), &verdicts), [id, foreign, unborn]);
    assert_eq!(ask(&mut partition, &taking("c", 1)).unwrap().position.offset, 1);
}

#[test]
fn a_consumer_looks_at_the_messages_of_a_closed_key_once() {
    let mut partition = partition(Rules { block_bytes: 1, ..RULES }, &[0; 3]);
    let runs = partition.poll_closed();
    for most in [1, 9] {
        let run = |place| runs.iter().find(|run| Place::At(run.offsets.start) == place).cloned();
        let draft = partition.draft(&taking("c", most), &run).unwrap();
        partition.accept(draft);
    }
    partition.handle_record(logged(3, 0, &record(3, "other", ""))).unwrap();

    // Only the last run is in memory.
    let page = ask(&mut partition, &taking("c", 9)).unwrap();

    assert_eq!((offsets(&page), page.is_blocked), (vec![3], true));
}

#[test]
fn only_an_extension_that_shortens_the_timeout_wakes_the_consumer() {
    let mut partition = partition(RULES, &[YEAR]);
    ask(&mut partition, &taking("c", 1)).unwrap();
    let id = Receipt { partition: Partition(0), offset: 0, attempt: 1, identity: IDENTITY };

    let wakes = [HOUR, HOUR, 1].map(|by_ms| {
        assert_eq!(partition.settle(&"c".into(), &[(id, Verdict::Extend { by_ms })]), []);
        partition.poll_blocked(&"c".into())
    });

    assert_eq!(wakes, [false, false, true]);
}

#[test]
fn lag_excludes_unused_offsets_in_the_log_and_in_the_archive() {
    let offsets = [0, 1, 1 << 20, (1 << 20) + 1, 1 << 21, (1 << 21) + 1];
    for rules in [RULES, ARCHIVING] {
        let mut partition = partition(rules, &[]);
        for offset in offsets {
            partition.handle_record(logged(offset, 1, &record(offset, "t", ""))).unwrap();
        }
        while let Some((_, segment)) = partition.plan_segment(2, 3) {
            partition.handle_archived(segment);
        }
        assert_eq!(partition.status().segments > 0, rules.archive.is_some());

        let lags = offsets.map(|delivered| {
            partition.reset_consumer(&"c".into(), delivered + 1).unwrap();
            partition.consumers_from(&"c".into()).next().unwrap().lag
        });

        assert_eq!(lags, [5, 4, 3, 2, 1, 0]);
    }
}
