//! The auditor notices each kind of fault.

use super::Violation::*;
use super::*;
use crate::audit::auditor::Violation::{Duplicate, Lost, Reordered};

fn at(time: usize, sender: usize, sequence: usize) -> Stamped {
    Stamped { timestamp: format!("{time:03}"), sent: Sent { sender, sequence } }
}

/// Sent by HTTP. Number 0 has `deliveries` 1, number 1 has 2, number 2 has `untilAcked`.
fn message(sequence: usize) -> Stamped {
    at(sequence, 0, sequence)
}

/// Every client has had all of `stream`.
fn having_seen(stream: &[Stamped]) -> Auditor {
    let mut auditor = Auditor::default();
    for one in stream {
        auditor.record_sent(one.sent, None);
        for number in 0..2 {
            auditor.record_read(number, std::slice::from_ref(one)).unwrap();
            auditor.record_taken(number, 0, std::slice::from_ref(one)).unwrap();
            auditor.record_acked(number, one.clone());
        }
    }
    auditor
}

#[test]
fn a_stream_has_repeats_only_of_qos_1_and_is_in_order_with_unique_timestamps() {
    let violations = |stream: [Stamped; 2]| having_seen(&stream).violations(&stream);

    assert_eq!(violations([message(0), message(1)]), []);
    assert_eq!(violations([at(0, 1, 0), at(1, 1, 0)]), []);
    for twice in [[at(0, 0, 0), at(1, 0, 0)], [at(0, 2, 0), at(1, 2, 0)]] {
        assert!(matches!(violations(twice)[..], [Stored(Duplicate { sequence: 0, .. })]));
    }
    assert!(matches!(violations([at(0, 1, 1), at(1, 1, 0)])[..], [Stored(Reordered { sequence: 0, .. })]));
    assert_eq!(violations([at(0, 0, 0), at(0, 1, 0)]), [TimestampTwice(at(0, 1, 0))]);
}

#[test]
fn a_lost_message_and_a_changed_timestamp_are_noticed() {
    let mut auditor = having_seen(&[message(0)]);
    assert!(auditor.violations(&[at(7, 0, 0)]).contains(&NotInStream(message(0))));

    auditor.record_sent(message(0).sent, Some("007".into()));
    auditor.record_sent(message(1).sent, None);

    let lost = Lost { subscriber: 0, stream: message(1).sent.stream(), count: 1, first: 1 };
    assert_eq!(auditor.violations(&[message(0)]), [Stored(lost), NotInStream(at(7, 0, 0))]);
}

#[test]
fn a_reader_gets_each_message_once_and_in_order() {
    let mut auditor = having_seen(&[message(1)]);

    assert!(auditor.violations(&[message(0), message(1)]).contains(&NotRead(message(0))));
    assert_eq!(auditor.record_read(0, &[message(1)]), Err(ReadTwice(message(1))));
    assert_eq!(auditor.record_read(0, &[message(0)]), Err(OutOfOrder(message(0))));
    assert_eq!(auditor.record_read(0, &[at(9, 1, 0), at(8, 2, 0)]), Err(OutOfOrder(at(8, 2, 0))));
}

#[test]
fn a_consumer_gets_no_message_too_often_out_of_order_or_after_its_acknowledgement() {
    let mut auditor = having_seen(&[0, 1, 2, 4].map(message));

    assert_eq!(auditor.record_taken(0, 0, &[message(0)]), Err(TooOften(message(0))));
    assert_eq!(auditor.record_taken(0, 0, &[message(1)]), Ok(()));
    assert_eq!(auditor.record_taken(0, 0, &[message(1)]), Err(TooOften(message(1))));
    assert_eq!(auditor.record_taken(0, 2, &[message(2)]), Ok(()));
    assert_eq!(auditor.record_taken(0, 3, &[message(2)]), Err(AfterAck(message(2))));
    assert_eq!(auditor.record_taken(0, 0, &[message(3)]), Err(OutOfOrder(message(3))));
}

#[test]
fn a_lost_answer_excuses_a_missing_message_unless_that_is_until_acked() {
    let (mut auditor, stream) = (Auditor::default(), [0, 2].map(message));
    stream.iter().for_each(|one| auditor.record_sent(one.sent, None));
    (0..READERS).for_each(|reader| auditor.record_read(reader, &stream).unwrap());

    auditor.doubt(0, 1);
    auditor.record_acked(1, message(2));

    assert_eq!(auditor.violations(&stream), [NotAcked(message(2)), NeverOffered { missing: 1, doubtful: 0 }]);
}
