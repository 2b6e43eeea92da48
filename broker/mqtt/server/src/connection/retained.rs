//! Sends retained messages after a SUBACK. They enter the mailbox as it has room, so that a million of them need no
//! more memory than one.
//!
//! A persistent session continues with those that were not sent when its connection ended. For a subscription at QoS 1,
//! the owner is told once the client has acknowledged all of them: until then, what is due survives a crash of the
//! broker.

use super::Connection;
use crate::mailbox::WriteBatch;
use crate::router::{LiveSubscription, RetainedProgress, RetainedRequest};
use futures::FutureExt;
use futures::future::BoxFuture;
use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Context;
use tidemill_core::packet::{QoS, SubscriptionOptions};
use tidemill_core::session::in_flight::{RetainedDue, RetainedFrom};
use tidemill_core::topic::TopicFilter;

/// Subscriptions that are served in one poll of the task; then other connections get their turn.
const REQUESTS_PER_POLL: usize = 32;

/// At most one entry for each subscription of the session. Only a null pointer if there is none.
#[derive(Default)]
pub(super) struct RetainedFeed(Option<Box<Requests>>);

#[derive(Default)]
struct Requests {
    /// In the order of their subscriptions.
    queue: VecDeque<RetainedRequest>,
    /// Subscriptions at QoS 1 of a persistent session that were sent everything, but have not acknowledged all of it.
    sent: Vec<TopicFilter>,
    /// Nothing is sent before this completes.
    behind: Option<CatchingUp>,
}

/// Completes when this broker's copy of the retained messages is up to date.
pub(super) type CatchingUp = BoxFuture<'static, ()>;

impl Requests {
    fn is_empty(&self) -> bool {
        self.queue.is_empty() && self.sent.is_empty()
    }
}

impl RetainedFeed {
    /// Starts sending to a subscription. If it is replaced before it has received everything, sending starts again.
    pub(super) fn begin(&mut self, request: RetainedRequest) {
        self.forget(&request.filter);
        self.0.get_or_insert_default().queue.push_back(request);
    }

    /// Sends nothing before `behind` completes.
    pub(super) fn wait_for(&mut self, behind: CatchingUp) {
        self.0.get_or_insert_default().behind = Some(behind);
    }

    /// The subscription to `filter` has ended.
    pub(super) fn forget(&mut self, filter: &TopicFilter) {
        if let Some(requests) = &mut self.0 {
            requests.queue.retain(|request| request.filter != *filter);
            requests.sent.retain(|sent| sent != filter);
            if requests.is_empty() {
                self.0 = None;
            }
        }
    }

    /// At the end of the connection: what the session continues with.
    pub(super) fn take_due(&mut self) -> Vec<RetainedDue> {
        let Some(Requests { queue, sent, .. }) = self.0.take().map(|requests| *requests) else {
            return Vec::new();
        };
        let sent = sent.into_iter().map(|filter| RetainedDue { filter, from: RetainedFrom::Sent });
        let from = |request: RetainedRequest| RetainedDue {
            filter: request.filter,
            from: request.from.map_or(RetainedFrom::Start, RetainedFrom::Position),
        };
        sent.chain(queue.into_iter().map(from)).collect()
    }

    /// A subscription was replaced without sending the retained messages again: those not sent yet follow its new
    /// options.
    fn replace(&mut self, replacement: RetainedRequest) {
        let requests = self.0.get_or_insert_default();
        let under_way = requests.queue.iter_mut().find(|request| request.filter == replacement.filter);
        if let Some(request) = under_way {
            let from = request.from.take();
            *request = RetainedRequest { from, ..replacement };
        } else if replacement.qos == QoS::AtLeastOnce && !requests.sent.contains(&replacement.filter) {
            // The owner treats it as due if it was not at QoS 1 before.
            requests.sent.push(replacement.filter);
        }
    }
}

impl Connection {
    /// What a subscription gets of the retained messages after its SUBACK: everything, if it is new or asks for it with
    /// every SUBSCRIBE (MQTT-3.3.1-9 to -11).
    pub(super) fn plan_retained(&mut self, subscription: &LiveSubscription) -> Option<RetainedRequest> {
        let options = subscription.options;
        let request = self.retained_request(&subscription.filter, options, subscription.identifier);
        if !options.retain_handling.is_due(!subscription.replaces) {
            self.retained.replace(request);
            return None;
        }
        Some(request)
    }

    fn retained_request(
        &self,
        filter: &TopicFilter,
        options: SubscriptionOptions,
        identifier: Option<u32>,
    ) -> RetainedRequest {
        RetainedRequest {
            filter: filter.clone(),
            qos: options.qos,
            identifiers: identifier.map(|identifier| Arc::from([identifier])),
            no_local: options.no_local.then(|| self.registered.request.client_id.clone()),
            from: None,
        }
    }

    /// Whether what is sent for these filters depends on a copy that may be behind.
    pub(super) fn needs_copy<'a>(&self, mut filters: impl Iterator<Item = &'a TopicFilter>) -> bool {
        let needs_copy = self.services.router.has_retained_copy()
            && filters.any(|filter| !filter.as_str().starts_with("$SYS/"));
        if needs_copy && self.registered.is_persistent() {
            self.mailbox.watch_overtaking();
        }
        needs_copy
    }

    /// Continues what former connections of the session were sending.
    pub(super) fn restore_retained(&mut self, due: Vec<RetainedDue>) {
        if self.needs_copy(due.iter().map(|due| &due.filter)) {
            let router = Arc::clone(&self.services.router);
            // The catch-up must not start before the first poll, when the peers have the routes.
            self.retained.wait_for(async move { router.catch_up_retained().await }.boxed());
        }
        for RetainedDue { filter, from } in due {
            let Some(subscription) = self.registered.subscriptions().get(&filter) else { continue };
            let request = self.retained_request(&filter, subscription.options, subscription.identifier);
            let requests = self.retained.0.get_or_insert_default();
            match from {
                RetainedFrom::Sent => requests.sent.push(filter),
                RetainedFrom::Start => requests.queue.push_back(request),
                RetainedFrom::Position(position) => {
                    requests.queue.push_back(RetainedRequest { from: Some(position), ..request });
                }
            }
        }
    }

    /// Sends retained messages as far as there is room. The task is woken when there is more.
    pub(super) fn poll_retained(&mut self, context: &mut Context<'_>) {
        let Some(requests) = &mut self.retained.0 else { return };
        requests.behind.take_if(|behind| behind.as_mut().poll(context).is_ready());
        if requests.behind.is_some() {
            return;
        }
        let mut batch = WriteBatch::begin(&self.services.metrics);
        if self.send_retained(&mut batch) == RetainedProgress::More {
            context.waker().wake_by_ref();
        }
        batch.finish();
        self.report_retained();
    }

    fn send_retained(&mut self, batch: &mut WriteBatch) -> RetainedProgress {
        let Some(requests) = &mut self.retained.0 else { return RetainedProgress::Done };
        for _ in 0..REQUESTS_PER_POLL {
            let Some(request) = requests.queue.front_mut() else { return RetainedProgress::Done };
            match self.services.router.deliver_retained(request, &self.mailbox, batch) {
                RetainedProgress::Done => {
                    let sent = requests.queue.pop_front().filter(|request| request.qos == QoS::AtLeastOnce);
                    requests.sent.extend(sent.map(|request| request.filter));
                }
                progress @ (RetainedProgress::More | RetainedProgress::NoRoom) => return progress,
            }
        }
        RetainedProgress::More
    }

    /// Tells the owner which subscriptions have received everything, once nothing of it is in flight.
    fn report_retained(&mut self) {
        let Some(requests) = &mut self.retained.0 else { return };
        // A SUBSCRIBE under way may make them due again.
        let is_over = || !self.work.is_under_way() && !self.mailbox.has_live_in_flight();
        if !self.registered.is_persistent() {
            requests.sent.clear();
        } else if !requests.sent.is_empty() && is_over() {
            self.done.to_mut().retained.append(&mut requests.sent);
        }
        if requests.is_empty() {
            self.retained.0 = None;
            if !self.work.is_under_way() {
                self.mailbox.forget_overtaking();
            }
        }
        self.report_acked();
    }
}
