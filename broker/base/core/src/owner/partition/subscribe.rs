//! Creates and removes the subscriptions of persistent sessions, and reverts a failed SUBSCRIBE.

use super::{Outbox, OwnedPartition};
use crate::attach::{QueueId, StoredSubscription};
use crate::packet::{QoS, ReasonCode, SubscriptionOptions};
use crate::partition::Offset;
use crate::queue::partition::QueueSlot;
use crate::queue::progress::Mode;
use crate::queue::subscription::{Subscription, Successor};
use crate::state::key::StateKey;
use crate::topic::{SharedFilter, SubscriptionTarget, TopicFilter};
use std::hash::BuildHasher;

/// Limits on what a session may subscribe to.
#[derive(Debug, Clone, Copy)]
pub(in crate::owner) struct SubscriptionLimits {
    pub(in crate::owner) subscriptions: usize,
    pub(in crate::owner) key_bytes: usize,
}

/// One subscription that a SUBSCRIBE has made.
#[derive(Debug)]
pub(in crate::owner) struct Applied {
    /// Index of its entry in the request.
    pub(in crate::owner) entry: usize,
    pub(in crate::owner) target: SubscriptionTarget,
    pub(in crate::owner) options: SubscriptionOptions,
    /// What it has replaced.
    pub(in crate::owner) before: Option<Subscription>,
    /// Whether retained messages were due to that.
    was_retained_due: bool,
}

impl Applied {
    /// The route that every member must know before the subscription is confirmed.
    pub(in crate::owner) fn route(&self) -> Option<&TopicFilter> {
        match &self.target {
            SubscriptionTarget::Filter(filter) if self.options.qos > QoS::AtMostOnce => Some(filter),
            SubscriptionTarget::Filter(_) | SubscriptionTarget::Shared(_) => None,
        }
    }
}

impl<S: BuildHasher + Clone> OwnedPartition<S> {
    /// Adds or replaces the subscription of one entry. It receives records from `end` on, where the log ended after the
    /// request had arrived.
    pub(in crate::owner) fn subscribe(
        &mut self,
        queue: &QueueId,
        entry: usize,
        requested: StoredSubscription,
        end: Offset,
        limits: SubscriptionLimits,
        outbox: &mut Outbox,
    ) -> Result<Applied, ReasonCode> {
        let StoredSubscription { target, options, identifier } = requested;
        let slot = self.queues.slot(queue).ok_or(ReasonCode::UNSPECIFIED_ERROR)?;
        let all = self.queues.subscriptions(slot);
        if all.is_some_and(|all| !all.contains(&target) && all.count() >= limits.subscriptions) {
            return Err(ReasonCode::QUOTA_EXCEEDED);
        }
        let key = StateKey::Subscription { queue: queue.clone(), target: target.clone() };
        if key.encode().len() > limits.key_bytes {
            return Err(ReasonCode::QUOTA_EXCEEDED);
        }
        let mut was_retained_due = false;
        let (subscription, before) = match &target {
            SubscriptionTarget::Filter(filter) => {
                let before = all.and_then(|all| all.get(filter)).copied();
                let start = end.max(self.queues.head());
                let new = Subscription { options, identifier, start, end: None, successor: None };
                let is_behind =
                    self.queues.progress(slot).is_some_and(|progress| progress.mode() == Mode::Behind);
                let continued =
                    before.filter(|before| before.has_route() || (is_behind && before.is_durable()));
                // Since its end, the client was unsubscribed or received the messages at QoS 0.
                if let Some(ended) = continued.and_then(|before| before.end).filter(|_| new.is_durable()) {
                    self.queues.add_gap(slot, filter, ended..start);
                }
                let next = continued.map_or(new, |before| following(before, new));
                self.queues.subscribe(slot, filter.clone(), next);
                was_retained_due = self.retained_dues.contains(slot, filter);
                (next, before)
            }
            SubscriptionTarget::Shared(shared) => {
                // Its messages come from the group: no start in the log, no route.
                let next = Subscription { options, identifier, start: 0, end: None, successor: None };
                (next, self.queues.subscribe_shared(slot, shared.clone(), next))
            }
        };
        outbox.write(self.partition, key, Some(subscription.encode()));
        Ok(Applied { entry, target, options, before, was_retained_due })
    }

    /// Restores what was there before subscriptions that have failed.
    pub(in crate::owner) fn take_back(&mut self, queue: &QueueId, failed: Vec<Applied>, outbox: &mut Outbox) {
        let Some(slot) = self.queues.slot(queue) else { return };
        let mut orphans: Vec<TopicFilter> = Vec::new();
        // Backwards: of two entries with one filter the first has replaced what was there before.
        for Applied { target, before, was_retained_due, .. } in failed.into_iter().rev() {
            match &target {
                SubscriptionTarget::Filter(filter) => {
                    if before.is_some_and(is_lasting) && !self.has_lasting(slot, filter) {
                        // A durable subscription has ended. What came since was not kept for it, so it cannot be as
                        // before.
                        continue;
                    }
                    match before {
                        Some(before) => self.queues.subscribe(slot, filter.clone(), before),
                        None => self.queues.unsubscribe(slot, filter),
                    };
                    if !self.queues.has_route(filter) {
                        orphans.push(filter.clone());
                    }
                    if was_retained_due {
                        self.set_retained_due(queue, filter, outbox);
                    } else {
                        self.forget_retained_due(queue, filter, outbox);
                    }
                }
                SubscriptionTarget::Shared(shared) => {
                    match before {
                        Some(before) => self.queues.subscribe_shared(slot, shared.clone(), before),
                        None => self.queues.unsubscribe_shared(slot, shared),
                    };
                }
            }
            let key = StateKey::Subscription { queue: queue.clone(), target };
            outbox.write(self.partition, key, before.map(|before| before.encode()));
        }
        outbox.withdraw(self.partition, orphans);
    }

    fn has_lasting(&self, slot: QueueSlot, filter: &TopicFilter) -> bool {
        let found = self.queues.subscriptions(slot).and_then(|all| all.get(filter));
        found.copied().is_some_and(is_lasting)
    }

    /// Ends a subscription at the head: what was read before is still delivered, nothing after.
    pub(in crate::owner) fn unsubscribe(
        &mut self,
        queue: &QueueId,
        target: SubscriptionTarget,
        outbox: &mut Outbox,
    ) -> ReasonCode {
        let Some(slot) = self.queues.slot(queue) else { return ReasonCode::UNSPECIFIED_ERROR };
        match target {
            SubscriptionTarget::Filter(filter) => self.unsubscribe_filter(queue, slot, filter, outbox),
            SubscriptionTarget::Shared(shared) => self.unsubscribe_shared(queue, slot, shared, outbox),
        }
    }

    fn unsubscribe_filter(
        &mut self,
        queue: &QueueId,
        slot: QueueSlot,
        filter: TopicFilter,
        outbox: &mut Outbox,
    ) -> ReasonCode {
        let found = self.queues.subscriptions(slot).and_then(|all| all.get(&filter)).copied();
        let Some(before) = found.filter(|found| found.in_force().is_some()) else {
            return ReasonCode::NO_SUBSCRIPTION_EXISTED;
        };
        let had_route = self.queues.has_route(&filter);
        let is_behind = self.queues.progress(slot).is_some_and(|progress| progress.mode() == Mode::Behind);
        let end = before.end.unwrap_or(self.queues.head());
        // A queue behind the head still has to read what came until now.
        let ended = (is_behind && before.is_durable()).then_some(Subscription {
            end: Some(end),
            successor: None,
            ..before
        });
        match ended {
            Some(ended) => drop(self.queues.subscribe(slot, filter.clone(), ended)),
            None => drop(self.queues.unsubscribe(slot, &filter)),
        }
        self.forget_retained_due(queue, &filter, outbox);
        let target = SubscriptionTarget::Filter(filter.clone());
        let key = StateKey::Subscription { queue: queue.clone(), target };
        outbox.write(self.partition, key, ended.map(|ended| ended.encode()));
        if had_route && !self.queues.has_route(&filter) {
            outbox.withdraw(self.partition, vec![filter]);
        }
        ReasonCode::SUCCESS
    }

    fn unsubscribe_shared(
        &mut self,
        queue: &QueueId,
        slot: QueueSlot,
        shared: SharedFilter,
        outbox: &mut Outbox,
    ) -> ReasonCode {
        if self.queues.unsubscribe_shared(slot, &shared).is_none() {
            return ReasonCode::NO_SUBSCRIPTION_EXISTED;
        }
        let target = SubscriptionTarget::Shared(shared);
        outbox.write(self.partition, StateKey::Subscription { queue: queue.clone(), target }, None);
        ReasonCode::SUCCESS
    }
}

/// Whether messages are kept for it from now on.
fn is_lasting(subscription: Subscription) -> bool {
    subscription.is_durable() && subscription.end.is_none()
}

/// The subscription that replaces a durable one and keeps its backlog. A durable subscription keeps the start. A QoS 0
/// subscription follows when the backlog is delivered.
fn following(before: Subscription, new: Subscription) -> Subscription {
    if new.is_durable() {
        return Subscription { start: before.start, ..new };
    }
    let successor = Some(Successor { options: new.options, identifier: new.identifier });
    Subscription { end: before.end.or(Some(new.start)), successor, ..before }
}
