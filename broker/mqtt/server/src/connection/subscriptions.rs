//! Executes SUBSCRIBE and UNSUBSCRIBE: one after the other, in the background of the connection, so that deliveries and
//! acknowledgments continue until all brokers know the new routes.

mod live;
mod pipeline;
mod planned;
mod steps;

use super::Connection;
use super::authorization::Refusals;
use super::feeds::{Opening, Subscriber};
use super::retained::CatchingUp;
use crate::mailbox::{CloseReason, WriteBatch};
use crate::router::RetainedRequest;
use futures::FutureExt;
use futures::future::{BoxFuture, OptionFuture, join};
use pipeline::Pipeline;
use planned::Planned;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use steps::{Step, Subscribing};
use tidemill_cluster_api::OwnerSideExt;
use tidemill_core::attach::{
    OwnerError, StoredSubscription, SubscribeRequest, SubscriptionReasons, UnsubscribeRequest,
};
use tidemill_core::packet::{Answer, Packet, ReasonCode, SubAck, Subscribe, UnsubAck, Unsubscribe};
use tidemill_core::topic::SubscriptionTarget;
use tokio::time::timeout;

type OwnerCall = BoxFuture<'static, Result<SubscriptionReasons, OwnerError>>;

/// The packet in progress, and those that wait for it.
#[derive(Default)]
pub(super) struct SubscriptionWork(Option<Box<(Wait, Pipeline)>>);

/// What the packet in progress waits for.
enum Wait {
    Streams(Opening, Subscribing),
    /// The authorization, or the owners of shared subscriptions.
    Refusals(BoxFuture<'static, Refusals>, Subscribing),
    Stored(OwnerCall, Subscribing),
    Unsubscribed(OwnerCall, Planned<SubscriptionTarget>),
    /// Peers learn the live routes. Then the response is sent, and retained messages follow it.
    Routes(BoxFuture<'static, Option<CatchingUp>>, Packet, Vec<RetainedRequest>),
}

impl SubscriptionWork {
    pub(super) fn is_under_way(&self) -> bool {
        self.0.is_some()
    }

    pub(super) fn is_full(&self) -> bool {
        self.0.as_ref().is_some_and(|work| work.1.is_full())
    }
}

impl Connection {
    /// Restores the subscriptions of a resumed session: QoS 0 publishes are served from memory again. The future
    /// completes when the peers know.
    pub(super) fn restore(&mut self, stored: Vec<StoredSubscription>) -> BoxFuture<'static, ()> {
        let live = self.take_subscriptions(stored);
        self.services.router.subscribe_live(&self.mailbox, live)
    }

    pub(super) fn begin_work(&mut self, packet: Packet, batch: &mut WriteBatch) {
        if let Some(work) = &mut self.work.0 {
            return work.1.push(packet);
        }
        let pipeline = Pipeline::default();
        self.work.0 = self.begin_packet(packet, &pipeline, batch).map(|wait| Box::new((wait, pipeline)));
    }

    /// Continues with the packets under way, as far as possible without waiting.
    pub(super) fn poll_work(&mut self, context: &mut Context<'_>) {
        let Some(work) = self.work.0.take() else { return };
        let (mut batch, mut work) = (WriteBatch::begin(&self.services.metrics), Some(work));
        // Ends: each round completes a step or waits.
        while let Some(mut current) = work.take() {
            let Poll::Ready(refusals) = self.poll_wait(&mut current.0, context) else {
                self.work.0 = Some(current);
                break;
            };
            let (wait, mut pipeline) = *current;
            let mut next = self.end_wait(wait, refusals, &pipeline, &mut batch);
            while next.is_none()
                && let Some(packet) = pipeline.pop(self.registered.is_persistent())
            {
                next = self.begin_packet(packet, &pipeline, &mut batch);
            }
            work = next.map(|wait| Box::new((wait, pipeline)));
        }
        batch.finish();
    }

    /// Returns the entries that the step has refused. For an UNSUBSCRIBE, returns the owner's reason code of each entry.
    fn poll_wait(&mut self, wait: &mut Wait, context: &mut Context<'_>) -> Poll<Refusals> {
        Poll::Ready(match wait {
            Wait::Streams(opening, _) => {
                // A consumer that is being deleted may be the one to be made.
                ready!(self.feeds.poll_ended(context));
                self.feeds.handle_opened(ready!(opening.as_mut().poll(context)))
            }
            Wait::Refusals(refusals, _) => ready!(refusals.as_mut().poll(context)),
            Wait::Stored(owner, subscribing) => {
                let response = ready!(owner.as_mut().poll(context));
                let asked = subscribing.planned.newest();
                let reasons = self.owner_reasons(response, asked.len());
                asked
                    .into_iter()
                    .map(|entry| entry.target)
                    .zip(reasons)
                    .filter(|(_, reason)| reason.is_failure())
                    .collect()
            }
            Wait::Unsubscribed(owner, planned) => {
                let response = ready!(owner.as_mut().poll(context));
                let reasons = self.owner_reasons(response, planned.entries.len());
                planned.entries.iter().flatten().cloned().zip(reasons).collect()
            }
            Wait::Routes(gate, response, retained) => {
                if matches!(response, Packet::UnsubAck(_)) {
                    ready!(self.feeds.poll_ended(context));
                }
                let behind = ready!(gate.as_mut().poll(context));
                retained.drain(..).for_each(|request| self.retained.begin(request));
                if let Some(behind) = behind {
                    self.retained.wait_for(behind);
                }
                Refusals::new()
            }
        })
    }

    fn end_wait(
        &mut self,
        wait: Wait,
        refusals: Refusals,
        pipeline: &Pipeline,
        batch: &mut WriteBatch,
    ) -> Option<Wait> {
        match wait {
            Wait::Streams(_, subscribing) | Wait::Refusals(_, subscribing) | Wait::Stored(_, subscribing) => {
                self.continue_subscribe(subscribing, refusals, pipeline, batch)
            }
            Wait::Unsubscribed(..)
                if refusals.values().any(|reason| *reason == ReasonCode::UNSPECIFIED_ERROR) =>
            {
                // The UNSUBACK of MQTT 3.x cannot report a failure.
                self.close_as_unavailable();
                None
            }
            Wait::Unsubscribed(_, planned) => self.end_subscriptions(&planned, &refusals, batch),
            Wait::Routes(_, response, _) => {
                pipeline.respond(&response, |packet| self.mailbox.send(packet, batch));
                self.mailbox.update_paced_filters();
                self.feeds.start_opened();
                self.feeds.register(&self.registered);

                // Messages that waited for a member follow its SUBACK.
                self.drain_shared(batch);
                self.confirm_joins();
                None
            }
        }
    }

    fn begin_packet(&mut self, packet: Packet, pipeline: &Pipeline, batch: &mut WriteBatch) -> Option<Wait> {
        if let Packet::Unsubscribe(unsubscribe) = &packet {
            return self.begin_unsubscribe(unsubscribe, batch);
        }
        let Packet::Subscribe(subscribe) = &packet else { return None };
        self.begin_subscribe(subscribe, pipeline, batch)
    }

    fn begin_subscribe(
        &mut self,
        subscribe: &Subscribe,
        pipeline: &Pipeline,
        batch: &mut WriteBatch,
    ) -> Option<Wait> {
        let mut subscribing = Subscribing::new(self.plan(subscribe), self.registered.is_persistent());
        let subscriber = Subscriber::new(&self.services, &self.mailbox, &self.registered);
        match self.feeds.open(subscriber, subscribing.planned.entries.iter_mut().flatten(), subscribe) {
            Some(opening) => Some(Wait::Streams(opening, subscribing)),
            None => self.continue_subscribe(subscribing, Refusals::new(), pipeline, batch),
        }
    }

    /// Takes the result of a step, and executes the next steps until one has to wait.
    fn continue_subscribe(
        &mut self,
        mut subscribing: Subscribing,
        mut refusals: Refusals,
        pipeline: &Pipeline,
        batch: &mut WriteBatch,
    ) -> Option<Wait> {
        loop {
            subscribing.finish_step(&std::mem::take(&mut refusals));
            let planned = &subscribing.planned;
            match subscribing.step() {
                Step::Authorize if self.is_guarded => {
                    let mut authorizing = self.authorize_subscriptions(self.topics_of(planned));
                    let Some(denied) = (&mut authorizing).now_or_never() else {
                        return Some(Wait::Refusals(authorizing, subscribing));
                    };
                    refusals = denied;
                }
                Step::OpenStreams | Step::Authorize => {}
                Step::JoinGroups => {
                    if let Some(joining) = self.ask_groups(&self.topics_of(planned)) {
                        return Some(Wait::Refusals(joining, subscribing));
                    }
                }
                Step::Store => {
                    let (client_id, connection) =
                        (self.registered.request.client_id.clone(), self.registered.first);
                    let request = SubscribeRequest { client_id, connection, subscriptions: planned.newest() };
                    return Some(Wait::Stored(
                        self.services.owner.call(self.registered.group, request),
                        subscribing,
                    ));
                }
                Step::Grant => {
                    let response = self.build_suback(planned);
                    return Some(self.serve_live(planned.newest(), response));
                }
                Step::Reject => {
                    let response = Packet::SubAck(self.build_suback(planned));
                    pipeline.respond(&response, |packet| self.mailbox.send(packet, batch));
                    self.confirm_joins();
                    return None;
                }
                Step::Close => {
                    self.close_as_unavailable();
                    return None;
                }
            }
        }
    }

    /// The entries that continue, but for streams.
    fn topics_of(&self, planned: &Planned<StoredSubscription>) -> Vec<StoredSubscription> {
        planned.newest().into_iter().filter(|entry| !self.feeds.is_opened(&entry.target)).collect()
    }

    fn build_suback(&mut self, planned: &Planned<StoredSubscription>) -> SubAck {
        let reasons = planned.granted_reasons();
        let reason_string = self.feeds.take_reason_string();
        for (entry, code) in planned.requested.iter().zip(&reasons) {
            self.record_subscribe(entry, *code, reason_string.as_ref());
        }
        SubAck { packet_id: planned.packet_id, reasons, reason_string }
    }

    /// Adds live receivers. The SUBACK leaves when all peers know of them; at once if there are none.
    fn serve_live(&mut self, mut accepted: Vec<StoredSubscription>, answer: SubAck) -> Wait {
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
        Wait::Routes(gate.boxed(), Packet::SubAck(answer), retained)
    }

    fn begin_unsubscribe(&mut self, unsubscribe: &Unsubscribe, batch: &mut WriteBatch) -> Option<Wait> {
        let plan = |text| SubscriptionTarget::parse(text).map_err(|_| ReasonCode::TOPIC_FILTER_INVALID);
        let entries: Vec<_> = unsubscribe.filters.iter().map(plan).collect();
        let planned = Planned { packet_id: unsubscribe.packet_id, entries, requested: Arc::default() };
        if !self.registered.is_persistent() || planned.entries.iter().all(Result::is_err) {
            return self.end_subscriptions(&planned, &Refusals::new(), batch);
        }
        let (client_id, connection) = (self.registered.request.client_id.clone(), self.registered.first);
        let request = UnsubscribeRequest {
            client_id,
            connection,
            targets: planned.entries.iter().flatten().cloned().collect(),
        };
        Some(Wait::Unsubscribed(self.services.owner.call(self.registered.group, request), planned))
    }

    /// A subscription existed if the owner or the host had it. After a retry of the request, only the host has.
    fn end_subscriptions(
        &mut self,
        planned: &Planned<SubscriptionTarget>,
        of_owner: &Refusals,
        batch: &mut WriteBatch,
    ) -> Option<Wait> {
        let end = |target| match of_owner.get(target).copied() {
            Some(reason) if reason.is_failure() => reason,
            _ if self.unsubscribe(target) == ReasonCode::SUCCESS => ReasonCode::SUCCESS,
            reason => reason.unwrap_or(ReasonCode::NO_SUBSCRIPTION_EXISTED),
        };
        let reasons = planned.reasons(planned.entries.iter().flatten().map(end));
        let response = Packet::UnsubAck(UnsubAck { packet_id: planned.packet_id, reasons });
        if self.feeds.is_ending() {
            return Some(Wait::Routes(futures::future::ready(None).boxed(), response, Vec::new()));
        }
        self.mailbox.send(&response, batch);
        self.mailbox.update_paced_filters();
        None
    }

    fn owner_reasons(
        &self,
        response: Result<SubscriptionReasons, OwnerError>,
        count: usize,
    ) -> SubscriptionReasons {
        response.unwrap_or_else(|error| {
            if error == OwnerError::TakenOver {
                self.mailbox.close(CloseReason::Broker(error.reason(Answer::Disconnect)));
            }
            vec![error.reason(Answer::SubAck); count]
        })
    }

    fn close_as_unavailable(&self) {
        if let Some(left_out) = self.services.metrics.access().take_line("subscription") {
            let client_id = tidemill_metrics::shortened(&self.registered.request.client_id);
            tracing::info!(client_id, left_out, "cannot store a subscription change; closing connection");
        }
        self.mailbox.close(CloseReason::Broker(ReasonCode::UNSPECIFIED_ERROR));
    }
}
