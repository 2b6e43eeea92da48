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
