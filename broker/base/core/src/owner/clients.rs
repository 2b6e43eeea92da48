//! Tracks the one connection of each client ID, and its host. This does not need the message log or the state store.

use super::attach::{PendingAttach, WaitingAttach};
use super::effect::Ticket;
use super::host_counts::HostCounts;
use crate::attach::{ConnectionEpoch, ReceiverId, SessionNumber};
use crate::member::Member;
use bytestring::ByteString;
use std::collections::{HashMap, VecDeque};
use std::hash::BuildHasher;

/// Attaches of one client id that wait for the one under way. Beyond that the oldest is refused: the newer ones would
/// replace it anyway.
const WAITING_MAX: usize = 8;

/// The connection of a client.
#[derive(Debug, Clone)]
pub(super) struct Attached {
    pub(super) host: Member,
    pub(super) connection: ConnectionEpoch,
    /// The name that an earlier owner gave the connection, or `connection`.
    pub(super) former: ConnectionEpoch,
    /// The name that it was granted with.
    pub(super) first: ConnectionEpoch,
    pub(super) session: SessionNumber,
    /// Whether the session has a queue.
    pub(super) is_persistent: bool,
    /// QoS > 0 deliveries that may be outstanding.
    pub(super) window: u16,
    pub(super) user: Option<ByteString>,
}

impl Attached {
    /// Identifies it as a receiver of the session's queue.
    pub(super) fn receiver(&self, client_id: &ByteString) -> ReceiverId {
        ReceiverId { client_id: client_id.clone(), connection: self.connection }
    }

    /// Whether `connection` names it, as given by this owner or an earlier one.
    pub(super) fn is(&self, connection: ConnectionEpoch) -> bool {
        self.connection == connection || self.former == connection || self.first == connection
    }
}

/// One client id.
#[derive(Debug, Default)]
struct Client {
    attached: Option<Attached>,
    /// The attach that is under way. Boxed to keep connected clients small.
    pending: Option<Box<PendingAttach>>,
    /// Attaches that wait for it.
    waiting: VecDeque<WaitingAttach>,
}

/// All client ids of the group that are connected or connecting.
///
/// The clients are boxed: a hash table has up to twice as many places as entries.
#[derive(Debug)]
pub(super) struct Clients<S> {
    by_id: HashMap<ByteString, Box<Client>, S>,
    attached_count: usize,
    attached_session_count: usize,
    attached_by_host: HostCounts,
}

impl<S: BuildHasher> Clients<S> {
    pub(super) fn new(hasher: S) -> Self {
        Self {
            by_id: HashMap::with_hasher(hasher),
            attached_count: 0,
            attached_session_count: 0,
            attached_by_host: HostCounts::default(),
        }
    }

    pub(super) fn attached_count(&self) -> usize {
        self.attached_count
    }

    /// Of the attached clients, those with persistent sessions.
    pub(super) fn attached_session_count(&self) -> usize {
        self.attached_session_count
    }

    pub(super) fn attached(&self, client_id: &str) -> Option<&Attached> {
        self.by_id.get(client_id)?.attached.as_ref()
    }

    /// Whether the client is connected or connecting.
    pub(super) fn is_known(&self, client_id: &str) -> bool {
        self.by_id.contains_key(client_id)
    }

    /// Sets the client's connection; returns the one before.
    pub(super) fn attach(&mut self, client_id: &ByteString, attached: Attached) -> Option<Attached> {
        self.attached_count += 1;
        self.attached_session_count += usize::from(attached.is_persistent);
        self.attached_by_host.add(&attached.host);
        let client = self.by_id.entry(client_id.clone()).or_default();
        let before = client.attached.replace(attached);
        self.uncount(before.as_ref());
        before
    }

    /// Removes the client's connection, and the client with it if nothing else is known of it.
    pub(super) fn detach(&mut self, client_id: &str) -> Option<Attached> {
        let before = self.by_id.get_mut(client_id)?.attached.take();
        self.uncount(before.as_ref());
        self.forget_if_idle(client_id);
        before
    }

    fn uncount(&mut self, before: Option<&Attached>) {
        self.attached_count -= usize::from(before.is_some());
        self.attached_session_count -= usize::from(before.is_some_and(|before| before.is_persistent));
        if let Some(before) = before {
            self.attached_by_host.remove(&before.host);
        }
    }

    pub(super) fn pending(&mut self, client_id: &str) -> Option<&mut PendingAttach> {
        self.by_id.get_mut(client_id)?.pending.as_deref_mut()
    }

    /// The attach that is under way, if it is the one of `ticket`.
    pub(super) fn pending_of(&mut self, client_id: &str, ticket: Ticket) -> Option<&mut PendingAttach> {
        self.pending(client_id).filter(|pending| pending.ticket == ticket)
    }

    /// Begins an attach. The client's connection no longer counts as attached; it is kept with the attach until its
    /// host has reported its end.
    pub(super) fn begin(&mut self, attach: WaitingAttach) -> Option<&Attached> {
        let WaitingAttach { ticket, request, .. } = attach;
        let replaced = self.by_id.get_mut(&request.client_id).and_then(|client| client.attached.take());
        self.uncount(replaced.as_ref());
        let client = self.by_id.entry(request.client_id.clone()).or_default();
        let pending =
            client.pending.insert(Box::new(PendingAttach { ticket, request, replaced, granted: None }));
        pending.replaced.as_ref()
    }

    /// Queues an attach behind the one that is under way. Returns the one to refuse, if too many wait.
    pub(super) fn wait(&mut self, attach: WaitingAttach) -> Option<WaitingAttach> {
        let client = self.by_id.entry(attach.request.client_id.clone()).or_default();
        client.waiting.push_back(attach);
        if client.waiting.len() > WAITING_MAX { client.waiting.pop_front() } else { None }
    }

    /// Ends the attach that is under way; returns those that waited for it, in order.
    pub(super) fn end(&mut self, client_id: &str) -> VecDeque<WaitingAttach> {
        let Some(client) = self.by_id.get_mut(client_id) else { return VecDeque::new() };
        client.pending = None;
        let waiting = std::mem::take(&mut client.waiting);
        self.forget_if_idle(client_id);
        waiting
    }

    /// Takes the connection that the attach under way replaces, if it is `connection`.
    pub(super) fn take_replaced(&mut self, client_id: &str, connection: ConnectionEpoch) -> Option<Attached> {
        self.pending(client_id)?.replaced.take_if(|replaced| replaced.is(connection))
    }

    fn forget_if_idle(&mut self, client_id: &str) {
        let is_idle = |client: &Client| {
            client.attached.is_none() && client.pending.is_none() && client.waiting.is_empty()
        };
        if self.by_id.get(client_id).is_some_and(|client| is_idle(client)) {
            self.by_id.remove(client_id);
            // Shrinks the map when most clients have gone, rarely enough to stay cheap.
            if self.by_id.len() < self.by_id.capacity() / 4 {
                self.by_id.shrink_to(self.by_id.len() * 2);
            }
        }
    }

    /// The ids of the attached clients that `is_meant` selects, sorted.
    pub(super) fn select(&self, is_meant: impl Fn(&ByteString, &Attached) -> bool) -> Vec<ByteString> {
        let picked = self.iter_attached().filter(|(client_id, attached)| is_meant(client_id, attached));
        let mut picked: Vec<ByteString> = picked.map(|(client_id, _)| client_id.clone()).collect();
        picked.sort_unstable();
        picked
    }

    /// The hosts of the attached clients.
    pub(super) fn hosts(&self) -> impl Iterator<Item = &Member> {
        self.attached_by_host.hosts()
    }

    #[allow(clippy::disallowed_methods, reason = "the caller sorts what it picks")]
    fn iter_attached(&self) -> impl Iterator<Item = (&ByteString, &Attached)> {
        self.by_id.iter().filter_map(|(client_id, client)| Some((client_id, client.attached.as_ref()?)))
    }
}
