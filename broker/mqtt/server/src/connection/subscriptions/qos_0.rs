//! Moves topics of a persistent session between its queue and its QoS 0 subscriptions, without a loss.
//!
//! The queue delivers a message above QoS 0 if any matching subscription is above QoS 0. Otherwise the router does.

use crate::connection::Connection;
use futures::FutureExt;
use futures::future::BoxFuture;
use std::collections::BTreeMap;
use tidemill_core::attach::StoredSubscription;
use tidemill_core::filter::overlap;
use tidemill_core::packet::QoS;
use tidemill_core::topic::{SubscriptionTarget, TopicFilter};

/// A packet that needs more comparisons of filters counts as overlapping.
const COMPARISONS_MAX: usize = 1_000;

/// Subscriptions that a SUBSCRIBE lowers to QoS 0, as they were before. They are served from memory before the owner
/// ends the durable ones, so that no message is lost in between (MQTT-3.8.4-4).
pub(super) struct Lowered(Vec<StoredSubscription>);

/// Subscriptions that an UNSUBSCRIBE has removed from the router before the owner ends them.
pub(super) type RemovedEarly = BTreeMap<SubscriptionTarget, StoredSubscription>;

impl Lowered {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Connection {
    /// Serves what is lowered to QoS 0 from memory. The future completes when all peers know of it.
    pub(super) fn lower(&mut self, accepted: &[StoredSubscription]) -> (BoxFuture<'static, ()>, Lowered) {
        let mut lowered = Vec::new();
        let mut live = Vec::new();
        for entry in accepted.iter().filter(|entry| entry.options.qos == QoS::AtMostOnce) {
            let SubscriptionTarget::Filter(filter) = &entry.target else { continue };
            if let Some(former) = self.queued_subscription(filter) {
                lowered.push(former);
                live.extend(self.take_subscriptions(vec![entry.clone()]));
            }
        }
        if live.is_empty() {
            return (futures::future::ready(()).boxed(), Lowered(lowered));
        }
        (self.services.router.subscribe_live(&self.mailbox, live), Lowered(lowered))
    }

    /// Whether the queue takes over topics of a QoS 0 subscription, whose messages can be on their way from a peer.
    pub(super) fn raises_in_cluster(&self, accepted: &[StoredSubscription]) -> bool {
        let raised = accepted.iter().filter_map(|entry| match &entry.target {
            SubscriptionTarget::Filter(filter) if entry.options.qos > QoS::AtMostOnce => {
                self.queued_subscription(filter).is_none().then_some(filter)
            }
            SubscriptionTarget::Filter(_) | SubscriptionTarget::Shared(_) => None,
        });
        self.services.router.is_in_cluster() && self.may_overlap_qos_0(&raised.collect::<Vec<_>>())
    }

    /// Restores the subscriptions that the owner did not lower: they keep their queue.
    pub(super) fn raise_again(&mut self, Lowered(former): &Lowered, accepted: &[StoredSubscription]) {
        let is_kept = |former: &&StoredSubscription| accepted.iter().all(|new| new.target != former.target);
        let kept: Vec<_> = former.iter().filter(is_kept).cloned().collect();
        if !kept.is_empty() {
            drop(self.restore(kept));
        }
    }

    /// Lets the router serve the QoS 0 subscriptions that overlap `targets`, before the queue ends for those topics.
    pub(super) fn remove_early(&mut self, targets: &[SubscriptionTarget]) -> RemovedEarly {
        let queued = targets.iter().filter_map(|target| match target {
            SubscriptionTarget::Filter(filter) => Some((target.clone(), self.queued_subscription(filter)?)),
            SubscriptionTarget::Shared(_) => None,
        });
        let queued: RemovedEarly = queued.collect();
        if !self.may_overlap_qos_0(&queued.keys().map(SubscriptionTarget::filter).collect::<Vec<_>>()) {
            return RemovedEarly::new();
        }
        for target in queued.keys() {
            self.drop_subscription(target);
        }
        queued
    }

    /// The subscription to `filter`, if it is above QoS 0.
    fn queued_subscription(&self, filter: &TopicFilter) -> Option<StoredSubscription> {
        self.registered.subscriptions().get(filter).filter(|former| former.options.qos > QoS::AtMostOnce)
    }

    fn may_overlap_qos_0(&self, filters: &[&TopicFilter]) -> bool {
        if filters.is_empty() {
            return false;
        }
        let subscriptions = self.registered.subscriptions();
        let live = subscriptions.iter().filter(|(_, options)| options.qos == QoS::AtMostOnce);
        let pairs =
            live.flat_map(|(live, _)| filters.iter().map(move |filter| (live.as_str(), filter.as_str())));
        pairs
            .enumerate()
            .any(|(count, (live, filter))| count >= COMPARISONS_MAX || overlap(live, filter).is_some())
    }
}
