use super::*;

const QOS_1: Stream = Stream { publisher: 7, qos: 1, topic: 0 };
const QOS_2: Stream = Stream { publisher: 7, qos: 2, topic: 0 };

/// Subscriber 0 is subscribed at `qos`; then `count` messages of each stream are sent and acknowledged.
fn audited(qos: u8, count: u64) -> Auditor {
    let mut auditor = Auditor::default();
    auditor.record_asked(0, qos, 7);
    auditor.record_subscribed(0, 7);
    for stream in [QOS_1, QOS_2] {
        for sequence in 0..count {
            auditor.record_sent(stream, sequence);
            auditor.record_acknowledged(stream, sequence);
        }
    }
    auditor
}

fn arrive(auditor: &mut Auditor, stream: Stream, sequences: &[u64]) {
    let qos = stream.qos.min(auditor.subscribers[&0].qos);
    for sequence in sequences {
        auditor.record_arrived(Arrived { subscriber: 0, stream, sequence: *sequence, qos });
    }
}

#[test]
fn nothing_is_wrong_when_everything_arrives_in_order_and_qos_1_repeats() {
    let mut auditor = audited(1, 3);
    arrive(&mut auditor, QOS_1, &[0, 1, 0, 1, 2]);
    arrive(&mut auditor, QOS_2, &[0, 1, 2, 2]);

    let verdict = auditor.verdict();

    assert_eq!(verdict.violations, []);
    assert_eq!((verdict.acknowledged, verdict.due, verdict.arrived, verdict.repeated), (6, 6, 9, 3));
    assert_eq!(auditor.missing(), 0);
}

#[test]
fn an_acknowledged_message_that_never_arrives_is_lost() {
    let mut auditor = audited(1, 4);
    arrive(&mut auditor, QOS_1, &[0, 2]);
    arrive(&mut auditor, QOS_2, &[0, 1, 2, 3]);

    assert_eq!(auditor.missing(), 2);
    assert_eq!(
        auditor.verdict().violations,
        [Violation::Lost { subscriber: 0, stream: QOS_1, count: 2, first: 1 }]
    );
}

#[test]
fn only_the_messages_that_were_acknowledged_before_forgive_may_be_lost() {
    let mut auditor = audited(1, 2);

    auditor.forgive();
    auditor.record_sent(QOS_1, 2);
    auditor.record_acknowledged(QOS_1, 2);

    assert_eq!(
        auditor.verdict().violations,
        [Violation::Lost { subscriber: 0, stream: QOS_1, count: 1, first: 2 }]
    );
}

#[test]
fn a_drop_that_is_counted_for_a_delivered_message_is_found() {
    let mut auditor = audited(1, 1);
    arrive(&mut auditor, QOS_1, &[0]);
    arrive(&mut auditor, QOS_2, &[0]);

    auditor.record_drops(BTreeMap::new());
    auditor.record_drops([("queue_full".to_owned(), 1)].into());

    assert!(matches!(auditor.verdict().violations[..], [Violation::Unbalanced { .. }]));
}

#[test]
fn a_message_that_was_sent_before_the_suback_or_is_not_acknowledged_is_due_to_nobody() {
    let mut auditor = Auditor::default();
    auditor.record_asked(0, 1, 7);
    auditor.record_sent(QOS_1, 0);
    auditor.record_subscribed(0, 7);
    auditor.record_acknowledged(QOS_1, 0);
    auditor.record_sent(QOS_1, 1);

    assert_eq!(auditor.missing(), 0);

    auditor.record_acknowledged(QOS_1, 1);

    assert_eq!(auditor.missing(), 1);
}

#[test]
fn exactly_once_is_broken_by_a_second_arrival_at_qos_2() {
    let mut auditor = audited(2, 1);
    arrive(&mut auditor, QOS_2, &[0, 0]);
    // A message published at QoS 1 is delivered at QoS 1.
    arrive(&mut auditor, QOS_1, &[0, 0, 0]);

    assert_eq!(
        auditor.verdict().violations,
        [Violation::Duplicate { subscriber: 0, stream: QOS_2, sequence: 0, arrivals: 2 }]
    );
}

#[test]
fn order_is_broken_by_a_first_arrival_after_a_later_message_and_by_nothing_else() {
    let mut auditor = audited(1, 4);
    arrive(&mut auditor, QOS_1, &[0, 2, 1, 0, 3]);
    arrive(&mut auditor, QOS_2, &[0, 1, 2, 3]);

    assert_eq!(
        auditor.verdict().violations,
        [Violation::Reordered { subscriber: 0, stream: QOS_1, sequence: 1, after: 2 }]
    );
}

#[test]
fn a_message_that_was_sent_before_the_suback_may_come_after_later_ones() {
    let mut auditor = Auditor::default();
    auditor.record_asked(0, 1, 7);
    (0..3).for_each(|sequence| auditor.record_sent(QOS_1, sequence));
    arrive(&mut auditor, QOS_1, &[2]);
    auditor.record_subscribed(0, 7);
    (3..5).for_each(|sequence| auditor.record_sent(QOS_1, sequence));

    arrive(&mut auditor, QOS_1, &[0, 1, 2, 4, 3]);

    assert_eq!(
        auditor.verdict().violations,
        [Violation::Reordered { subscriber: 0, stream: QOS_1, sequence: 3, after: 4 }]
    );
}

#[test]
fn what_nobody_sent_or_asked_for_and_a_wrong_qos_are_found() {
    let mut auditor = audited(1, 1);
    arrive(&mut auditor, QOS_1, &[0, 5]);
    arrive(&mut auditor, QOS_2, &[0]);
    auditor.record_arrived(Arrived { subscriber: 0, stream: QOS_2, sequence: 0, qos: 2 });
    let other = Stream { publisher: 8, ..QOS_1 };
    auditor.record_sent(other, 0);
    arrive(&mut auditor, other, &[0]);

    assert_eq!(
        auditor.verdict().violations,
        [
            Violation::NeverSent { subscriber: 0, stream: QOS_1, sequence: 5 },
            Violation::WrongQos { subscriber: 0, stream: QOS_2, qos: 2 },
            Violation::NotSubscribed { subscriber: 0, stream: other },
        ]
    );
}

#[test]
fn a_subscription_without_suback_is_missing() {
    let mut auditor = Auditor::default();

    auditor.record_asked(0, 1, 7);

    assert_eq!(auditor.missing(), 1);
    assert_eq!(auditor.verdict().violations, [Violation::NeverGranted { subscriber: 0, publisher: 7 }]);
}

#[test]
fn a_retained_message_is_no_older_than_what_was_acknowledged_and_the_last_one_in_the_end() {
    let stream = Stream { topic: Stream::RETAINED_TOPIC, ..QOS_1 };
    let mut auditor = Auditor::default();
    auditor.record_sent(stream, 2);
    auditor.record_acknowledged(stream, 1);
    auditor.record_asked(0, 1, 7);
    auditor.record_subscribed(0, 7);
    auditor.record_acknowledged(stream, 2);

    (0..4).for_each(|sequence| auditor.record_retained(0, stream, sequence));
    auditor.record_all_retained(0, &[(stream, 2)].into());
    auditor.record_all_retained(1, &[(stream, 1)].into());
    auditor.record_all_retained(2, &BTreeMap::new());

    assert_eq!(
        auditor.verdict().violations,
        [
            Violation::StaleRetained { subscriber: 0, stream, sequence: 0, acknowledged: 1 },
            Violation::NeverSent { subscriber: 0, stream, sequence: 3 },
            Violation::WrongRetained { broker: 1, stream, retained: Some(1), last: 2 },
            Violation::WrongRetained { broker: 2, stream, retained: None, last: 2 },
        ]
    );
}

#[test]
fn of_the_groups_only_the_one_by_topic_must_keep_the_order() {
    let mut auditor = Auditor::default();
    let groups = [Group::InTurn as u32, Group::ByTopic as u32];
    for group in groups {
        auditor.record_asked(group, 1, 7);
        auditor.record_subscribed(group, 7);
    }
    auditor.record_sent(QOS_2, 1);

    for subscriber in groups {
        for sequence in [1, 0, 0] {
            auditor.record_arrived(Arrived { subscriber, stream: QOS_2, sequence, qos: 1 });
        }
    }

    assert_eq!(
        auditor.verdict().violations,
        [Violation::Reordered { subscriber: groups[1], stream: QOS_2, sequence: 0, after: 1 }]
    );
}
