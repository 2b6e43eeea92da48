use super::*;
use bytes::Bytes;

fn record(offset: Offset) -> StoredRecord {
    StoredRecord { offset, bytes: Bytes::from(offset.to_string()), append_time_ms: 100 + offset }
}

/// A follower at offset 10 that has stopped its fetch.
fn at_end() -> (Tail, Instant) {
    let start = Instant::now();
    let mut tail = Tail::new(9, start);
    tail.fetched(ReadEvent::Records(vec![record(9)]));
    tail.fetched(ReadEvent::End(10));
    assert_eq!(tail.plan(start + FETCH_MIN, true), None);
    (tail, start + FETCH_MIN)
}

#[test]
fn every_order_of_offers_and_fetches_yields_each_record_once_and_in_order() {
    // Each digit of `schedule` is a step: one of four offers, a fetch of one record, or a read.
    for schedule in 0..6_u64.pow(6) {
        let (mut tail, now) = at_end();
        let (mut yielded, mut log) = (Vec::new(), (10..14).map(record));
        for step in (0..6).map(|digit| schedule / 6_u64.pow(digit) % 6).chain([4, 4, 4, 4, 5]) {
            match step {
                0..4 => tail.offer(record(10 + step), now),
                4 => {
                    let event = log.next().map_or(ReadEvent::End(14), |next| ReadEvent::Records(vec![next]));
                    if let Some(ReadEvent::Records(records)) = tail.fetched(event) {
                        yielded.extend(records);
                    }
                }
                _ => yielded.extend(tail.take(now)),
            }
        }
        assert_eq!(yielded, [10, 11, 12, 13].map(record), "schedule {schedule}");
        assert_eq!((tail.reused, tail.offered_bytes), (None, 0), "schedule {schedule}");
    }
}

#[test]
fn a_gap_starts_a_fetch_unless_its_offer_arrives_in_time() {
    let (mut tail, now) = at_end();
    tail.offer(record(11), now);
    assert_eq!(tail.take(now), []);
    assert_eq!(tail.plan(now, true), Some(now + GAP_WAIT));
    tail.offer(record(10), now);
    assert_eq!(tail.take(now), [10, 11].map(record));
    assert_eq!(tail.plan(now + GAP_WAIT, true), None);

    tail.note_end(13);
    let due = tail.plan(now + GAP_WAIT, true).unwrap();
    assert!(!tail.needs_fetch());
    tail.plan(due, true);
    assert!(tail.needs_fetch());
}

#[test]
fn the_fetch_continues_during_a_backlog_and_while_a_broker_sends_no_offers() {
    let (mut tail, now) = at_end();
    let later = tail.plan(now, false).unwrap();
    assert!(tail.needs_fetch());
    tail.fetched(ReadEvent::Records(vec![record(10)]));
    tail.plan(later, true);
    assert!(tail.needs_fetch());
    tail.fetched(ReadEvent::End(11));
    assert!(!tail.needs_fetch());
}

#[test]
fn a_new_record_at_a_yielded_offset_indicates_a_truncation() {
    let (mut tail, now) = at_end();
    tail.offer(record(9), now);
    assert_eq!(tail.reused, None);
    tail.offer(StoredRecord { append_time_ms: 500, ..record(8) }, now);
    assert_eq!(tail.reused, Some(8));
}

#[test]
fn old_conflicting_and_excess_offers_are_left_to_the_fetch() {
    let large = StoredRecord { bytes: vec![0; OFFERED_BYTES_MAX].into(), ..record(11) };
    for (earlier, age) in
        [(record(11), 2 * OFFER_AGE_MAX), (record(10), Duration::ZERO), (large, Duration::ZERO)]
    {
        let (mut tail, now) = at_end();
        tail.offer(earlier, now);
        tail.offer(record(10), now);

        assert_eq!(tail.take(now + age), []);
        tail.plan(now + age, true);
        tail.plan(now + age + GAP_WAIT, true);
        assert!(tail.needs_fetch());
    }
}

/// Opens a gap at the position, and returns how long the follower waits for the offer.
fn open_gap(tail: &mut Tail, now: Instant) -> Duration {
    tail.note_end(tail.position() + 1);
    tail.plan(now, true).unwrap() - now
}

#[test]
fn late_offers_start_one_short_fetch_and_extend_the_wait_temporarily() {
    let (mut tail, mut now) = at_end();
    let mut fetches = 0;
    for offset in 10..1_010 {
        open_gap(&mut tail, now);
        now += 3 * GAP_WAIT;
        tail.plan(now, true);
        fetches += u32::from(tail.needs_fetch());
        tail.offer(record(offset), now);
        assert_eq!(tail.take(now), [record(offset)]);
    }
    assert_eq!(fetches, 1);

    assert_eq!(open_gap(&mut tail, now), GAP_WAIT_MAX);
    tail.plan(now + GAP_WAIT_MAX, true);
    assert!(tail.needs_fetch(), "a lost offer is fetched");
    tail.fetched(ReadEvent::Records(vec![record(1_010)]));
    assert_eq!(open_gap(&mut tail, now + EXTENSION_PERIOD), GAP_WAIT);
}

#[test]
fn a_late_offer_stops_only_a_fetch_that_has_no_other_reason() {
    for (delay, is_required, is_complete, continues) in [
        (GAP_WAIT, false, true, false),
        (GAP_WAIT, true, true, true),
        (GAP_WAIT, false, false, true),
        (GAP_WAIT_MAX, false, true, true),
    ] {
        let (mut tail, start) = at_end();
        open_gap(&mut tail, start);
        let now = start + delay;
        tail.plan(now, true);
        tail.fetched(ReadEvent::Records(vec![record(10)]));
        if is_required {
            tail.require_fetch(now);
        }

        tail.offer(record(10), now);

        tail.plan(now, is_complete);
        assert_eq!(tail.needs_fetch(), continues, "{delay:?} {is_required} {is_complete}");
    }
}
