//! Asks the client's guard about its publishes and subscriptions, and the service where the guard cannot tell.

use super::{Connection, Services};
use crate::mailbox::{CloseReason, Mailbox, WriteBatch};
use futures::FutureExt;
use futures::future::BoxFuture;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Poll};
use tidemill_access::policy::{Act, Request};
use tidemill_auth::access::{AccessControl, Decision, Guard, Inconclusive, LoginEnd, LoginError};
use tidemill_core::attach::StoredSubscription;
use tidemill_core::message::Message;
use tidemill_core::packet::{PublishPacket, QoS, ReasonCode};
use tidemill_core::topic::SubscriptionTarget;

/// The subscriptions that a client does not get, and why.
pub(super) type Refusals = BTreeMap<SubscriptionTarget, ReasonCode>;

pub(super) type OriginAnswer = BoxFuture<'static, Result<bool, LoginError>>;

impl Connection {
    /// Asks the service about the original topic of the first undecided dead letter. If the service is unavailable, the
    /// connection is closed, so that a persistent session keeps the message.
    pub(super) fn poll_origin(&mut self, context: &mut Context<'_>, has_undecided: bool) {
        if has_undecided && self.rare.origin_answer.is_none() {
            self.rare.to_mut().origin_answer = self.ask_about_origin();
        }
        let Some(rare) = self.rare.get_mut() else { return };
        let Some(Poll::Ready(answer)) = rare.origin_answer.as_mut().map(|answer| answer.poll_unpin(context))
        else {
            return;
        };
        rare.origin_answer = None;
        let Ok(is_allowed) = answer else {
            return self.mailbox.close(CloseReason::Broker(ReasonCode::SERVER_BUSY));
        };
        let mut batch = WriteBatch::begin(&self.services.metrics);
        self.mailbox.handle_origin_answer(is_allowed, &mut batch, self.done.to_mut());
        batch.finish();
        self.report_acked();
        // Another dead letter may be undecided.
        context.waker().wake_by_ref();
    }

    fn ask_about_origin(&self) -> Option<OriginAnswer> {
        let (message, qos) = self.mailbox.first_undecided()?;
        let client = self.mailbox.with_guard(|guard| guard.client().clone())?;
        let gate = Arc::clone(&self.services.gate);
        Some(Box::pin(async move {
            let question = Guard::origin_question(&message, qos).expect("only a dead letter needs an answer");
            gate.ask_with(&client, question, Inconclusive::Fails).await
        }))
    }

    pub(super) fn has_lost_will(&self) -> bool {
        let will = self.registered.request.will.as_deref();
        will.and_then(|will| self.mailbox.with_guard(|guard| guard.has_lost_will(will))) == Some(true)
    }

    pub(super) fn login_end(&self) -> Option<LoginEnd> {
        if self.registered.is_banned(self.services.gate.bans()) {
            return Some(LoginEnd::Banned);
        }
        self.mailbox.with_guard(|guard| guard.end())?
    }

    pub(super) fn may_publish(&self, message: &Message) -> bool {
        !self.is_guarded
            || self.mailbox.with_guard(|guard| guard.may_publish(publish_request(message))) == Some(true)
    }

    /// Whether [`Self::may_publish`] would allow `message` without a new decision.
    pub(super) fn is_publish_cached(&self, message: &Message) -> bool {
        !self.is_guarded
            || self.mailbox.with_guard(|guard| guard.is_known(publish_request(message))) == Some(true)
    }

    /// The answer of the service, if a PUBLISH has to wait for one. Without it the connection is closed: a denial would
    /// make the client drop its message.
    pub(super) fn rights_back_pressure(&mut self, publish: &PublishPacket) -> Option<BoxFuture<'static, ()>> {
        if !self.is_guarded || !self.services.gate.asks_rights() {
            return None;
        }
        let (topic, qos, retain) = (self.inbound.resolve_topic(publish).ok()?, publish.qos, publish.retain);
        let request = Request { act: Act::Publish, topic: topic.as_str(), qos, retain };
        let client =
            self.mailbox.with_guard(|guard| guard.must_ask(request).then(|| guard.client().clone()))??;
        // MQTT 3.x has no negative acknowledgment.
        let hides_denial = qos != QoS::AtMostOnce && !self.registered.request.version.is_v5();
        let inconclusive = if hides_denial { Inconclusive::Fails } else { Inconclusive::Denies };
        let (gate, mailbox) = (Arc::clone(&self.services.gate), Arc::clone(&self.mailbox));
        Some(Box::pin(async move {
            let request = Request { act: Act::Publish, topic: topic.as_str(), qos, retain };
            match gate.ask_with(&client, request, inconclusive).await {
                Ok(is_allowed) => {
                    mailbox.with_guard(|guard| guard.note_answer(request, is_allowed)).unwrap_or_default()
                }
                Err(_) => mailbox.close(CloseReason::Broker(ReasonCode::SERVER_BUSY)),
            }
        }))
    }

    /// Judges the entries of a SUBSCRIBE.
    pub(super) fn authorize_subscriptions(
        &self,
        wanted: Vec<StoredSubscription>,
    ) -> BoxFuture<'static, Refusals> {
        self.mailbox.with_guard(|guard| {
            guard.keep_subscriptions(|target| self.registered.subscriptions().contains(target))
        });
        let (gate, mailbox) = (Arc::clone(&self.services.gate), Arc::clone(&self.mailbox));
        let authorizing = async move {
            let unknown =
                |_| wanted.iter().map(|one| (one.target.clone(), ReasonCode::UNSPECIFIED_ERROR)).collect();
            refusals(&gate, &mailbox, &wanted, Inconclusive::Denies).await.unwrap_or_else(unknown)
        };
        authorizing.boxed()
    }
}

/// Takes the groups out of a resumed session that its client has lost the right to. Messages of its other subscriptions are
/// judged one by one, and streams by their feeds.
pub(super) async fn authorize_resumed(
    services: &Services,
    mailbox: &Mailbox,
    stored: &mut Vec<StoredSubscription>,
) -> Result<(), LoginError> {
    let streams: Vec<_> =
        stored.extract_if(.., |one| services.names_stream(one.target.filter().as_str())).collect();
    let lost = refusals(&services.gate, mailbox, stored, Inconclusive::Fails).await?;
    stored.extend(streams);
    let is_left_out = |one: &mut StoredSubscription| {
        matches!(one.target, SubscriptionTarget::Shared(_)) && lost.contains_key(&one.target)
    };
    mailbox.with_guard(|guard| guard.leave_out(stored.extract_if(.., is_left_out).collect()));
    Ok(())
}

/// Waits only if the service is asked.
async fn refusals(
    gate: &AccessControl,
    mailbox: &Mailbox,
    wanted: &[StoredSubscription],
    inconclusive: Inconclusive,
) -> Result<Refusals, LoginError> {
    let mut refusals = Refusals::new();
    let Some(client) = mailbox.with_guard(|guard| guard.client().clone()) else { return Ok(refusals) };
    for subscription in wanted {
        let mut decision = mailbox.with_guard(|guard| guard.decide_subscription(subscription));
        if decision == Some(Decision::Ask) {
            let is_allowed = gate.ask_with(&client, Guard::subscribing(subscription), inconclusive).await?;
            decision = mailbox.with_guard(|guard| guard.note_subscription(subscription, is_allowed));
        }
        if decision != Some(Decision::Allow) {
            refusals.insert(subscription.target.clone(), ReasonCode::NOT_AUTHORIZED);
        }
    }
    Ok(refusals)
}

fn publish_request(message: &Message) -> Request<'_> {
    Request { act: Act::Publish, topic: message.topic.as_str(), qos: message.qos, retain: message.retain }
}
