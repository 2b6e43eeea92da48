//! Keeps the subscriptions of a connection and its receivers in the router alike.

use crate::connection::Connection;
use crate::router::LiveSubscription;
use tidemill_core::attach::StoredSubscription;
use tidemill_core::packet::{ReasonCode, SubscriptionOptions};
use tidemill_core::routes::LiveClass;
use tidemill_core::session::state::Subscribed;
use tidemill_core::topic::{SubscriptionTarget, TopicFilter};
use tidemill_diagnostics::events::Event;

impl Connection {
    /// Adds subscriptions to the session; returns those that the router must learn.
    pub(super) fn take_subscriptions(
        &mut self,
        subscriptions: Vec<StoredSubscription>,
    ) -> Vec<LiveSubscription> {
        let mut live = Vec::with_capacity(subscriptions.len());
        for StoredSubscription { target, options, identifier } in subscriptions {
            match target {
                SubscriptionTarget::Filter(filter) => {
                    live.extend(self.take_subscription(filter, options, identifier));
                }
                SubscriptionTarget::Shared(target) => self.join_shared(target, options, identifier),
            }
        }
        live
    }

    fn take_subscription(
        &mut self,
        filter: TopicFilter,
        options: SubscriptionOptions,
        identifier: Option<u32>,
    ) -> Option<LiveSubscription> {
        let replaces = match self.registered.subscriptions().insert(filter.clone(), options, identifier) {
            Subscribed::New => false,
            Subscribed::Replaced(_) => true,
            Subscribed::QuotaExceeded => return None,
        };
        Some(LiveSubscription { filter, options, identifier, class: self.live_class(), replaces })
    }

    /// Handles one topic filter of an UNSUBSCRIBE.
    pub(super) fn unsubscribe(&mut self, target: &SubscriptionTarget) -> ReasonCode {
        let reason = self.drop_subscription(target);
        if reason == ReasonCode::SUCCESS {
            self.record_unsubscribe(target);
        }
        reason
    }

    fn record_unsubscribe(&self, target: &SubscriptionTarget) {
        self.record(Event::Unsubscribed { filter: &target.to_string() });
    }

    pub(super) fn drop_subscription(&mut self, target: &SubscriptionTarget) -> ReasonCode {
        if self.feeds.remove(target) {
            self.feeds.register(&self.registered);
            return ReasonCode::SUCCESS;
        }
        let filter = match target {
            SubscriptionTarget::Filter(filter) => filter,
            SubscriptionTarget::Shared(shared) => return self.drop_shared(shared),
        };
        let Some(options) = self.registered.subscriptions().remove(filter) else {
            return ReasonCode::NO_SUBSCRIPTION_EXISTED;
        };
        self.retained.forget(filter);
        let gone = (filter.clone(), options, self.live_class());
        self.services.router.unsubscribe_live(&self.mailbox, &[gone]);
        ReasonCode::SUCCESS
    }

    /// Removes all but the shared subscriptions from the router, at the end of the connection.
    pub(in crate::connection) fn forget_subscriptions(&mut self) {
        let all: Vec<_> = self
            .registered
            .subscriptions()
            .iter()
            .map(|(filter, options)| (filter.clone(), options, self.live_class()))
            .collect();
        self.services.router.unsubscribe_live(&self.mailbox, &all);
    }

    /// What is served from memory: every publish for a clean session, and those at QoS 0 for one that has a queue.
    fn live_class(&self) -> LiveClass {
        if self.registered.is_persistent() { LiveClass::QosZeroOnly } else { LiveClass::AnyQos }
    }
}
