//! Queues the SUBSCRIBE and UNSUBSCRIBE requests of persistent sessions. The requests of a client ID run one at a time,
//! in arrival order.

use super::effect::Ticket;
use super::partition::Applied;
use crate::attach::{ConnectionEpoch, QueueId, SubscribeRequest, SubscriptionReasons, UnsubscribeRequest};
use crate::packet::ReasonCode;
use crate::partition::Partition;
use bytestring::ByteString;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::hash::BuildHasher;

/// Changes of one client id that wait for each other.
const WAITING_MAX: usize = 64;

/// The request of a host.
#[derive(Debug)]
pub(super) enum ChangeRequest {
    Subscribe(SubscribeRequest),
    Unsubscribe(UnsubscribeRequest),
}

impl ChangeRequest {
    pub(super) fn client_id(&self) -> &ByteString {
        match self {
            Self::Subscribe(request) => &request.client_id,
            Self::Unsubscribe(request) => &request.client_id,
        }
    }

    pub(super) fn connection(&self) -> ConnectionEpoch {
        match self {
            Self::Subscribe(request) => request.connection,
            Self::Unsubscribe(request) => request.connection,
        }
    }
}

/// A change that has not begun.
#[derive(Debug)]
pub(super) struct WaitingChange {
    pub(super) ticket: Ticket,
    pub(super) request: ChangeRequest,
}

/// A change under way. It is confirmed when its state is stored and all members have its routes.
#[derive(Debug)]
pub(super) struct Change {
    /// The session's queue, and its partition.
    pub(super) queue: QueueId,
    pub(super) partition: Partition,
    /// The request, until the end of the log is known.
    pub(super) request: Option<ChangeRequest>,
    /// One for each entry of the request.
    pub(super) reasons: SubscriptionReasons,
    /// Subscriptions that it has made: taken back when it fails.
    pub(super) applied: Vec<Applied>,
    pub(super) is_committed: bool,
    /// Whether all members have the routes; `None` until that is known.
    pub(super) is_routed: Option<bool>,
}

impl Change {
    /// Marks the subscriptions that `is_failed` names as failed, and takes them out.
    pub(super) fn fail(&mut self, is_failed: impl Fn(&Applied) -> bool) -> Vec<Applied> {
        let failed: Vec<_> = self.applied.extract_if(.., |applied| is_failed(applied)).collect();
        for applied in &failed {
            if let Some(reason) = self.reasons.get_mut(applied.entry) {
                *reason = ReasonCode::UNSPECIFIED_ERROR;
            }
        }
        failed
    }
}

/// All changes of the group.
#[derive(Debug)]
pub(super) struct Changes<S> {
    under_way: BTreeMap<Ticket, Change>,
    /// Has an entry for every client id with a change under way.
    clients: HashMap<ByteString, ClientChanges, S>,
}

#[derive(Debug, Default)]
struct ClientChanges {
    waiting: VecDeque<WaitingChange>,
    is_superseded: bool,
}

/// The result of queuing a new change.
pub(super) enum Queued {
    /// It can begin.
    First(WaitingChange),
    /// It waits for another one.
    Waiting,
    /// Too many wait.
    Full(Ticket),
}

impl<S: BuildHasher> Changes<S> {
    pub(super) fn new(hasher: S) -> Self {
        Self { under_way: BTreeMap::new(), clients: HashMap::with_hasher(hasher) }
    }

    pub(super) fn queue(&mut self, change: WaitingChange) -> Queued {
        let client_id = change.request.client_id();
        match self.clients.get_mut(client_id).map(|client| &mut client.waiting) {
            Some(waiting) if waiting.len() >= WAITING_MAX => Queued::Full(change.ticket),
            Some(waiting) => {
                waiting.push_back(change);
                Queued::Waiting
            }
            None => {
                self.clients.insert(client_id.clone(), ClientChanges::default());
                Queued::First(change)
            }
        }
    }

    pub(super) fn begin(&mut self, ticket: Ticket, change: Change) {
        self.under_way.insert(ticket, change);
    }

    pub(super) fn get(&mut self, ticket: Ticket) -> Option<&mut Change> {
        self.under_way.get_mut(&ticket)
    }

    pub(super) fn end(&mut self, ticket: Ticket) -> Option<Change> {
        self.under_way.remove(&ticket)
    }

    /// The next change of a client whose previous one is over.
    pub(super) fn next(&mut self, client_id: &str) -> Option<WaitingChange> {
        let client = self.clients.get_mut(client_id)?;
        client.is_superseded = false;
        let next = client.waiting.pop_front();
        if next.is_none() {
            self.clients.remove(client_id);
        }
        next
    }

    /// A new connection has received the subscriptions. The change in progress may no longer apply or undo anything.
    pub(super) fn supersede(&mut self, client_id: &str) {
        if let Some(client) = self.clients.get_mut(client_id) {
            client.is_superseded = true;
        }
    }

    pub(super) fn is_superseded(&self, ticket: Ticket) -> bool {
        let client = self.under_way.get(&ticket).and_then(|change| self.clients.get(&change.queue.name));
        client.is_some_and(|client| client.is_superseded)
    }
}
