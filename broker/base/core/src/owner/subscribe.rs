//! Executes a SUBSCRIBE or UNSUBSCRIBE. A change takes effect at one offset of the log, and is never undone.
//!
//! 1. The owner announces the routes, and asks for the end of the log. If either fails, nothing has changed.
//! 2. It applies the change at that offset, if the connection still has the session.
//! 3. It responds when the change is committed, and withdraws the routes that nothing needs.

use super::Owner;
use super::effect::{AfterCommit, Effect, Ticket};
use super::subscriptions::{Change, ChangeRequest, Queued, WaitingChange};
use crate::attach::{OwnerError, OwnerReply, StoredSubscription};
use crate::packet::QoS;
use crate::partition::{Offset, Partition};
use crate::routes::AwaitedBrokers;
use crate::topic::{SubscriptionTarget, TopicFilter};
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
        let (added, removed) = request.entries();
        let is_exact = added.iter().any(|one| queues.ends_durable(&queue, &one.target, Some(one.options)))
            || removed.iter().any(|target| queues.ends_durable(&queue, target, None));
        self.outbox.push(Effect::FindLogEnd { ticket, partition, is_exact });
        let plain = || added.iter().filter(|one| matches!(one.target, SubscriptionTarget::Filter(_)));
        let routes: Vec<_> = plain().map(|one| one.target.filter().clone()).collect();
        let is_routed = routes.is_empty();
        if !is_routed {
            let is_durable = plain().any(|one| one.options.qos > QoS::AtMostOnce);
            let awaited = if is_durable { AwaitedBrokers::All } else { AwaitedBrokers::Linked };
            self.outbox.hold_routes(partition, &routes);
            self.outbox.push(Effect::Announce { ticket, partition, filters: routes.clone(), awaited });
        }
        self.changes.begin(
            ticket,
            Change { queue, partition, request, routes, is_routed, log_end: None, reasons: Vec::new() },
        );
        Ok(())
    }

    /// The log ended at `end` after the request had arrived; `None` if that cannot be found out.
    pub fn handle_log_end(&mut self, ticket: Ticket, end: Option<Offset>) {
        if self.groups.joins.contains_key(&ticket) {
            return self.continue_join(ticket, end);
        }
        self.advance_change(ticket, end.is_some(), |change| change.log_end = end);
    }

    /// The brokers have the routes of an [`Effect::Announce`], or some have not confirmed them in time.
    pub fn handle_routed(&mut self, ticket: Ticket, is_routed: bool) {
        self.handle_join_routed(ticket, is_routed);
        self.handle_attach_routed(ticket, is_routed);
        self.advance_change(ticket, is_routed, |change| change.is_routed = true);
    }

    fn advance_change(&mut self, ticket: Ticket, has_succeeded: bool, step: impl FnOnce(&mut Change)) {
        let Some(change) = self.changes.get(ticket) else { return };
        step(change);
        let outcome = match change.log_end.filter(|_| change.is_routed) {
            _ if !has_succeeded => Err(OwnerError::Unavailable),
            Some(end) => self.apply_change(ticket, end),
            None => Ok(()),
        };
        if let Err(error) = outcome {
            self.outbox.answer(ticket, Err(error));
            self.end_change(ticket);
        }
    }

    fn apply_change(&mut self, ticket: Ticket, end: Offset) -> Result<(), OwnerError> {
        let Some(Change { queue, partition, request, reasons, .. }) = self.changes.get(ticket) else {
            return Ok(());
        };
        // A newer connection has received the subscriptions with its grant, and would not learn of this change.
        self.clients
            .attached(&queue.name)
            .filter(|one| one.is(request.connection()))
            .ok_or(OwnerError::TakenOver)?;
        let queues = self.queues.served(*partition).ok_or(OwnerError::Unavailable)?;
        let (offset, (added, removed)) = (end.max(queues.queues.head()), request.entries());
        let mut retained: Vec<TopicFilter> = Vec::new();
        for entry @ StoredSubscription { target, options, .. } in added {
            let applied = queues.subscribe(queue, entry, offset, self.limits, &mut self.outbox);
            retained.extend((applied == Ok(true)).then(|| target.filter().clone()));
            reasons.push(applied.err().unwrap_or(options.qos.granted()));
        }
        reasons.extend(
            removed.iter().map(|target| queues.unsubscribe(queue, target.clone(), offset, &mut self.outbox)),
        );
        if !retained.is_empty() {
            self.outbox.push(Effect::FindRetained { ticket, filters: retained });
        }
        self.outbox.push(Effect::AwaitCommit(AfterCommit::Change(ticket)));
        Ok(())
    }

    /// There may be retained messages for `filters`.
    pub fn handle_retained(&mut self, ticket: Ticket, filters: &[TopicFilter]) {
        let Some(change) = self.changes.get(ticket) else { return };
        let Some(queues) = self.queues.served(change.partition) else { return };
        for filter in filters {
            queues.set_retained_due(&change.queue, filter, &mut self.outbox);
        }
    }

    /// The state of a change is stored.
    pub(super) fn handle_change_committed(&mut self, ticket: Ticket) {
        let Some(change) = self.changes.get(ticket) else { return };
        if self
            .queues
            .served(change.partition)
            .is_some_and(|owned| owned.queues.slot(&change.queue).is_some())
        {
            let (client_id, reasons) = (change.queue.name.clone(), std::mem::take(&mut change.reasons));
            self.outbox.push(Effect::Confirm {
                ticket,
                client_id,
                reply: OwnerReply::Subscriptions(reasons),
            });
        } else {
            self.outbox.answer(ticket, Err(OwnerError::TakenOver));
        }
        self.end_change(ticket);
    }

    /// Ends one hold on each of `filters`, and withdraws the routes that nothing needs any more.
    pub(super) fn release_routes(&mut self, partition: Partition, mut filters: Vec<TopicFilter>) {
        let owned = self.queues.served(partition);
        filters.retain(|filter| {
            self.outbox.release_route(partition, filter)
                && owned.as_ref().is_some_and(|owned| !owned.queues.has_route(filter))
        });
        if !filters.is_empty() {
            self.outbox.push(Effect::Withdraw { partition, filters });
        }
    }

    /// Ends a change that has its response, and begins the client's next one.
    fn end_change(&mut self, ticket: Ticket) {
        let Some(change) = self.changes.end(ticket) else { return };
        self.release_routes(change.partition, change.routes);
        if let Some(next) = self.changes.next(&change.queue.name) {
            self.begin_changes(next);
        }
    }
}
