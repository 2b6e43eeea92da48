//! After a change of owner, every host reports its connections of the group to the new owner, so that they continue and
//! a client id still has only one connection.

use super::attach::OldConnection;
use super::clients::Attached;
use super::effect::{AfterCommit, Effect, Ticket};
use super::events::{BROKER_LOST, TAKEN_OVER};
use super::{Owner, Queues};
use crate::attach::{
    Attachment, ConnectionEpoch, Detach, HostAttachments, LinkNumber, OwnerError, OwnerReply,
    SessionLifetime, SessionNumber, WillOutcome,
};
use crate::member::{Member, MemberId, OwnerEpoch};
use crate::partition::Offset;
use crate::queue::progress::ReceiverStart;
use crate::time::Now;
use bytestring::ByteString;
use std::collections::BTreeSet;
use std::hash::BuildHasher;

/// How long new connections wait for hosts to re-attach.
const WAIT_MS: u64 = 2_000;
/// Re-attaches that wait for the state; more are refused, and their hosts repeat them.
const UNBOUND_MAX: usize = 1_024;

type Reattached = Vec<Result<ConnectionEpoch, OwnerError>>;

/// Which hosts have re-attached since this owner began, and whose connections still wait for their queues.
#[derive(Debug)]
pub(super) struct Reattachment {
    /// The end of the wait, in monotonic milliseconds.
    until_ms: u64,
    /// False once new connections are let in.
    is_open: bool,
    heard: BTreeSet<MemberId>,
    /// Every member has re-attached or has gone: a connection that nobody has listed is over.
    has_heard_all: bool,
    unbound: Vec<Unbound>,
}

/// The connections of one host, kept until their queues are loaded.
#[derive(Debug)]
struct Unbound {
    ticket: Ticket,
    results: Reattached,
    bindings: Vec<Binding>,
}

/// A connection that continues with its queue.
#[derive(Debug)]
struct Binding {
    index: usize,
    client_id: ByteString,
    session: SessionNumber,
    done: Vec<Offset>,
    in_flight: Vec<Offset>,
}

impl Reattachment {
    pub(super) fn new(now: Now) -> Self {
        let until_ms = now.monotonic_ms.saturating_add(WAIT_MS);
        Self { until_ms, is_open: true, heard: BTreeSet::new(), has_heard_all: false, unbound: Vec::new() }
    }

    /// Whether new connections wait.
    pub(super) fn is_open(&self) -> bool {
        self.is_open
    }

    pub(super) fn has_heard_all(&self) -> bool {
        self.has_heard_all
    }

    /// Ends the wait when every member of `awaited` has re-attached, or after the time limit. Returns how many have
    /// not.
    fn end_if_due(&mut self, awaited: &[MemberId], now: Now) -> Option<usize> {
        let missing = awaited.iter().filter(|member| !self.heard.contains(member)).count();
        self.has_heard_all |= missing == 0;
        if !self.is_open || missing > 0 && now.monotonic_ms < self.until_ms {
            return None;
        }
        self.is_open = false;
        Some(missing)
    }
}

impl<S: BuildHasher + Clone> Owner<S> {
    /// Takes the current link to `host`. Must be called right before each re-attach of the host is handed in.
    pub fn handle_link(&mut self, host: &Member, link: Option<LinkNumber>) {
        self.links.note_reattach(host, link);
    }

    /// Handles the report of all connections of a host in the group.
    pub(super) fn handle_reattach(
        &mut self,
        ticket: Ticket,
        host: &Member,
        attachments: HostAttachments,
        now: Now,
    ) {
        let is_first_report = self.reattachment.heard.insert(host.id.clone());
        self.detach_missing(host, &attachments, now);
        if self.links.begin_restart(host) {
            self.outbox.push(Effect::AwaitCommit(AfterCommit::Restart(host.clone())));
            self.restart_unlisted(host, &attachments, now);
            self.restart_unlisted_members(host, &attachments.members, now);
        }
        self.handle_host_members(host, attachments.members, now);
        self.handle_clean_starts(attachments.clean_starts);
        self.wills.reported.extend(
            attachments
                .due_wills
                .into_iter()
                .map(|(of, expiry_secs)| (of.client_id, (of.connection, expiry_secs))),
        );
        if !matches!(self.queues, Queues::Loading) {
            self.wills.begin_reported(now, &mut self.outbox);
        }
        let attached = attachments.attached;
        // A later report also lists connections that this owner has granted. Hosts report after each raise, so a raise
        // for those connections would repeat for as long as clients connect.
        let last_granted =
            ConnectionEpoch { owner: self.numbering.epoch, counter: self.numbering.connections };
        if let Some(highest) = attached.iter().map(|attachment| attachment.connection).max()
            && (highest > last_granted || (is_first_report && highest.owner == last_granted.owner))
        {
            // Connections that an earlier owner named must not count as newer than what this one grants.
            self.raise_epoch(OwnerEpoch(highest.owner.0.saturating_add(1)));
            self.outbox.push(Effect::StoreSoon);
        }
        let mut unbound = Unbound { ticket, results: Vec::new(), bindings: Vec::new() };
        for (index, attachment) in attached.into_iter().enumerate() {
            let (result, binding) = self.adopt(index, attachment, now);
            unbound.results.push(result);
            unbound.bindings.extend(binding);
        }
        self.discard_replaced_sessions();
        if unbound.bindings.is_empty() || !matches!(self.queues, Queues::Loading) {
            self.bind(unbound, now);
        } else if self.reattachment.unbound.len() < UNBOUND_MAX {
            self.reattachment.unbound.push(unbound);
        } else {
            self.outbox.answer(ticket, Err(OwnerError::Unavailable));
        }
    }

    /// Ends connections that the host had and no longer lists: their detach was lost on the way.
    fn detach_missing(&mut self, host: &Member, attachments: &HostAttachments, now: Now) {
        let Some(granted) = attachments.granted else { return };
        let attached = attachments.attached.iter().map(|attachment| &attachment.request.client_id);
        let named: BTreeSet<&ByteString> = attached.chain(&attachments.attaching).collect();
        let missing = self.clients.select(|client_id, attached| {
            // What was granted later may have begun after the host made its list.
            attached.host == *host && attached.first <= granted && !named.contains(client_id)
        });
        // What was granted to them still holds, because their host has reported nothing in flight.
        missing.into_iter().for_each(|client_id| self.detach_lost(client_id, OldConnection::Closed, now));
    }

    /// Delivers again to the connections that were attaching while the host made its list. Their first messages may be
    /// lost, and the host skips those that it has.
    fn restart_unlisted(&mut self, host: &Member, attachments: &HostAttachments, now: Now) {
        let listed: BTreeSet<_> = attachments.attached.iter().map(|attachment| attachment.first).collect();
        let unlisted = self
            .clients
            .select(|_, one| one.host == *host && one.is_persistent && !listed.contains(&one.first));
        for client_id in unlisted {
            let partition = self.partition_of(&client_id);
            let Some(attached) = self.clients.attached(&client_id) else { continue };
            let Some(queues) = self.queues.served(partition) else { continue };
            if queues.continue_connection(&client_id, attached.session, attached.first, &mut self.outbox) {
                let id = attached.receiver(&client_id);
                let receiver = ReceiverStart { id: &id, window: attached.window, done: &[], in_flight: &[] };
                queues.start_delivery(attached.session, receiver, now.unix_ms, &mut self.outbox);
            }
        }
    }

    /// Ends connections whose host is dead.
    pub fn handle_dead_hosts(&mut self, dead: &BTreeSet<Member>, now: Now) {
        if !dead.is_empty() {
            self.handle_unreachable_hosts(dead, now);
            let gone = self.clients.select(|_, attached| dead.contains(&attached.host));
            gone.into_iter().for_each(|client_id| self.detach_lost(client_id, OldConnection::Lost, now));
        }
    }

    /// Ends a connection whose detach has not arrived.
    fn detach_lost(&mut self, client_id: ByteString, old: OldConnection, now: Now) {
        let Some(attached) = self.clients.attached(&client_id) else { return };
        let (session, detach) = (attached.session, Detach::unbegun(client_id.clone(), attached.connection));
        match old {
            OldConnection::Closed => self.handle_detach(detach, now),
            OldConnection::Lost => {
                self.handle_detach(
                    Detach { will: WillOutcome::DueUnlessBack, reason: Some(BROKER_LOST), ..detach },
                    now,
                );
                self.forget_in_flight(&client_id, session);
            }
        }
    }

    /// Takes a connection over from the earlier owner, unless a newer one of the client id is known.
    fn adopt(
        &mut self,
        index: usize,
        attachment: Attachment,
        now: Now,
    ) -> (Result<ConnectionEpoch, OwnerError>, Option<Binding>) {
        let Attachment { request, session, first, connection, done, in_flight } = attachment;
        let client_id = request.client_id.clone();
        let partition = self.partition_of(&client_id);
        let stored = self.queues.served(partition).and_then(|queues| queues.sessions.get(&client_id));
        let is_persistent = request.lifetime != SessionLifetime::Clean
            // A clean connection that resumed a persistent session.
            || stored.is_some_and(|stored| stored.id.number == session);
        let is_replaced = stored.is_some_and(|stored| stored.meta().connection > first);
        let binding = Binding { index, client_id: client_id.clone(), session, done, in_flight };
        if let Some(known) = self.clients.attached(&client_id) {
            if known.host == request.host && known.first == first {
                return (Ok(known.connection), is_persistent.then_some(binding));
            }
            if known.first > first {
                return (Err(OwnerError::TakenOver), None);
            }
        }
        if is_replaced || self.clients.pending(&client_id).is_some() {
            return (Err(OwnerError::TakenOver), None);
        }
        self.events.connect(&request, first, now.unix_ms);
        self.wills.adopt(&request, session, first, &mut self.outbox);
        let granted = self.numbering.next_connection();
        let attached = Attached {
            host: request.host,
            connection: granted,
            former: connection,
            first,
            session,
            is_persistent,
            window: request.window,
            user: request.user,
        };
        if let Some(Attached { host, connection, .. }) = self.clients.attach(&client_id, attached) {
            self.outbox.push(Effect::TakeOver { host, client_id, connection, attach: None });
        }
        (Ok(granted), is_persistent.then_some(binding))
    }

    /// Gives the connections of a host their queues, and answers it.
    fn bind(&mut self, unbound: Unbound, now: Now) {
        let Unbound { ticket, mut results, bindings } = unbound;
        for binding in bindings {
            let index = binding.index;
            if let (Err(error), Some(result)) = (self.bind_one(binding, now), results.get_mut(index)) {
                *result = Err(error);
            }
        }
        self.outbox.answer(ticket, Ok(OwnerReply::Reattached(results)));
    }

    fn bind_one(&mut self, binding: Binding, now: Now) -> Result<(), OwnerError> {
        let Binding { client_id, session, done, in_flight, .. } = binding;
        let partition = self.partition_of(&client_id);
        let attached = self.clients.attached(&client_id).filter(|attached| attached.session == session);
        let Some(attached) = attached else { return Err(OwnerError::TakenOver) };
        let (window, first, id) = (attached.window, attached.first, attached.receiver(&client_id));
        let Some(queues) = self.queues.served(partition) else {
            self.events.disconnect(&client_id, first, None, now.unix_ms);
            self.clients.detach(&client_id);
            return Err(OwnerError::Unavailable);
        };
        if !queues.continue_connection(&client_id, session, first, &mut self.outbox) {
            self.events.disconnect(&client_id, first, Some(TAKEN_OVER), now.unix_ms);
            self.clients.detach(&client_id);
            return Err(OwnerError::TakenOver);
        }
        let receiver = ReceiverStart { id: &id, window, done: &done, in_flight: &in_flight };
        queues.start_delivery(session, receiver, now.unix_ms, &mut self.outbox);
        Ok(())
    }

    /// The queues are loaded, or never will be.
    pub(super) fn bind_unbound(&mut self, now: Now) {
        for unbound in std::mem::take(&mut self.reattachment.unbound) {
            if matches!(self.queues, Queues::Refused) {
                self.outbox.answer(unbound.ticket, Err(OwnerError::Unavailable));
            } else {
                self.bind(unbound, now);
            }
        }
    }

    /// Whether some hosts have not re-attached yet. If so, [`Self::handle_members`] must be called after each
    /// re-attach and at regular intervals.
    #[must_use]
    pub fn is_reattaching(&self) -> bool {
        !self.reattachment.has_heard_all
    }

    /// Whether the log waits for the hosts. A QoS 0 delivery is made only to a connection that the owner knows.
    #[must_use]
    pub fn awaits_hosts(&self) -> bool {
        self.reattachment.is_open
    }

    /// Lets new connections in when every member of `awaited` has re-attached, or after the time limit. Returns how
    /// many had not by then.
    pub fn handle_members(&mut self, awaited: &[MemberId], now: Now) -> Option<usize> {
        let had_heard_all = self.reattachment.has_heard_all;
        let missing = self.reattachment.end_if_due(awaited, now);
        if !had_heard_all {
            self.end_lost_connections(now);
        }
        let missing = missing?;
        self.start_groups(now);
        self.retry_waiting();
        Some(missing)
    }

    /// Ends the connections of sessions that were connected when the earlier owner ended, and that no host has listed.
    /// Until every host has reported or is dead, any of these clients can still be connected.
    pub(super) fn end_lost_connections(&mut self, now: Now) {
        if !self.reattachment.has_heard_all {
            return;
        }
        let clients = &self.clients;
        for queues in self.queues.all_served() {
            let lost = queues.sessions.client_ids(|session| {
                session.meta().disconnected_at_ms.is_none() && !clients.is_known(&session.id.name)
            });
            for client_id in lost {
                queues.end_connection(&client_id, None, true, now.unix_ms, &mut self.outbox);
            }
        }
    }
}
