//! Attaches a client to its session. Each client ID has one attach in progress at a time. The previous connection is
//! closed before the new one is granted. The grant is sent after the session is stored.

use super::clients::Attached;
use super::discards::AFTER_ALL_STORED;
use super::effect::{AfterCommit, Effect, Ticket};
use super::events::{BROKER_LOST, TAKEN_OVER};
use super::partition::Granted;
use super::wills::WillPublished;
use super::{Owner, Queues};
use crate::attach::{
    AttachRequest, ConnectionEpoch, Detach, OwnerError, OwnerReply, ReceiverId, SessionLifetime,
    SessionNumber,
};
use crate::queue::progress::ReceiverStart;
use crate::routes::AwaitedBrokers;
use crate::time::Now;
use bytestring::ByteString;
use std::hash::BuildHasher;

/// How long an attach waits for the state, or for hosts to re-attach after a change of owner.
const WAIT_MS: u64 = 10_000;
/// Attaches that wait for that; more are refused.
const WAITING_MAX: usize = 10_000;

/// An attach that has not begun.
#[derive(Debug, PartialEq, Eq)]
pub struct WaitingAttach {
    pub(super) ticket: Ticket,
    pub(super) request: Box<AttachRequest>,
    /// Monotonic milliseconds.
    pub(super) deadline_ms: u64,
    /// A removed user whose offline session this attach may discard.
    removed_user: Option<ByteString>,
}

/// An attach whose client ID belongs to another user.
#[derive(Debug, PartialEq, Eq)]
pub struct Conflict {
    attach: WaitingAttach,
    /// The user of the existing session.
    pub session_user: ByteString,
    /// Whether the existing session has a connection.
    pub is_connected: bool,
}

impl Conflict {
    #[must_use]
    pub fn request(&self) -> &AttachRequest {
        &self.attach.request
    }

    /// Only a clean start of an authenticated client can replace a session, and only while that session is offline.
    #[must_use]
    pub fn is_replaceable(&self) -> bool {
        !self.is_connected && self.request().clean_start && self.request().user.is_some()
    }
}

impl WaitingAttach {
    /// A request that has just arrived.
    #[must_use]
    pub fn new(ticket: Ticket, request: Box<AttachRequest>, now: Now) -> Self {
        Self { ticket, request, deadline_ms: now.monotonic_ms.saturating_add(WAIT_MS), removed_user: None }
    }

    #[must_use]
    pub fn ticket(&self) -> Ticket {
        self.ticket
    }

    fn needs_state(&self) -> bool {
        self.request.lifetime != SessionLifetime::Clean || !self.request.clean_start
    }
}

/// An attach that is under way: the old connection is being closed, then the session is being stored.
#[derive(Debug)]
pub(super) struct PendingAttach {
    pub(super) ticket: Ticket,
    pub(super) request: Box<AttachRequest>,
    /// The old connection, until its host has reported its end.
    pub(super) replaced: Option<Attached>,
    pub(super) granted: Option<Granted>,
}

/// What is known of a connection that a newer one has replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OldConnection {
    /// Its host has closed it. What was in flight came with its detach, or it had not begun.
    Closed,
    /// Its host is dead or did not answer in time.
    Lost,
}

impl<S: BuildHasher + Clone> Owner<S> {
    /// Begins an attach, or lets it wait.
    pub fn handle_attach(&mut self, attach: WaitingAttach, now: Now) {
        let is_loading = matches!(self.queues, Queues::Loading) && attach.needs_state();
        if is_loading || self.reattachment.is_open() {
            if self.waiting.len() >= WAITING_MAX {
                return self.outbox.answer(attach.ticket, Err(OwnerError::Unavailable));
            }
            return self.waiting.push_back(attach);
        }
        if let Err(error) = self.admit(&attach) {
            return self.outbox.answer(attach.ticket, Err(error));
        }
        if self.clients.pending(&attach.request.client_id).is_some() {
            if let Some(oldest) = self.clients.wait(attach) {
                self.outbox.answer(oldest.ticket, Err(OwnerError::TakenOver));
            }
            return;
        }
        let user = self.user_of(&attach.request.client_id, now.unix_ms);
        let Some(session_user) = user.filter(|user| Some(user) != attach.request.user.as_ref()) else {
            return self.begin_attach(attach, now);
        };
        let is_connected = self.clients.attached(&attach.request.client_id).is_some();
        if !is_connected && attach.removed_user.as_ref() == Some(&session_user) {
            return self.begin_attach(attach, now);
        }
        self.outbox.push(Effect::Conflict(Box::new(Conflict { attach, session_user, is_connected })));
    }

    /// Continues or rejects the attach of an [`Effect::Conflict`].
    pub fn handle_conflict(&mut self, conflict: Conflict, is_user_removed: bool, now: Now) {
        if is_user_removed && conflict.is_replaceable() {
            self.handle_attach(
                WaitingAttach { removed_user: Some(conflict.session_user), ..conflict.attach },
                now,
            );
        } else {
            self.outbox.answer(conflict.attach.ticket, Err(OwnerError::NotAuthorized));
        }
    }

    fn admit(&mut self, attach: &WaitingAttach) -> Result<(), OwnerError> {
        let client_id = &attach.request.client_id;
        // The keys of a persistent session must fit the store, those of its subscriptions to shorter filters included.
        let client_id_bytes_max = self.limits.key_bytes / 2;
        if attach.request.lifetime != SessionLifetime::Clean && client_id.len() > client_id_bytes_max {
            return Err(OwnerError::QuotaExceeded);
        }
        let partition = self.partition_of(client_id);
        if attach.needs_state() && self.queues.served(partition).is_none() {
            return Err(OwnerError::Unavailable);
        }
        Ok(())
    }

    /// A session belongs to its user, connected or not. A session that is older than the authentication goes to the first
    /// user with its client ID, so that sessions survive when authentication is turned on.
    pub fn user_of(&mut self, client_id: &str, now_ms: u64) -> Option<ByteString> {
        if let Some(attached) = self.clients.attached(client_id) {
            return attached.user.clone();
        }
        let partition = self.partition_of(client_id);
        let meta = self.queues.served(partition)?.sessions.get(client_id)?.meta();
        meta.user.clone().filter(|_| !meta.is_expired(now_ms))
    }

    fn begin_attach(&mut self, attach: WaitingAttach, now: Now) {
        let (ticket, client_id) = (attach.ticket, attach.request.client_id.clone());
        let partition = self.partition_of(&client_id);
        let Some(old) = self.clients.begin(attach) else {
            return self.open_session(&client_id, ticket, now);
        };
        let (host, connection) = (old.host.clone(), old.connection);
        if let Some(queues) = self.queues.served(partition) {
            queues.stop_delivery(&client_id, &mut self.outbox);
        }
        self.outbox.push(Effect::TakeOver { host, client_id, connection, attach: Some(ticket) });
    }

    /// The connection that an attach replaces is closed, or counts as closed. What its host has reported must have been
    /// handed in before.
    pub fn handle_taken_over(
        &mut self,
        client_id: &ByteString,
        ticket: Ticket,
        old: OldConnection,
        now: Now,
    ) {
        let Some(pending) = self.clients.pending_of(client_id, ticket) else { return };
        // The old host did not report the end of its connection. If it was closed all the same, that connection had not
        // begun, and what was granted to it still holds. Otherwise nobody knows what it had in flight, and what was
        // granted is outdated.
        if let Some(silent) = pending.replaced.take() {
            let reason = if old == OldConnection::Lost {
                self.forget_in_flight(client_id, silent.session);
                BROKER_LOST
            } else {
                TAKEN_OVER
            };
            self.events.disconnect(client_id, silent.first, Some(reason), now.unix_ms);
        }
        self.open_session(client_id, ticket, now);
    }

    /// The host of a session is lost, and with it what the session had in flight.
    pub(super) fn forget_in_flight(&mut self, client_id: &str, number: SessionNumber) {
        let partition = self.partition_of(client_id);
        let session = self.queues.served(partition).and_then(|queues| queues.sessions.get_mut(client_id));
        if let Some(session) = session.filter(|session| session.id.number == number) {
            session.forget_in_flight();
        }
    }

    /// The session of an attached connection. One that a former owner has granted may not be re-attached yet.
    pub(super) fn session_of(
        &self,
        client_id: &str,
        connection: ConnectionEpoch,
    ) -> Result<SessionNumber, OwnerError> {
        match self.clients.attached(client_id).filter(|attached| attached.is(connection)) {
            Some(attached) => Ok(attached.session),
            None if connection.owner < self.numbering.epoch && !self.clients.is_known(client_id) => {
                Err(OwnerError::Unavailable)
            }
            None => Err(OwnerError::TakenOver),
        }
    }

    /// The attempt of an [`Effect::PublishWill`] has ended.
    pub fn handle_will_published(&mut self, of: &ReceiverId, outcome: WillPublished, now: Now) {
        self.wills.handle_published(of, outcome, &mut self.outbox);
        self.resume_attaches(now);
    }

    /// Goes on with the attaches whose former wills are over.
    pub(super) fn resume_attaches(&mut self, now: Now) {
        for client_id in self.wills.take_awaited() {
            if let Some(ticket) = self.clients.pending(&client_id).map(|pending| pending.ticket) {
                self.open_session(&client_id, ticket, now);
            }
        }
    }

    /// Finds or creates the session, once the former will is called off or published; grants it when it is stored.
    fn open_session(&mut self, client_id: &ByteString, ticket: Ticket, now: Now) {
        self.abandon_publishes(client_id, None);
        let partition = self.partition_of(client_id);
        let Some(pending) = self.clients.pending_of(client_id, ticket) else { return };
        let request = &pending.request;
        let starts_clean =
            self.queues.served(partition).map_or(request.clean_start, |queues| queues.starts_clean(request));
        if !self.wills.handle_return(client_id, starts_clean, now, &mut self.outbox) {
            return;
        }

        let mut was_stored = false;
        let mut granted = match self.queues.served(partition) {
            Some(queues) => {
                was_stored = queues.sessions.may_be_stored(client_id);
                queues.open_session(request, &mut self.numbering, now.unix_ms, &mut self.outbox)
            }
            None if request.lifetime == SessionLifetime::Clean && request.clean_start => {
                self.discards.remember(client_id, request.user.as_deref(), AFTER_ALL_STORED);
                let mut granted = Granted::new_session(&mut self.numbering, false);
                granted.grant.is_unstored = true;
                granted
            }
            None => {
                self.outbox.answer(ticket, Err(OwnerError::Unavailable));
                return self.end_attach(client_id);
            }
        };
        self.wills.add(request, granted.grant.session, granted.grant.connection, &mut self.outbox);
        // A session that was discarded must not come back, whatever happens to this owner.
        let is_awaited = granted.is_persistent || was_stored;
        let filters = std::mem::take(&mut granted.routes);
        pending.granted = Some(granted);
        if !filters.is_empty() {
            self.announcing.insert(ticket, client_id.clone());
            self.outbox.push(Effect::Announce {
                ticket,
                partition,
                filters,
                awaited: AwaitedBrokers::Linked,
            });
        } else if is_awaited {
            let client_id = client_id.clone();
            self.outbox.push(Effect::AwaitCommit(AfterCommit::Attach { client_id, ticket }));
        } else {
            self.grant(client_id, ticket);
        }
    }

    /// After a failure, nobody receives the grant, which ends its connection.
    pub(super) fn handle_attach_routed(&mut self, ticket: Ticket, is_routed: bool) {
        let Some(client_id) = self.announcing.remove(&ticket) else { return };
        if !is_routed {
            self.outbox.answer(ticket, Err(OwnerError::Unavailable));
        }
        self.outbox.push(Effect::AwaitCommit(AfterCommit::Attach { client_id, ticket }));
    }

    /// The session is stored: the connection is granted.
    pub(super) fn grant(&mut self, client_id: &ByteString, ticket: Ticket) {
        let Some(pending) = self.clients.pending_of(client_id, ticket) else { return };
        let Some(Granted { grant, is_persistent, .. }) = pending.granted.clone() else { return };
        let attached = Attached {
            host: pending.request.host.clone(),
            connection: grant.connection,
            former: grant.connection,
            first: grant.connection,
            session: grant.session,
            is_persistent,
            window: pending.request.window,
            user: pending.request.user.clone(),
        };
        self.clients.attach(client_id, attached);
        let (client_id, reply) = (client_id.clone(), OwnerReply::Attached(grant));
        self.outbox.push(Effect::Confirm { ticket, client_id, reply });
    }

    /// The grant was sent, or its connection was already gone.
    pub(super) fn end_granted(&mut self, client_id: &ByteString, is_received: bool, now: Now) {
        let Some(attached) = self.clients.attached(client_id) else { return self.end_attach(client_id) };
        let (session, window, id) = (attached.session, attached.window, attached.receiver(client_id));
        let is_persistent = attached.is_persistent;
        if let Some(pending) = self.clients.pending(client_id).filter(|_| is_received) {
            self.events.connect(&pending.request, id.connection, now.unix_ms);
        }
        if !is_received {
            self.handle_detach(Detach::unbegun(id.client_id, id.connection), now);
        } else if is_persistent {
            let partition = self.partition_of(client_id);
            if let Some(queues) = self.queues.served(partition) {
                let receiver = ReceiverStart { id: &id, window, done: &[], in_flight: &[] };
                queues.start_delivery(session, receiver, now.unix_ms, &mut self.outbox);
            }
        }
        self.end_attach(client_id);
    }

    /// Ends the attach that is under way, and begins those that waited for it.
    fn end_attach(&mut self, client_id: &ByteString) {
        for next in self.clients.end(client_id) {
            self.outbox.push(Effect::Retry(Box::new(next)));
        }
    }

    /// Handles the end of a connection, as reported by its host.
    pub(super) fn handle_detach(&mut self, detach: Detach, now: Now) {
        let Detach { client_id, connection, session_expiry_secs, in_flight, will, is_interrupted, reason } =
            detach;
        let partition = self.partition_of(&client_id);
        let attached = self.clients.attached(&client_id).filter(|attached| attached.is(connection)).cloned();
        let is_attached = attached.is_some();
        let ended = attached.or_else(|| self.clients.take_replaced(&client_id, connection));
        let of = ReceiverId {
            client_id: client_id.clone(),
            connection: ended.as_ref().map_or(connection, |ended| ended.first),
        };
        self.events.disconnect(&client_id, of.connection, reason, now.unix_ms);
        self.wills.handle_end(&of, will, session_expiry_secs, now, &mut self.outbox);
        let Some(session) = ended.as_ref().map(|ended| ended.session).or_else(|| self.left_session(&of))
        else {
            return;
        };
        self.keep_in_flight(&client_id, session, in_flight, now);
        self.abandon_publishes(&client_id, None);
        if ended.is_none() || is_attached {
            self.clients.detach(&client_id);
        } else if session_expiry_secs != Some(0) {
            // An attach under way has replaced it and continues with the session, which has not ended.
            return;
        }
        if ended.is_none_or(|ended| ended.is_persistent)
            && let Some(queues) = self.queues.served(partition)
        {
            queues.end_connection(
                &client_id,
                session_expiry_secs,
                is_interrupted,
                now.unix_ms,
                &mut self.outbox,
            );
        }
    }

    /// The session whose last connection is `of`, if that has ended without ever being attached at this owner.
    fn left_session(&mut self, of: &ReceiverId) -> Option<SessionNumber> {
        let partition = self.partition_of(&of.client_id);
        let session = self.queues.served(partition)?.sessions.get(&of.client_id)?;
        let is_left = session.is_restored
            && session.meta().connection == of.connection
            && of.connection.owner < self.numbering.epoch
            && !self.clients.is_known(&of.client_id);
        is_left.then_some(session.id.number)
    }

    /// Handles ends that a host repeats until they are stored.
    pub(super) fn handle_ends(&mut self, ticket: Ticket, ends: Vec<Detach>, now: Now) {
        ends.into_iter().for_each(|detach| self.handle_detach(detach, now));
        match self.queues {
            Queues::Loading => self.outbox.answer(ticket, Err(OwnerError::Unavailable)),
            Queues::Refused => self.outbox.answer(ticket, Ok(OwnerReply::Stored)),
            Queues::Loaded(_) => {
                self.outbox.push(Effect::AwaitCommit(AfterCommit::Answer(ticket, OwnerReply::Stored)))
            }
        }
    }

    /// Starts the attaches again that waited for the state or for hosts to re-attach.
    pub(super) fn retry_waiting(&mut self) {
        for attach in std::mem::take(&mut self.waiting) {
            self.outbox.push(Effect::Retry(Box::new(attach)));
        }
    }

    /// Refuses the attaches that have waited too long.
    pub(super) fn expire_waiting(&mut self, now: Now) {
        let is_due = |attach: &WaitingAttach| attach.deadline_ms <= now.monotonic_ms;
        if self.waiting.iter().any(is_due) {
            for attach in std::mem::take(&mut self.waiting) {
                if is_due(&attach) {
                    self.outbox.answer(attach.ticket, Err(OwnerError::Unavailable));
                } else {
                    self.waiting.push_back(attach);
                }
            }
        }
    }
}
