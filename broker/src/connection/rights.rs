//! Asks the client's guard about its publishes and subscriptions, and the service where the guard cannot tell.

use super::{Connection, Services};
use crate::access::{Decision, Gate, Guard, LoginEnd, LoginError};
use crate::mailbox::{CloseReason, Mailbox};
use futures::FutureExt;
use futures::future::BoxFuture;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidemill_access::policy::{Act, Request};
use tidemill_core::attach::StoredSubscription;
use tidemill_core::message::Message;
use tidemill_core::packet::{PublishPacket, ReasonCode};
use tidemill_core::topic::SubscriptionTarget;

/// The subscriptions that a client does not get, and why.
pub(super) type Refusals = BTreeMap<SubscriptionTarget, ReasonCode>;

impl Connection {
    pub(super) fn login_end(&self) -> Option<LoginEnd> {
        self.mailbox.with_guard(|guard| guard.end())?
    }

    pub(super) fn may_publish(&self, message: &Message) -> bool {
        let request = Request {
            act: Act::Publish,
            topic: message.topic.as_str(),
            qos: message.qos,
            retain: message.retain,
        };
        !self.is_guarded || self.mailbox.with_guard(|guard| guard.may_publish(request)) == Some(true)
    }

    /// The answer of the service, if a PUBLISH has to wait for one. Without it the connection is closed: a denial would
    /// make the client drop its message.
    pub(super) fn rights_relief(&mut self, publish: &PublishPacket) -> Option<BoxFuture<'static, ()>> {
        if !self.is_guarded || !self.services.gate.asks_rights() {
            return None;
        }
        let (topic, qos, retain) = (self.inbound.resolve_topic(publish).ok()?, publish.qos, publish.retain);
        let request = Request { act: Act::Publish, topic: topic.as_str(), qos, retain };
        let client =
            self.mailbox.with_guard(|guard| guard.must_ask(request).then(|| guard.client().clone()))??;
        let (gate, mailbox) = (Arc::clone(&self.services.gate), Arc::clone(&self.mailbox));
        Some(Box::pin(async move {
            let request = Request { act: Act::Publish, topic: topic.as_str(), qos, retain };
            match gate.ask(&client, request).await {
                Ok(is_allowed) => {
                    mailbox.with_guard(|guard| guard.note_answer(request, is_allowed)).unwrap_or_default()
                }
                Err(_) => mailbox.close(CloseReason::Broker(ReasonCode::SERVER_BUSY)),
            }
        }))
    }

    /// Judges the entries of a SUBSCRIBE.
    pub(super) fn judge(&self, wanted: Vec<StoredSubscription>) -> BoxFuture<'static, Refusals> {
        self.mailbox
            .with_guard(|guard| guard.keep_subscriptions(|target| self.subscriptions.contains(target)));
        let (gate, mailbox) = (Arc::clone(&self.services.gate), Arc::clone(&self.mailbox));
        let judging = async move {
            let unknown =
                |_| wanted.iter().map(|one| (one.target.clone(), ReasonCode::UNSPECIFIED_ERROR)).collect();
            refusals(&gate, &mailbox, &wanted).await.unwrap_or_else(unknown)
        };
        judging.boxed()
    }
}

/// Takes the groups out of a resumed session that its client has lost the right to. Messages of its other subscriptions are
/// judged one by one, and streams by their feeds.
pub(super) async fn judge_resumed(
    services: &Services,
    mailbox: &Mailbox,
    stored: &mut Vec<StoredSubscription>,
) -> Result<(), LoginError> {
    let streams: Vec<_> =
        stored.extract_if(.., |one| services.names_stream(one.target.filter().as_str())).collect();
    let lost = refusals(&services.gate, mailbox, stored).await?;
    stored.extend(streams);
    let is_left_out = |one: &mut StoredSubscription| {
        matches!(one.target, SubscriptionTarget::Shared(_)) && lost.contains_key(&one.target)
    };
    mailbox.with_guard(|guard| guard.leave_out(stored.extract_if(.., is_left_out).collect()));
    Ok(())
}

/// Waits only if the service is asked.
async fn refusals(
    gate: &Gate,
    mailbox: &Mailbox,
    wanted: &[StoredSubscription],
) -> Result<Refusals, LoginError> {
    let mut refusals = Refusals::new();
    let Some(client) = mailbox.with_guard(|guard| guard.client().clone()) else { return Ok(refusals) };
    for subscription in wanted {
        let mut decision = mailbox.with_guard(|guard| guard.decide_subscription(subscription));
        if decision == Some(Decision::Ask) {
            let is_allowed = gate.ask(&client, Guard::subscribing(subscription)).await?;
            decision = mailbox.with_guard(|guard| guard.note_subscription(subscription, is_allowed));
        }
        if decision != Some(Decision::Allow) {
            refusals.insert(subscription.target.clone(), ReasonCode::NOT_AUTHORIZED);
        }
    }
    Ok(refusals)
}
