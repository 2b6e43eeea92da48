//! Executes a SUBSCRIBE or UNSUBSCRIBE.
//!
//! The owner reads the end offset of the log after the request arrives. The subscriptions receive the records from that
//! offset onward. Routes and state are then written in parallel. The reply is sent when every broker has the routes and
//! the state is committed. An UNSUBSCRIBE applies when the owner has read the log up to that offset.

use super::Owner;
use super::effect::{AfterCommit, Effect, Ticket};
use super::partition::{Applied, SubscriptionLimits};
use super::subscriptions::{Change, ChangeRequest, Queued, WaitingChange};
use crate::attach::{OwnerError, OwnerReply, SubscribeRequest, UnsubscribeRequest};
use crate::packet::{QoS, ReasonCode};
use crate::partition::{Offset, Partition};
use crate::topic::{SubscriptionTarget, TopicFilter};
use bytestring::ByteString;
use std::hash::BuildHasher;

impl<S: BuildHasher + Clone> Owner<S> {
    /// Begins a change, or lets it wait for the one before it of the same client.
    pub(super) fn handle_change(&mut self, ticket: Ticket, request: ChangeRequest) {
        match self.changes.queue(WaitingChange { ticket, request }) {
            Queued::First(change) => self.begin_changes(change),
            Queued::Waiting => {}
            Queued::Full(ticket) => self.outbox.answer(ticket, Err(OwnerError::QuotaExceeded)),
        }
    }

    /// Begins a change, or the first one after it that is possible.
    fn begin_changes(&mut self, first: WaitingChange) {
        let mut next = Some(first);
        while let Some(WaitingChange { ticket, request }) = next {
            let client_id = request.client_id().clone();
            let Err(error) = self.begin_change(ticket, request) else { return };
            self.outbox.answer(ticket, Err(error));
            next = self.changes.next(&client_id);
        }
    }

    fn begin_change(&mut self, ticket: Ticket, request: ChangeRequest) -> Result<(), OwnerError> {
        let client_id = request.client_id();
        let partition = self.partition_of(client_id);
        let session = self.session_of(client_id, request.connection());
        let queues = self.queues.served(partition).ok_or(OwnerError::Unavailable)?;
        let session = session?;
        let found = queues.sessions.get(client_id).filter(|found| found.id.number == session);
        let queue = found.ok_or(OwnerError::TakenOver)?.id.clone();
        let change = Change {
            queue,
            partition,
            request: Some(request),
            reasons: Vec::new(),
            applied: Vec::new(),
            is_committed: false,
            is_routed: None,
        };
        self.outbox.push(Effect::FindLogEnd { ticket, partition });
        self.changes.begin(ticket, change);
        Ok(())
    }

    /// Whether `ticket` is an UNSUBSCRIBE that would skip unread records below `end`.
    pub fn must_read_before(&mut self, ticket: Ticket, end: Offset) -> bool {
        self.changes.get(ticket).is_some_and(|change| {
            matches!(change.request, Some(ChangeRequest::Unsubscribe(_)))
                && self.queues.served(change.partition).is_some_and(|owned| owned.queues.head() < end)
        })
    }

    /// The log ended at `end` after the SUBSCRIBE had arrived; `None` if that cannot be found out. The subscriptions
    /// receive records from there on.
    pub fn handle_log_end(&mut self, ticket: Ticket, end: Option<Offset>) {
        if self.groups.joins.contains_key(&ticket) {
            return self.continue_join(ticket, end);
        }
        let Some(end) = end else { return self.end_change(ticket, Some(OwnerError::Unavailable)) };
        if self.changes.is_superseded(ticket) {
            return self.end_change(ticket, Some(OwnerError::TakenOver));
        }
        let Some(change) = self.changes.get(ticket) else { return };
        let subscriptions = match change.request.take() {
            None => return,
            Some(ChangeRequest::Subscribe(SubscribeRequest { subscriptions, .. })) => subscriptions,
            Some(ChangeRequest::Unsubscribe(UnsubscribeRequest { targets, .. })) => {
                let Some(queues) = self.queues.served(change.partition) else {
                    return self.end_change(ticket, Some(OwnerError::Unavailable));
                };
                let end = |target| queues.unsubscribe(&change.queue, target, &mut self.outbox);
                change.reasons = targets.into_iter().map(end).collect();
                change.is_routed = Some(true);
                return self.outbox.push(Effect::AwaitCommit(AfterCommit::Change(ticket)));
            }
        };
        let limits =
            SubscriptionLimits { subscriptions: self.limits.subscriptions, key_bytes: self.limits.key_bytes };
        let mut queues = self.queues.served(change.partition);
        for (entry, requested) in subscriptions.into_iter().enumerate() {
            let applied = match &mut queues {
                Some(queues) => {
                    queues.subscribe(&change.queue, entry, requested, end, limits, &mut self.outbox)
                }
                None => Err(ReasonCode::UNSPECIFIED_ERROR),
            };
            change.reasons.push(match &applied {
                Ok(applied) => applied.options.qos.granted(),
                Err(reason) => *reason,
            });
            change.applied.extend(applied);
        }
        self.outbox.push(Effect::AwaitCommit(AfterCommit::Change(ticket)));
        let filters: Vec<TopicFilter> = change.applied.iter().filter_map(Applied::route).cloned().collect();
        if filters.is_empty() {
            change.is_routed = Some(true);
        } else {
            self.outbox.push(Effect::Announce { ticket, partition: change.partition, filters });
        }
        // Done when the routes are announced: what is published from then on is in the log.
        self.find_retained(ticket);
    }

    /// Notes which of the new subscriptions must receive retained messages that outlive this broker.
    fn find_retained(&mut self, ticket: Ticket) {
        let Some(change) = self.changes.get(ticket) else { return };
        let Some(queues) = self.queues.served(change.partition) else { return };
        let mut asked: Vec<TopicFilter> = Vec::new();
        for applied in &change.applied {
            let SubscriptionTarget::Filter(filter) = &applied.target else { continue };
            if applied.options.qos != QoS::AtLeastOnce {
                // The host knows what an earlier subscription still has to receive, for as long as that host lives.
                asked.retain(|other| other != filter);
                queues.forget_retained_due(&change.queue, filter, &mut self.outbox);
                continue;
            }
            let before = applied.before.and_then(|before| before.in_force()).map(|(options, _)| options);
            // An earlier subscription at another QoS may not have received everything; the rest continues at this QoS.
            let goes_on = before.is_some_and(|before| before.qos != QoS::AtLeastOnce);
            if goes_on || applied.options.retain_handling.is_due(before.is_none()) {
                asked.push(filter.clone());
            }
        }
        if !asked.is_empty() {
            self.outbox.push(Effect::FindRetained { ticket, filters: asked });
        }
    }

    /// There may be retained messages for `filters`.
    pub fn handle_retained(&mut self, ticket: Ticket, filters: &[TopicFilter]) {
        let Some(change) = self.changes.get(ticket) else { return };
        let Some(queues) = self.queues.served(change.partition) else { return };
        for filter in filters {
            queues.set_retained_due(&change.queue, filter, &mut self.outbox);
        }
    }

    /// Every member has the routes of a SUBSCRIBE, or some have not confirmed them in time.
    pub fn handle_routed(&mut self, ticket: Ticket, is_routed: bool) {
        self.handle_join_routed(ticket, is_routed);
        if let Some(change) = self.changes.get(ticket) {
            change.is_routed = Some(is_routed);
            self.confirm_if_done(ticket);
        }
    }

    /// The state of a change is stored.
    pub(super) fn handle_change_committed(&mut self, ticket: Ticket) {
        if let Some(change) = self.changes.get(ticket) {
            change.is_committed = true;
            self.confirm_if_done(ticket);
        }
    }

    /// Withdraws those of `filters` that no session has subscribed to again.
    pub(super) fn withdraw_unused(&mut self, partition: Partition, mut filters: Vec<TopicFilter>) {
        let Some(owned) = self.queues.served(partition) else { return };
        filters.retain(|filter| !owned.queues.has_route(filter));
        if !filters.is_empty() {
            self.outbox.push(Effect::Withdraw { partition, filters });
        }
    }

    /// Answers when state and routes are there; takes back what was not routed.
    fn confirm_if_done(&mut self, ticket: Ticket) {
        let is_superseded = self.changes.is_superseded(ticket);
        let Some(change) = self.changes.get(ticket) else { return };
        let Some(is_routed) = change.is_routed.filter(|_| change.is_committed) else { return };
        let Some(queues) = self.queues.served(change.partition) else {
            return self.end_change(ticket, Some(OwnerError::TakenOver));
        };
        if !is_routed {
            let failed = change.fail(|applied| applied.route().is_some());
            if !is_superseded {
                queues.take_back(&change.queue, failed, &mut self.outbox);
            }
        }
        if queues.queues.slot(&change.queue).is_none() {
            return self.end_change(ticket, Some(OwnerError::TakenOver));
        }
        let client_id = change.queue.name.clone();
        let reply = OwnerReply::Subscriptions(change.reasons.clone());
        self.outbox.push(Effect::Confirm { ticket, client_id, reply });
    }

    /// The answer was sent, or nobody waited for it any more. In that case the client was told that the change failed,
    /// or is gone, and must not get messages for subscriptions that it does not know of.
    pub(super) fn end_confirmed(&mut self, ticket: Ticket, is_heard: bool) {
        if !is_heard
            && !self.changes.is_superseded(ticket)
            && let Some(change) = self.changes.get(ticket)
            && let Some(queues) = self.queues.served(change.partition)
        {
            let failed = change.fail(|_| true);
            queues.take_back(&change.queue, failed, &mut self.outbox);
        }
        self.end_change(ticket, None);
    }

    /// Ends a change, refused or confirmed, and begins the client's next one.
    fn end_change(&mut self, ticket: Ticket, refused: Option<OwnerError>) {
        let Some(change) = self.changes.end(ticket) else { return };
        if let Some(error) = refused {
            self.outbox.answer(ticket, Err(error));
        }
        let client_id: ByteString = change.queue.name;
        if let Some(next) = self.changes.next(&client_id) {
            self.begin_changes(next);
        }
    }
}
