//! SUBSCRIBE and UNSUBSCRIBE: one after the other, in the background of the connection, so that deliveries and
//! acknowledgments continue until all brokers know the new routes.

mod live;
mod merge;
mod planned;
mod qos_0;

use super::Connection;
use super::authorization::Refusals;
use super::feeds::{Opening, Subscriber};
use super::retained::CatchingUp;
use super::shared::Joining;
use crate::mailbox::{CloseReason, WriteBatch};
use crate::router::RetainedRequest;
use futures::FutureExt;
use futures::future::{BoxFuture, OptionFuture, join};
use planned::Planned;
use qos_0::{Lowered, RemovedEarly};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tidemill_cluster_api::OwnerSideExt;
use tidemill_core::attach::{
    OwnerError, StoredSubscription, SubscribeRequest, SubscriptionReasons, UnsubscribeRequest,
};
use tidemill_core::packet::{Answer, Packet, ReasonCode, SubAck, Subscribe, UnsubAck, Unsubscribe};
use tidemill_core::topic::SubscriptionTarget;
use tokio::time::timeout;

/// SUBSCRIBE and UNSUBSCRIBE packets that wait for the one before them. At the limit, the connection is paused.
const WAITING_MAX: usize = 16;

/// What is under way, and what waits for it.
#[derive(Default)]
pub(super) struct SubscriptionWork(Option<Box<Work>>);

struct Work {
    stage: Stage,
    waiting: VecDeque<Packet>,
}

enum Stage {
    /// The owners of streams fix where their subscriptions begin.
    Opening(Opening, Planned<StoredSubscription>),
    /// The service for rights is asked.
    Judging(BoxFuture<'static, Refusals>, Planned<StoredSubscription>),
    /// The owners of shared subscriptions take the client in.
    Joining(Joining, Planned<StoredSubscription>),
    /// The owner of a persistent session stores subscriptions.
    Subscribing(
        BoxFuture<'static, Result<SubscriptionReasons, OwnerError>>,
        Planned<StoredSubscription>,
        Lowered,
    ),
    /// The owner of a persistent session ends subscriptions.
    Unsubscribing(
        BoxFuture<'static, Result<SubscriptionReasons, OwnerError>>,
        Planned<SubscriptionTarget>,
        RemovedEarly,
    ),
    /// Peers learn the live routes; then the answer leaves, and retained messages follow it.
    AccessControl(BoxFuture<'static, Option<CatchingUp>>, Packet, Vec<RetainedRequest>),
}

impl SubscriptionWork {
    pub(super) fn is_under_way(&self) -> bool {
        self.0.is_some()
    }

    pub(super) fn is_full(&self) -> bool {
        self.0.as_ref().is_some_and(|work| work.waiting.len() >= WAITING_MAX)
    }
}

impl Connection {
    /// Restores the subscriptions of a resumed session: what it gets at QoS 0 is served from memory again. The future
    /// completes when the peers know.
    pub(super) fn restore(&mut self, stored: Vec<StoredSubscription>) -> BoxFuture<'static, ()> {
        let live = self.take_subscriptions(stored);
        self.services.router.subscribe_live(&self.mailbox, live)
    }

    pub(super) fn begin_work(&mut self, packet: Packet, batch: &mut WriteBatch) {
        if let Some(work) = &mut self.work.0 {
            work.waiting.push_back(packet);
            return;
        }
        if let Some(stage) = self.stage_of(packet, batch) {
            self.work.0 = Some(Box::new(Work { stage, waiting: VecDeque::new() }));
        }
    }

    /// Continues with the packets under way, as far as possible without waiting.
    pub(super) fn poll_work(&mut self, context: &mut Context<'_>) {
        if self.work.0.is_none() {
            return;
        }
        let mut batch = WriteBatch::begin(&self.services.metrics);
        // Ends: each round takes a packet away or waits.
        while let Some(mut work) = self.work.0.take() {
            let Poll::Ready(next) = self.poll_stage(&mut work.stage, context, &mut batch) else {
                self.work.0 = Some(work);
                break;
            };
            self.advance(work, next, &mut batch);
        }
        batch.finish();
    }

    fn poll_stage(
        &mut self,
        stage: &mut Stage,
        context: &mut Context<'_>,
        batch: &mut WriteBatch,
    ) -> Poll<Option<Stage>> {
        Poll::Ready(match stage {
            Stage::Opening(opening, planned) => {
                // A consumer that is being deleted may be the one to be made.
                ready!(self.feeds.poll_ended(context));
                let refusals = self.feeds.handle_opened(ready!(opening.as_mut().poll(context)));
                self.check_rights(planned.without(&refusals), batch)
            }
            Stage::Judging(refusals, planned) => {
                self.join(planned.without(&ready!(refusals.as_mut().poll(context))), batch)
            }
            Stage::Joining(owners, planned) => {
                let failures = ready!(owners.as_mut().poll(context));
                self.close_if_unavailable(failures.values())
                    .and_then(|()| self.subscribe(planned.without(&failures), batch))
            }
            Stage::Subscribing(owner, planned, lowered) => {
                self.subscribed(ready!(owner.as_mut().poll(context)), planned, lowered)
            }
            Stage::Unsubscribing(owner, planned, removed) => {
                self.unsubscribed(ready!(owner.as_mut().poll(context)), planned, removed)
            }
            Stage::AccessControl(gate, answer, retained) => {
                if matches!(answer, Packet::UnsubAck(_)) {
                    ready!(self.feeds.poll_ended(context));
                }
                let behind = ready!(gate.as_mut().poll(context));
                self.send_answer(answer, batch);
                self.mailbox.update_paced_filters();
                self.feeds.start_opened();
                self.feeds.register(&self.registered);
                retained.drain(..).for_each(|request| self.retained.begin(request));
                if let Some(behind) = behind {
                    self.retained.wait_for(behind);
                }
                // Messages that waited for a member follow its SUBACK.
                self.drain_shared(batch);
                self.confirm_joins();
                None
            }
        })
    }

    /// The next stage of the packet under way, or else the first stage of the next packet that has one.
    fn advance(&mut self, mut work: Box<Work>, next: Option<Stage>, batch: &mut WriteBatch) {
        let mut next = next;
        while next.is_none() {
            // A packet that has failed gets no answer.
            if let Some(rare) = self.rare.get_mut() {
                rare.merged.clear();
            }
            let Some(mut packet) = work.waiting.pop_front() else { return };
            if let Packet::Subscribe(first) = &mut packet {
                self.merge_subscribes(first, &mut work.waiting);
            }
            next = self.stage_of(packet, batch);
        }
        if let Some(stage) = next {
            work.stage = stage;
            self.work.0 = Some(work);
        }
    }

    fn stage_of(&mut self, packet: Packet, batch: &mut WriteBatch) -> Option<Stage> {
        match packet {
            Packet::Subscribe(subscribe) => self.begin_subscribe(&subscribe, batch),
            Packet::Unsubscribe(unsubscribe) => self.begin_unsubscribe(&unsubscribe, batch),
            Packet::Connect(_)
            | Packet::ConnAck(_)
            | Packet::Publish(_)
            | Packet::Ack(_)
            | Packet::SubAck(_)
            | Packet::UnsubAck(_)
            | Packet::PingReq
            | Packet::PingResp
            | Packet::Disconnect(_)
            | Packet::Auth(_) => None,
        }
    }

    fn begin_subscribe(&mut self, subscribe: &Subscribe, batch: &mut WriteBatch) -> Option<Stage> {
        let mut planned = self.plan(subscribe);
        let subscriber = Subscriber::new(&self.services, &self.mailbox, &self.registered);
        match self.feeds.open(subscriber, planned.entries.iter_mut().flatten(), subscribe) {
            Some(opening) => Some(Stage::Opening(opening, planned)),
            None => self.check_rights(planned, batch),
        }
    }

    /// The entries that continue, but for streams.
    fn topics_of(&self, planned: &Planned<StoredSubscription>) -> Vec<StoredSubscription> {
        planned.newest().into_iter().filter(|entry| !self.feeds.is_opened(&entry.target)).collect()
    }

    fn build_suback(&mut self, planned: &Planned<StoredSubscription>, reasons: Vec<ReasonCode>) -> SubAck {
        let reason_string = self.feeds.take_words();
        for (entry, code) in planned.requested.iter().zip(&reasons) {
            self.record_subscribe(entry, *code, reason_string.as_ref());
        }
        SubAck { packet_id: planned.packet_id, reasons, reason_string }
    }

    fn check_rights(
        &mut self,
        planned: Planned<StoredSubscription>,
        batch: &mut WriteBatch,
    ) -> Option<Stage> {
        if !self.is_guarded {
            return self.join(planned, batch);
        }
        let mut judging = self.judge(self.topics_of(&planned));
        match (&mut judging).now_or_never() {
            Some(refusals) => self.join(planned.without(&refusals), batch),
            None => Some(Stage::Judging(judging, planned)),
        }
    }

    fn join(&mut self, planned: Planned<StoredSubscription>, batch: &mut WriteBatch) -> Option<Stage> {
        match self.ask_groups(&self.topics_of(&planned)) {
            Some(joining) => Some(Stage::Joining(joining, planned)),
            None => self.subscribe(planned, batch),
        }
    }

    fn subscribe(&mut self, planned: Planned<StoredSubscription>, batch: &mut WriteBatch) -> Option<Stage> {
        let accepted = planned.newest();
        if accepted.is_empty() {
            let answer = self.build_suback(&planned, planned.reasons([]));
            self.send_answer(&Packet::SubAck(answer), batch);
            self.confirm_joins();
            return None;
        }
        if self.registered.is_persistent() {
            let request = SubscribeRequest {
                client_id: self.registered.request.client_id.clone(),
                connection: self.registered.first,
                subscriptions: accepted,
            };
            let (gate, lowered) = self.lower(&request.subscriptions);
            let (owner, group) = (self.services.owner.clone(), self.registered.group);
            let appends = Arc::clone(self.services.router.appends());
            let (lowers, raises) = (!lowered.is_empty(), self.raises_in_cluster(&request.subscriptions));
            let asked = async move {
                gate.await;
                // The queue ends at the end of the log, which must include the messages that were routed only to it.
                if lowers && !Box::pin(appends.flush()).await {
                    return Err(OwnerError::Unavailable);
                }
                let answer = owner.call(group, request).await;
                if raises && answer.is_ok() {
                    // Messages from before the start of the queue are delivered from memory, so they must arrive first.
                    // The owner has stored the change, so a failure cannot reject it.
                    Box::pin(appends.flush()).await;
                }
                answer
            };
            return Some(Stage::Subscribing(asked.boxed(), planned, lowered));
        }
        let reasons = planned.granted_reasons(|_| None);
        let answer = self.build_suback(&planned, reasons);
        Some(self.serve_live(accepted, answer))
    }

    /// Adds live receivers. The SUBACK leaves when all peers know of them; at once if there are none.
    fn serve_live(&mut self, mut accepted: Vec<StoredSubscription>, answer: SubAck) -> Stage {
        for stream in self.feeds.take_accepted(&mut accepted) {
            // It was an ordinary subscription while there was no such stream.
            if self.registered.subscriptions().contains(&stream.target) {
                self.drop_subscription(&stream.target);
            }
        }
        let live = self.take_subscriptions(accepted);
        let retained: Vec<_> =
            live.iter().filter_map(|subscription| self.plan_retained(subscription)).collect();
        let gate = self.services.router.subscribe_live(&self.mailbox, live);
        let groups = self.announce_groups();
        let router = self
            .needs_copy(retained.iter().map(|request| &request.filter))
            .then(|| Arc::clone(&self.services.router));
        let gate = async move {
            join(gate, OptionFuture::from(groups)).await;
            // What is retained from now on finds the routes.
            let router = router?;
            let mut behind = router.catch_up_retained();
            timeout(router.retained_patience(), &mut behind).await.is_err().then_some(behind)
        };
        Stage::AccessControl(gate.boxed(), Packet::SubAck(answer), retained)
    }

    fn subscribed(
        &mut self,
        answer: Result<SubscriptionReasons, OwnerError>,
        planned: &Planned<StoredSubscription>,
        lowered: &Lowered,
    ) -> Option<Stage> {
        let asked = planned.newest();
        let mut answers = self.answers(answer, asked.len())?.into_iter();
        let failures: BTreeMap<SubscriptionTarget, Option<ReasonCode>> = asked
            .iter()
            .map(|entry| {
                let reason = answers.next().unwrap_or(ReasonCode::UNSPECIFIED_ERROR);
                (entry.target.clone(), reason.is_failure().then_some(reason))
            })
            .collect();
        let failure = |target: &SubscriptionTarget| failures.get(target).copied().flatten();
        let reasons = planned.granted_reasons(failure);
        let accepted: Vec<_> = asked.into_iter().filter(|entry| failure(&entry.target).is_none()).collect();
        self.raise_again(lowered, &accepted);
        let answer = self.build_suback(planned, reasons);
        Some(self.serve_live(accepted, answer))
    }

    fn begin_unsubscribe(&mut self, unsubscribe: &Unsubscribe, batch: &mut WriteBatch) -> Option<Stage> {
        let plan = |text| SubscriptionTarget::parse(text).map_err(|_| ReasonCode::TOPIC_FILTER_INVALID);
        let entries: Vec<_> = unsubscribe.filters.iter().map(plan).collect();
        let planned = Planned { packet_id: unsubscribe.packet_id, entries, requested: Arc::default() };
        let targets: Vec<_> =
            planned.entries.iter().filter_map(|entry| entry.as_ref().ok().cloned()).collect();
        if self.registered.is_persistent() && !targets.is_empty() {
            let request = UnsubscribeRequest {
                client_id: self.registered.request.client_id.clone(),
                connection: self.registered.first,
                targets,
            };
            let removed = self.remove_early(&request.targets);
            let (owner, group) = (self.services.owner.clone(), self.registered.group);
            let asked = if removed.is_empty() {
                owner.call(group, request)
            } else {
                let appends = Arc::clone(self.services.router.appends());
                Box::pin(async move {
                    if !appends.flush().await {
                        return Err(OwnerError::Unavailable);
                    }
                    owner.call(group, request).await
                })
            };
            return Some(Stage::Unsubscribing(asked, planned, removed));
        }
        let reasons = targets.iter().map(|target| self.unsubscribe(target)).collect::<Vec<_>>();
        let reasons = planned.reasons(reasons);
        let answer = Packet::UnsubAck(UnsubAck { packet_id: planned.packet_id, reasons });
        if self.feeds.is_ending() {
            return Some(Stage::AccessControl(futures::future::ready(None).boxed(), answer, Vec::new()));
        }
        self.mailbox.send(&answer, batch);
        self.mailbox.update_paced_filters();
        None
    }

    fn unsubscribed(
        &mut self,
        answer: Result<SubscriptionReasons, OwnerError>,
        planned: &Planned<SubscriptionTarget>,
        removed: &mut RemovedEarly,
    ) -> Option<Stage> {
        let reasons = planned.reasons(self.answers(answer, planned.entries.len())?);
        for (entry, reason) in planned.entries.iter().zip(&reasons) {
            let Ok(target) = entry else { continue };
            match (removed.remove(target), reason.is_failure()) {
                (None, false) => _ = self.unsubscribe(target),
                (Some(_), false) => self.record_unsubscribe(target),
                (Some(former), true) => drop(self.restore(vec![former])),
                (None, true) => {}
            }
        }
        let answer = Packet::UnsubAck(UnsubAck { packet_id: planned.packet_id, reasons });
        Some(Stage::AccessControl(futures::future::ready(None).boxed(), answer, Vec::new()))
    }

    fn answers(
        &self,
        answer: Result<SubscriptionReasons, OwnerError>,
        count: usize,
    ) -> Option<SubscriptionReasons> {
        let reasons = answer.unwrap_or_else(|error| {
            if error == OwnerError::TakenOver {
                self.mailbox.close(CloseReason::Broker(error.reason(Answer::Disconnect)));
            }
            vec![error.reason(Answer::SubAck); count]
        });
        self.close_if_unavailable(reasons.iter())?;
        Some(reasons)
    }

    /// Closes the connection and returns `None` after a temporary failure at an owner. Clients rarely retry after a
    /// failure in SUBACK, and the UNSUBACK of MQTT 3.x cannot report one.
    fn close_if_unavailable<'a>(&self, mut reasons: impl Iterator<Item = &'a ReasonCode>) -> Option<()> {
        if reasons.all(|reason| *reason != ReasonCode::UNSPECIFIED_ERROR) {
            return Some(());
        }
        if let Some(left_out) = self.services.metrics.access().take_line("subscription") {
            let client_id = tidemill_metrics::shortened(&self.registered.request.client_id);
            tracing::info!(client_id, left_out, "cannot store a subscription change; closing connection");
        }
        self.mailbox.close(CloseReason::Broker(ReasonCode::UNSPECIFIED_ERROR));
        None
    }
}
