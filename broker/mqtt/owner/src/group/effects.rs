//! Executes the owner's effects: replies, calls to hosts and routers, and writes for the next commit.

use super::commit::CommitWaiter;
use super::job::Job;
use super::routes::RouteChange;
use super::truncation::find_end;
use super::{End, Group};
use bytestring::ByteString;
use futures::future::OptionFuture;
use std::sync::Arc;
use std::time::Duration;
use tidemill_core::attach::{ConnectionEpoch, Deliver, LinkNumber, OwnerReply};
use tidemill_core::member::Member;
use tidemill_core::message::Message;
use tidemill_core::owner::attach::WaitingAttach;
use tidemill_core::owner::effect::{Effect, Ticket};
use tidemill_core::owner::wills::{DueWill, WillPublished};
use tidemill_core::partition::Partition;
use tidemill_core::routes::AwaitedBrokers;
use tidemill_core::timeouts::OWNER_TAKEOVER;
use tidemill_core::topic::TopicFilter;
use tidemill_runtime::timeout::within_running_time;
use tokio::time::timeout;
use tracing::{debug, info, warn};

/// Bound on asking the log for its end.
const LOG_END_WAIT: Duration = Duration::from_secs(5);

impl Group {
    /// Carries out everything that the owner wants after an input.
    pub(super) fn carry_out(&mut self) {
        while self.end.is_none()
            && let Some(effect) = self.owner.poll_effect()
        {
            if matches!(effect, Effect::Answer { .. } | Effect::Confirm { .. }) {
                // The metrics have it before somebody can ask for them.
                self.count_clients();
            }
            self.carry_out_one(effect);
        }
        self.count_clients();
    }

    fn carry_out_one(&mut self, effect: Effect) {
        match effect {
            Effect::Answer { ticket, answer } => {
                if let Some(to) = self.answers.remove(&ticket) {
                    // The receiver may have given up.
                    drop(to.send(answer));
                }
            }
            Effect::Confirm { ticket, client_id, reply } => self.confirm(&client_id, ticket, reply),
            Effect::Retry(attach) => self.retry(*attach),
            Effect::Conflict(conflict) => {
                let (may_replace, now) = (self.parts.context.may_replace_session(&conflict), self.now());
                self.owner.handle_conflict(*conflict, may_replace, now);
            }
            Effect::TakeOver { host, client_id, connection, attach } => {
                self.take_over(host, client_id, connection, attach);
            }
            Effect::Deliver { host, deliver } => self.deliver(&host, deliver),
            Effect::Release { host, release } => {
                if let Some(link) = self.usable_link(&host) {
                    self.parts.hosts.release(&host, link, release);
                }
            }
            Effect::Write { partition, key, value } => self.commits.write(partition, &key, value),
            Effect::AwaitCommit(after) => self.commits.wait(CommitWaiter::Owner(after)),
            Effect::StoreSoon => self.commits.store_soon(),
            Effect::FindLogEnd { ticket, partition, is_exact } => {
                self.find_log_end(ticket, partition, is_exact)
            }
            Effect::Announce { ticket, partition, filters, awaited } => {
                self.change_routes(RouteChange::Announce { ticket, partition, filters, awaited });
            }
            Effect::Withdraw { partition, filters } => {
                self.change_routes(RouteChange::Withdraw { partition, filters });
            }
            Effect::SetRoutes { partition, epoch, filters } => {
                self.change_routes(RouteChange::Set { partition, epoch, filters });
            }
            Effect::FindRetained { ticket, mut filters } => {
                filters.retain(|filter| self.parts.context.may_get_retained(filter));
                self.owner.handle_retained(ticket, &filters);
            }
            Effect::SetGroupPath(target, path) => self.parts.context.set_group_path(target, path),
            Effect::PublishWill(will) => self.publish_will(*will),
            Effect::WillDropped(client_id) => {
                warn!(%client_id, "will message dropped: too many will messages are waiting to be stored")
            }
            Effect::EventsDropped(events) => self.parts.context.events_dropped(events),
            Effect::Search { client_id, attempts } => {
                let found = self.fence_search.ask(attempts);
                self.jobs.push(async {
                    found.await.map_or(Job::Nothing, |found| Job::Searched { client_id, found })
                });
            }
            Effect::ResetReader { partition, slot } => {
                if let Some(run) = self.runs.get_mut(&partition) {
                    run.catch_ups.forget_queue(slot);
                }
            }
            Effect::RaiseEpoch(epoch) => self.parts.context.raise_epoch(self.group, epoch),
            Effect::QueueDeleted(id, end, left) => self.parts.context.queue_deleted(&id, end, left),
            Effect::SessionExpired(client_id) => {
                info!(%client_id, "session expired");
                self.parts.metrics.expired_sessions.inc();
                self.parts.context.session_expired(&client_id);
            }
        }
    }

    fn retry(&mut self, attach: WaitingAttach) {
        let now = self.now();
        if self.answers.get(&attach.ticket()).is_some_and(|to| !to.is_closed()) {
            self.owner.handle_attach(attach, now);
        } else {
            self.answers.remove(&attach.ticket());
        }
    }

    fn deliver(&mut self, host: &Member, deliver: Deliver) {
        let Some(link) = self.usable_link(host) else { return };
        self.count_deliveries(&deliver);
        if deliver.is_qos_0() {
            self.qos_0_links.hosts.insert(host.clone());
        }
        self.parts.hosts.deliver(host, link, deliver);
    }

    fn usable_link(&mut self, host: &Member) -> Option<LinkNumber> {
        let link = self.parts.hosts.link(host);
        self.owner.may_send(host, link).then_some(link).flatten()
    }

    fn confirm(&mut self, client_id: &ByteString, ticket: Ticket, reply: OwnerReply) {
        if !self.parts.validity.is_valid() {
            // The answer is dropped with the group.
            self.end = Some(End::Invalid);
            return;
        }
        let is_received = self.answers.remove(&ticket).is_some_and(|to| to.send(Ok(reply)).is_ok());
        let now = self.now();
        self.owner.handle_confirmed(client_id, ticket, is_received, now);
    }

    fn take_over(
        &mut self,
        host: Member,
        client_id: ByteString,
        connection: ConnectionEpoch,
        attach: Option<Ticket>,
    ) {
        debug!(%client_id, host = %host.id, "connection taken over");
        self.parts.metrics.taken_over.inc();
        let parts = Arc::clone(&self.parts);
        let mut closed = parts.hosts.take_over(&host, &client_id, connection);
        self.jobs.push(async move {
            let Some(ticket) = attach else {
                closed.await;
                return Job::Nothing;
            };
            loop {
                let is_closed = within_running_time(OWNER_TAKEOVER, closed).await.is_some();
                // A cluster continues without the old connection, and fences its publishes. In a standalone broker, only
                // that connection knows their outcome, and it cannot fail alone.
                if is_closed || parts.has_peers {
                    return Job::TakenOver { client_id, ticket, host, is_closed };
                }
                closed = parts.hosts.take_over(&host, &client_id, connection);
            }
        });
    }

    fn publish_will(&mut self, due: DueWill) {
        // After a pause of this process the client may be back at another owner.
        if !self.parts.validity.is_valid() {
            self.end = Some(End::Invalid);
            return;
        }
        let DueWill { of, will, attempt } = due;
        let context = &self.parts.context;
        // The time 0 includes a session that has just expired.
        let user = self.owner.user_of(&of.client_id, 0);
        let published = if context.allows_will(&of.client_id, user.as_deref(), &will) {
            let username = will.author.as_ref().and_then(|author| author.user.clone());
            let message = Message::of_will(will, of.client_id.clone(), context.now_ms());
            context.publish_will(message, username, attempt)
        } else {
            Box::pin(std::future::ready(WillPublished::Over))
        };
        if attempt.is_some() {
            self.jobs.push(async { Job::WillPublished { of, outcome: published.await } });
        }
    }

    fn find_log_end(&mut self, ticket: Ticket, partition: Partition, is_exact: bool) {
        let head = self.owner.served(partition).map_or(0, |owned| owned.queues.head());
        let (parts, may_be_stale) = (Arc::clone(&self.parts), self.parts.log.capabilities().reuses_offsets);
        let reported = (!(is_exact && may_be_stale)).then(|| parts.log.end_offset(partition));
        let query = async move {
            match OptionFuture::from(reported).await {
                Some(Ok(end)) if end >= head || !may_be_stale => Ok(end),
                Some(Err(error)) => Err(error.to_string()),
                // A previous Kafka leader can report an end that is too low, but it cannot commit a record.
                Some(Ok(_)) | None => find_end(&parts, partition).await.map_err(|error| error.to_string()),
            }
        };
        self.jobs.push(async move {
            let end = timeout(LOG_END_WAIT, query).await.ok().and_then(|end| {
                end.inspect_err(|error| {
                    warn!(partition = partition.0, error, "cannot read the end offset of the message log")
                })
                .ok()
            });
            Job::LogEnd { ticket, end }
        });
    }

    pub(super) fn announce(
        &mut self,
        ticket: Ticket,
        partition: Partition,
        filters: Vec<TopicFilter>,
        awaited: AwaitedBrokers,
    ) {
        let announced = self.parts.route_exchange.announce_durable(partition, filters, awaited);
        self.jobs.push(async move {
            // The exchange has its own time limit.
            let announced = announced.await;
            if let Err(closed) = &announced {
                warn!(partition = partition.0, %closed, "durable route was not confirmed");
            }
            Job::Routed { ticket, is_routed: announced.is_ok() }
        });
    }

    pub(super) fn withdraw(&mut self, partition: Partition, filters: Vec<TopicFilter>) {
        self.parts.route_exchange.withdraw_durable(partition, filters);
    }

    fn count_deliveries(&self, deliver: &Deliver) {
        let again = deliver.deliveries.iter().filter(|delivery| delivery.redelivery).count();
        self.parts.metrics.deliveries.inc_by((deliver.deliveries.len() * (1 + deliver.others.len())) as u64);
        self.parts.metrics.redeliveries.inc_by(again as u64);
    }

    fn count_clients(&mut self) {
        let counts = self.owner.counts();
        self.parts.metrics.count_clients(std::mem::replace(&mut self.counted, counts), counts);
    }
}
