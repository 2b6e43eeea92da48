//! Compares the records of a target topic with the published messages. Each publisher has one record key.

use crate::audit::Stream;
use crate::audit::auditor::{Violation, audit_stored};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Guarantee {
    AtLeastOnce,
    ExactlyOnce,
}

pub(super) struct Record {
    pub(super) partition: i32,
    pub(super) stream: Stream,
    pub(super) sequence: u64,
    pub(super) message_id: Option<String>,
}

/// Adds the checks of record keys and message IDs to [`audit_stored`].
pub(super) fn audit(
    sent: &BTreeMap<Stream, Vec<bool>>,
    records: &[Record],
    guarantee: Guarantee,
) -> Vec<Violation> {
    let qos = if guarantee == Guarantee::ExactlyOnce { 2 } else { 1 };
    let mut violations = audit_stored(sent, qos, records.iter().map(|one| (one.stream, one.sequence)));
    let (mut seen, mut ids) = (BTreeSet::new(), BTreeSet::new());
    let (mut partitions, mut by_qos) = (BTreeMap::new(), BTreeMap::new());
    for &Record { partition, stream, sequence, ref message_id } in records {
        if partition != *partitions.entry(stream.publisher).or_insert(partition) {
            violations.push(Violation::WrongPartition { stream, sequence });
        }
        // A publisher uses its streams in turn, in the order of their topic numbers.
        let position = (sequence, stream.topic);
        let highest = by_qos.entry((stream.publisher, stream.qos)).or_insert(position);
        if seen.insert((stream, sequence)) && position < *highest && stream.topic != highest.1 {
            violations.push(Violation::Reordered { subscriber: 0, stream, sequence, after: highest.0 });
        }
        *highest = position.max(*highest);
        // A retransmission at QoS 1 is a new buffered message with a new ID.
        if guarantee == Guarantee::ExactlyOnce && !ids.insert(message_id) {
            violations.push(Violation::Duplicate { subscriber: 0, stream, sequence, arrivals: 2 });
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::Guarantee::{AtLeastOnce, ExactlyOnce};
    use super::Violation::{Duplicate, Lost, NeverSent, Reordered, WrongPartition};
    use super::*;

    const QOS_1: Stream = Stream { publisher: 0, qos: 1, topic: 0 };
    const QOS_2: Stream = Stream { publisher: 0, qos: 2, topic: 1 };

    fn record(stream: Stream, sequence: u64, id: &str) -> Record {
        Record { partition: 0, stream, sequence, message_id: Some(id.to_owned()) }
    }

    /// Audits a correct topic after `change`.
    fn check(guarantee: Guarantee, change: impl FnOnce(&mut Vec<Record>)) -> Vec<Violation> {
        let mut records = vec![record(QOS_1, 0, "a"), record(QOS_2, 0, "b"), record(QOS_1, 1, "c")];
        change(&mut records);
        audit(&[(QOS_1, vec![true, true]), (QOS_2, vec![true, false])].into(), &records, guarantee)
    }

    #[test]
    fn only_an_unacknowledged_message_may_be_missing() {
        assert_eq!(check(ExactlyOnce, |_| {}), []);
        assert_eq!(
            check(AtLeastOnce, |records| records.truncate(2)),
            [Lost { subscriber: 0, stream: QOS_1, count: 1, first: 1 }]
        );
    }

    #[test]
    fn the_first_copies_of_a_key_must_be_in_order_in_one_partition() {
        let reordered = Reordered { subscriber: 0, stream: QOS_1, sequence: 0, after: 1 };
        assert_eq!(check(AtLeastOnce, |records| records.rotate_left(1)), [reordered]);
        assert_eq!(check(AtLeastOnce, |records| records.swap(0, 1)), []);
        let moved = WrongPartition { stream: QOS_1, sequence: 1 };
        assert_eq!(check(AtLeastOnce, |records| records[2].partition = 1), [moved]);
    }

    #[test]
    fn the_streams_of_one_publisher_and_qos_must_be_in_order() {
        let second = Stream { topic: 1, ..QOS_1 };
        let sent = [(QOS_1, vec![true]), (second, vec![true])].into();
        let found = audit(&sent, &[record(second, 0, "b"), record(QOS_1, 0, "a")], AtLeastOnce);
        assert_eq!(found, [Reordered { subscriber: 0, stream: QOS_1, sequence: 0, after: 0 }]);
    }

    #[test]
    fn an_additional_record_is_checked_against_the_guarantee() {
        let duplicate = |stream| Some(Duplicate { subscriber: 0, stream, sequence: 0, arrivals: 2 });
        let never_sent = Some(NeverSent { subscriber: 0, stream: QOS_1, sequence: 2 });
        for (guarantee, extra, expected) in [
            (AtLeastOnce, record(QOS_2, 0, "b"), None),
            (AtLeastOnce, record(QOS_1, 2, "d"), never_sent),
            (ExactlyOnce, record(QOS_1, 0, "d"), None),
            (ExactlyOnce, record(QOS_1, 0, "a"), duplicate(QOS_1)),
            (ExactlyOnce, record(QOS_2, 0, "d"), duplicate(QOS_2)),
        ] {
            assert_eq!(check(guarantee, |records| records.push(extra)), expected.as_slice());
        }
    }
}
