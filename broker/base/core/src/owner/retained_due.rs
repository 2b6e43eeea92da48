//! Tracks QoS 1 subscriptions with pending retained messages. They are stored, so that delivery survives a broker
//! failure. Delivery then restarts from the first message. After a disconnect alone, it resumes at the previous
//! position.
//!
//! QoS 2 subscriptions are not stored. The delivered messages would be unknown after a failure, and the client must not
//! receive duplicates.

use crate::queue::partition::QueueSlot;
use crate::session::in_flight::{InFlight, RetainedDue, RetainedFrom};
use crate::topic::TopicFilter;
use std::collections::{BTreeMap, BTreeSet};

/// The subscriptions of one partition, by queue.
#[derive(Debug, Default)]
pub(super) struct RetainedDues(BTreeMap<QueueSlot, BTreeSet<TopicFilter>>);

impl RetainedDues {
    /// Adds what is stored of a queue.
    pub(super) fn restore(&mut self, slot: QueueSlot, filters: Vec<TopicFilter>) {
        if !filters.is_empty() {
            self.0.entry(slot).or_default().extend(filters);
        }
    }

    /// True if it was not due before.
    pub(super) fn insert(&mut self, slot: QueueSlot, filter: TopicFilter) -> bool {
        self.0.entry(slot).or_default().insert(filter)
    }

    /// False if it was not due.
    pub(super) fn remove(&mut self, slot: QueueSlot, filter: &TopicFilter) -> bool {
        let Some(filters) = self.0.get_mut(&slot) else { return false };
        let was_due = filters.remove(filter);
        if filters.is_empty() {
            self.0.remove(&slot);
        }
        was_due
    }

    /// Removes a queue; returns what was due to it.
    pub(super) fn remove_all(&mut self, slot: QueueSlot) -> BTreeSet<TopicFilter> {
        self.0.remove(&slot).unwrap_or_default()
    }

    /// Adds the subscriptions whose progress the last host did not report.
    pub(super) fn complete(&self, slot: QueueSlot, in_flight: &mut Option<Box<InFlight>>) {
        let Some(dues) = self.0.get(&slot) else { return };
        let told = &mut in_flight.get_or_insert_default().retained;
        let known: BTreeSet<TopicFilter> = told.iter().map(|due| due.filter.clone()).collect();
        let untold = dues.difference(&known).cloned();
        told.extend(untold.map(|filter| RetainedDue { filter, from: RetainedFrom::Start }));
    }
}
