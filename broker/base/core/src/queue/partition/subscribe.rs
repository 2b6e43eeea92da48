//! The subscriptions of the queues of a partition, and the routes that follow from them.
//!
//! A subscription in force has a route. At QoS 0, it has one only while its client is connected.

use super::levels::Presence;
use super::{PartitionQueues, Queue, QueueSlot};
use crate::attach::QueueId;
use crate::message::Message;
use crate::partition::Offset;
use crate::queue::subscription::Interest;
use crate::queue::versions::Versions;
use crate::topic::{SubscriptionTarget, TopicFilter, TopicName};
use std::collections::BTreeSet;
use std::hash::BuildHasher;

/// The filters of a queue that are tested one by one. With more, a search in the tries is faster.
const FILTERS_TESTED_MAX: usize = 8;

impl Queue {
    fn routes(&self) -> impl Iterator<Item = &TopicFilter> {
        let at_qos_0 = self.subscriptions.filters(false).filter(|_| self.presence == Presence::Connected);
        self.subscriptions.filters(true).chain(at_qos_0)
    }
}

impl<S: BuildHasher + Clone> PartitionQueues<S> {
    /// Replaces all versions of a plain subscription.
    pub fn subscribe(&mut self, slot: QueueSlot, filter: TopicFilter, versions: impl Into<Versions>) {
        self.set_subscription(slot, SubscriptionTarget::Filter(filter), Some(versions.into()));
    }

    /// Replaces or removes all versions of a subscription.
    pub fn set_subscription(
        &mut self,
        slot: QueueSlot,
        target: SubscriptionTarget,
        versions: Option<Versions>,
    ) {
        if let SubscriptionTarget::Filter(filter) = &target {
            self.index(slot, filter, versions.as_ref());
        }
        if let Some(end) = versions.as_ref().and_then(Versions::first_end) {
            self.first_ends.entry(slot).and_modify(|first| *first = end.min(*first)).or_insert(end);
        }
        if let Some(queue) = self.queue_mut(slot) {
            queue.subscriptions.set(target, versions);
        }
    }

    /// Updates the tries to `versions`, or to none.
    fn index(&mut self, slot: QueueSlot, filter: &TopicFilter, versions: Option<&Versions>) {
        let is_connected = self.queue(slot).is_some_and(|queue| queue.presence == Presence::Connected);
        let has_route =
            versions.and_then(Versions::in_force).is_some_and(|one| one.is_durable() || is_connected);
        let is_ended = !has_route && versions.and_then(Versions::first_end).is_some();
        let key = (slot, filter.clone());
        for (trie, is_in) in [(&mut self.routed, has_route), (&mut self.ended, is_ended)] {
            if is_in {
                trie.insert(filter, key.clone());
            } else {
                trie.remove(filter, &key);
            }
        }
    }

    /// Returns the filters of the queue that have a route only while its client is connected.
    pub fn set_presence(&mut self, slot: QueueSlot, presence: Presence) -> Vec<TopicFilter> {
        let Some(queue) = self.queue_mut(slot) else { return Vec::new() };
        queue.presence = presence;
        let at_qos_0 =
            queue.subscriptions.iter().filter(|(_, one)| one.in_force().is_some_and(|one| !one.is_durable()));
        let at_qos_0: Vec<_> = at_qos_0.map(|(filter, one)| (filter.clone(), one.clone())).collect();
        at_qos_0.iter().for_each(|(filter, versions)| self.index(slot, filter, Some(versions)));
        at_qos_0.into_iter().map(|(filter, _)| filter).collect()
    }

    /// Visits the subscriptions that match `topic` and may apply at the head.
    #[inline]
    pub(super) fn for_each_match(&self, topic: &TopicName, mut visit: impl FnMut(&(QueueSlot, TopicFilter))) {
        self.routed.for_each_match(topic, &mut visit);
        if !self.first_ends.is_empty() {
            self.ended.for_each_match(topic, &mut visit);
        }
    }

    /// Visits each filter that matches `topic`, with the number of its subscriptions. A filter can be visited twice.
    pub(super) fn for_each_matching_filter(
        &self,
        topic: &TopicName,
        mut visit: impl FnMut(&TopicFilter, usize),
    ) {
        for trie in [&self.routed, &self.ended] {
            trie.for_each_matching_filter(topic, |(_, filter), count| visit(filter, count));
        }
    }

    /// How a record is delivered from the backlog of a queue.
    pub(super) fn interest(&self, slot: QueueSlot, offset: Offset, message: &Message) -> Option<Interest> {
        let Queue { id, subscriptions, .. } = self.queue(slot)?;
        if subscriptions.count() <= FILTERS_TESTED_MAX {
            return subscriptions.interest(&id.name, offset, message);
        }
        let mut filters = BTreeSet::new();
        self.for_each_matching_filter(&message.topic, |filter, _| {
            filters.insert(filter.clone());
        });
        subscriptions.interest_of(filters.iter(), &id.name, offset, message).filter(Interest::is_durable)
    }

    /// Removes the versions that their queues have passed. Returns what is left of each changed subscription.
    pub fn take_ended(&mut self) -> Vec<(QueueId, SubscriptionTarget, Option<Versions>)> {
        let (mut taken, head, queues) = (Vec::new(), self.head, &self.queues);
        let floor_of = |slot| queues.get(slot).map_or(head, |queue| queue.progress.floor(head).min(head));
        let passed = self.first_ends.extract_if(.., |slot, end| *end <= floor_of(*slot));
        for (slot, floor) in passed.map(|(slot, _)| (slot, floor_of(slot))).collect::<Vec<_>>() {
            let Some(queue) = self.queue(slot) else { continue };
            let (id, all) = (queue.id.clone(), queue.subscriptions.targets());
            let ending = all.filter_map(|(target, one)| Some((target, one.first_end()?, one.above(floor))));
            for (target, end, rest) in ending.collect::<Vec<_>>() {
                self.set_subscription(slot, target.clone(), rest.clone());
                taken.extend((end <= floor).then(|| (id.clone(), target, rest)));
            }
        }
        taken
    }

    /// Whether a subscription with this filter has a route.
    #[must_use]
    pub fn has_route(&self, filter: &TopicFilter) -> bool {
        self.routed.contains_filter(filter)
    }

    /// The routes of one queue.
    pub fn routes_of(&self, slot: QueueSlot) -> impl Iterator<Item = &TopicFilter> {
        self.queue(slot).into_iter().flat_map(Queue::routes)
    }

    /// The routes of all queues, sorted and each once.
    #[must_use]
    pub fn routes(&self) -> Vec<TopicFilter> {
        self.queues.iter().flat_map(Queue::routes).cloned().collect::<BTreeSet<_>>().into_iter().collect()
    }
}
