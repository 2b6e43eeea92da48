//! Applies the entries of a SUBSCRIBE or UNSUBSCRIBE to a persistent session, at one offset of the log.

use super::{Outbox, OwnedPartition};
use crate::attach::{QueueId, StoredSubscription};
use crate::owner::OwnerLimits;
use crate::packet::{QoS, ReasonCode, SubscriptionOptions};
use crate::partition::Offset;
use crate::queue::partition::QueueSlot;
use crate::queue::subscription::Subscription;
use crate::queue::versions::Versions;
use crate::state::key::StateKey;
use crate::topic::SubscriptionTarget;
use std::hash::BuildHasher;

/// A backlog keeps the subscriptions that have ended since its oldest message. This limits them in a session, and the
/// versions of each.
const ENDED_MAX: usize = 1_024;

impl<S: BuildHasher + Clone> OwnedPartition<S> {
    fn versions(&self, queue: &QueueId, target: &SubscriptionTarget) -> Option<(QueueSlot, &Versions)> {
        let slot = self.queues.slot(queue)?;
        Some((slot, self.queues.subscriptions(slot)?.get(target)?))
    }

    /// Whether a SUBSCRIBE with `options`, or else an UNSUBSCRIBE, ends a version above QoS 0.
    pub(in crate::owner) fn ends_durable(
        &self,
        queue: &QueueId,
        target: &SubscriptionTarget,
        options: Option<SubscriptionOptions>,
    ) -> bool {
        matches!(target, SubscriptionTarget::Filter(_))
            && self.versions(queue, target).is_some_and(|(_, versions)| {
                versions.in_force().is_some_and(Subscription::is_durable)
                    && !options.is_some_and(|options| versions.continues_with(options))
            })
    }

    /// Adds or replaces a subscription from `offset` on. Returns whether the owner must remember that it has not received
    /// its retained messages yet.
    pub(in crate::owner) fn subscribe(
        &mut self,
        queue: &QueueId,
        requested: &StoredSubscription,
        offset: Offset,
        limits: OwnerLimits,
        outbox: &mut Outbox,
    ) -> Result<bool, ReasonCode> {
        let StoredSubscription { ref target, options, identifier } = *requested;
        let slot = self.queues.slot(queue).ok_or(ReasonCode::UNSPECIFIED_ERROR)?;
        let all = self.queues.subscriptions(slot).ok_or(ReasonCode::UNSPECIFIED_ERROR)?;
        let before = all.get(target).and_then(Versions::in_force).map(|before| before.options.qos);
        let is_full = before.is_none()
            && all.count() >= limits.subscriptions
            && (all.count() - limits.subscriptions >= ENDED_MAX
                || all.count_in_force() >= limits.subscriptions);
        // The messages of a shared subscription come from the queue of its group.
        let is_plain = matches!(target, SubscriptionTarget::Filter(_));
        let new = Subscription { options, identifier, start: if is_plain { offset } else { 0 }, end: None };
        let mut versions = all.get(target).cloned().unwrap_or_else(|| new.into());
        versions.replace(new);
        let key = StateKey::Subscription { queue: queue.clone(), target: target.clone() };
        if is_full || versions.count() > ENDED_MAX || key.encode().len() > limits.key_bytes {
            return Err(ReasonCode::QUOTA_EXCEEDED);
        }
        outbox.write(self.partition, key, Some(versions.encode()));
        self.queues.set_subscription(slot, target.clone(), Some(versions));
        if is_plain && options.qos != QoS::AtLeastOnce {
            // The host knows what an earlier subscription still has to receive, for as long as that host lives.
            self.forget_retained_due(queue, target.filter(), outbox);
        }
        // An earlier subscription at another QoS may not have received everything; the rest continues at this QoS.
        let is_due =
            before.is_some_and(|qos| qos != options.qos) || options.retain_handling.is_due(before.is_none());
        Ok(is_plain && options.qos == QoS::AtLeastOnce && is_due)
    }

    /// Ends a subscription at `offset`. The records before it are still delivered.
    pub(in crate::owner) fn unsubscribe(
        &mut self,
        queue: &QueueId,
        target: SubscriptionTarget,
        offset: Offset,
        outbox: &mut Outbox,
    ) -> ReasonCode {
        let found = self.versions(queue, &target).filter(|(_, versions)| versions.in_force().is_some());
        let Some((slot, versions)) = found else { return ReasonCode::NO_SUBSCRIPTION_EXISTED };
        let mut rest = matches!(target, SubscriptionTarget::Filter(_)).then(|| versions.clone());
        if let Some(rest) = &mut rest {
            rest.end(offset);
            self.forget_retained_due(queue, target.filter(), outbox);
            outbox.withdraw(self.partition, vec![target.filter().clone()]);
        }
        let key = StateKey::Subscription { queue: queue.clone(), target: target.clone() };
        outbox.write(self.partition, key, rest.as_ref().map(Versions::encode));
        self.queues.set_subscription(slot, target, rest);
        ReasonCode::SUCCESS
    }
}
