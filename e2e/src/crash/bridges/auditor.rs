//! Compares the records of a target topic with the published messages. Each publisher has one record key.

use crate::audit::Stream;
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

/// Each variant has the stream and the sequence number of the message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Violation {
    /// The message was acknowledged and has no record.
    Lost(Stream, u64),
    NeverSent(Stream, u64),
    /// The first copy follows a later message of its publisher with the same QoS.
    Reordered(Stream, u64),
    /// An earlier record of the publisher is in another partition.
    WrongPartition(Stream, u64),
    /// A message ID or a QoS 2 message occurs twice. A retransmission at QoS 1 is a new buffered message.
    Duplicate(Stream, u64),
}

/// `sent` tells for each sequence number whether the message was acknowledged.
pub(super) fn audit(
    sent: &BTreeMap<Stream, Vec<bool>>,
    records: &[Record],
    guarantee: Guarantee,
) -> Vec<Violation> {
    let (mut seen, mut ids, mut publishers) = (BTreeSet::new(), BTreeSet::new(), BTreeMap::new());
    let (mut by_qos, mut violations) = (BTreeMap::new(), Vec::new());
    for &Record { partition, stream, sequence, ref message_id } in records {
        if sent.get(&stream).is_none_or(|sent| sequence >= sent.len() as u64) {
            violations.push(Violation::NeverSent(stream, sequence));
            continue;
        }
        // A publisher uses its streams in turn, in the order of their topic numbers.
        let position = (sequence, stream.topic);
        let first_partition = publishers.entry(stream.publisher).or_insert(partition);
        let (is_first, has_new_id) = (seen.insert((stream, sequence)), ids.insert(message_id));
        if partition != *first_partition {
            violations.push(Violation::WrongPartition(stream, sequence));
        }
        let highest_at_qos = by_qos.entry((stream.publisher, stream.qos)).or_insert(position);
        if is_first && position < *highest_at_qos {
            violations.push(Violation::Reordered(stream, sequence));
        }
        if guarantee == Guarantee::ExactlyOnce && (!has_new_id || (!is_first && stream.qos == 2)) {
            violations.push(Violation::Duplicate(stream, sequence));
        }
        *highest_at_qos = position.max(*highest_at_qos);
    }
    for (stream, sent) in sent {
        for (sequence, is_acknowledged) in (0..).zip(sent) {
            if *is_acknowledged && !seen.contains(&(*stream, sequence)) {
                violations.push(Violation::Lost(*stream, sequence));
            }
        }
    }
    violations.sort();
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
        assert_eq!(check(AtLeastOnce, |records| records.truncate(2)), [Lost(QOS_1, 1)]);
    }

    #[test]
    fn the_first_copies_of_a_key_must_be_in_order_in_one_partition() {
        assert_eq!(check(AtLeastOnce, |records| records.rotate_left(1)), [Reordered(QOS_1, 0)]);
        assert_eq!(check(AtLeastOnce, |records| records.swap(0, 1)), []);
        assert_eq!(check(AtLeastOnce, |records| records[2].partition = 1), [WrongPartition(QOS_1, 1)]);
    }

    #[test]
    fn an_additional_record_is_checked_against_the_guarantee() {
        for (guarantee, extra, expected) in [
            (AtLeastOnce, record(QOS_2, 0, "b"), None),
            (AtLeastOnce, record(QOS_1, 2, "d"), Some(NeverSent(QOS_1, 2))),
            (ExactlyOnce, record(QOS_1, 0, "d"), None),
            (ExactlyOnce, record(QOS_1, 0, "a"), Some(Duplicate(QOS_1, 0))),
            (ExactlyOnce, record(QOS_2, 0, "d"), Some(Duplicate(QOS_2, 0))),
        ] {
            assert_eq!(check(guarantee, |records| records.push(extra)), expected.as_slice());
        }
    }
}
