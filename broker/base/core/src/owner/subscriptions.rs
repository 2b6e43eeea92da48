//! Queues the SUBSCRIBE and UNSUBSCRIBE requests of persistent sessions. The requests of a client ID run one at a time,
//! in arrival order.

use super::effect::Ticket;

use crate::attach::{
    ConnectionEpoch, QueueId, StoredSubscription, SubscribeRequest, SubscriptionReasons, UnsubscribeRequest,
};

use crate::partition::{Offset, Partition};
use crate::topic::{SubscriptionTarget, TopicFilter};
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

    /// The subscriptions to add, and those to end.
    pub(super) fn entries(&self) -> (&[StoredSubscription], &[SubscriptionTarget]) {
        match self {
            Self::Subscribe(request) => (&request.subscriptions, &[]),
            Self::Unsubscribe(request) => (&[], &request.targets),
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

/// A change under way.
#[derive(Debug)]
pub(super) struct Change {
    /// The session's queue, and its partition.
    pub(super) queue: QueueId,
    pub(super) partition: Partition,
    pub(super) request: ChangeRequest,
    /// The routes that it has announced. It holds them until it ends.
    pub(super) routes: Vec<TopicFilter>,
    pub(super) is_routed: bool,
    pub(super) log_end: Option<Offset>,
    /// One for each entry of the request, once it is applied.
    pub(super) reasons: SubscriptionReasons,
}

/// All changes of the group.
#[derive(Debug)]
pub(super) struct Changes<S> {
    under_way: BTreeMap<Ticket, Change>,
    /// Has an entry for every client id with a change under way.
    clients: HashMap<ByteString, VecDeque<WaitingChange>, S>,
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
        match self.clients.get_mut(client_id) {
            Some(waiting) if waiting.len() >= WAITING_MAX => Queued::Full(change.ticket),
            Some(waiting) => {
                waiting.push_back(change);
                Queued::Waiting
            }
            None => {
                self.clients.insert(client_id.clone(), VecDeque::new());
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
        let next = self.clients.get_mut(client_id)?.pop_front();
        if next.is_none() {
            self.clients.remove(client_id);
        }
        next
    }
}
