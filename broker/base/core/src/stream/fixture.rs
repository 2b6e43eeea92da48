//! Fixtures for the stream tests.

use super::call::{Query, Taker};
use super::entry::{Guarantee, Logged};
use super::key::Part;
use super::partition::StreamPartition;
use super::rules::{KeyRule, Rules};
use super::token::Start;
use crate::message::Message;
use crate::packet::PublishProperties;
use crate::partition::{Offset, Partition};
use crate::record::Record;
use crate::time::Now;
use crate::topic::TopicName;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) const RULES: Rules = Rules {
    key: KeyRule::Topic,
    partitions: 1,
    guarantee: Guarantee::UntilAcked,
    attempts_max: 4,
    entries_max: 12,
    consumers_max: 2,
    consumer_expiry_ms: u64::MAX,
    retention_ms: u64::MAX,
    retention_bytes: u64::MAX,
    block_bytes: u64::MAX,
    archive: None,
};
pub(super) const IDENTITY: u32 = 7;
pub(super) const VISIBILITY_MS: u64 = 20;

/// The rule that a schedule has broken.
pub(super) type Checked = Result<(), &'static str>;

pub(super) fn check(holds: bool, rule: &'static str) -> Checked {
    holds.then_some(()).ok_or(rule)
}

#[derive(Clone, Default)]
pub(super) struct State(pub(super) BTreeMap<Part, Bytes>);

impl State {
    pub(super) fn load(&self, partition: u16, rules: Rules, ms: u64) -> StreamPartition {
        StreamPartition::load(Partition(partition), self.0.clone(), rules, IDENTITY, at(ms)).unwrap()
    }

    pub(super) fn store(&mut self, partition: &mut StreamPartition) {
        for (part, value) in partition.poll_writes() {
            self.0.remove(&part);
            self.0.extend(value.map(|value| (part, value)));
        }
    }
}

pub(super) struct Random(pub(super) u64);

impl Random {
    pub(super) fn below(&mut self, bound: usize) -> usize {
        self.0 = xxhash_rust::xxh3::xxh3_64(&self.0.to_le_bytes());
        usize::try_from(self.0 % bound as u64).unwrap()
    }

    pub(super) fn of<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }
}

pub(super) fn at(ms: u64) -> Now {
    Now { unix_ms: ms, monotonic_ms: ms }
}

pub(super) fn record(sequence: u64, topic: &str, deliveries: &str) -> Record {
    let properties = PublishProperties {
        user_properties: vec![("deliveries".into(), deliveries.into())],
        ..Default::default()
    };
    let message = Message {
        properties: Some(Box::new(properties)),
        ..Message::clearing(TopicName::parse(topic).unwrap(), 0)
    };
    let mut record = Record::outside_log(Arc::new(message));
    record.origin.sequence = sequence;
    record
}

pub(super) fn logged(offset: Offset, append_time_ms: u64, record: &Record) -> Logged {
    Logged { offset, append_time_ms, bytes: record.encode() }
}

pub(super) fn reading(start: Start, most: usize) -> Query {
    Query { start, most, bytes: usize::MAX, filter: None, taker: None, is_fresh: false }
}

pub(super) fn taking(consumer: &str, most: usize) -> Query {
    Query {
        taker: Some(Taker { consumer: consumer.into(), visibility_ms: VISIBILITY_MS, is_alone: false }),
        ..reading(Start::Earliest, most)
    }
}
