//! Orders the connect and disconnect events of clients. See `docs/decisions/0058-store-last-event-of-each-client.md`.
//!
//! An event is published after a commit has stored it or a later event of its client. The next owner compares these
//! records with the connections that the hosts report, and publishes the difference.

mod limit;
mod record;

pub use record::RECORD_CONNECTION;

use super::effect::{AfterCommit, Effect, Outbox};
use super::wills::LeftWill;
use crate::attach::{AttachRequest, ClientIdentity, ConnectionEpoch};
use crate::member::OwnerEpoch;
use crate::partition::{Partition, Partitioning, QueueKind};
use crate::time::Now;
use bytestring::ByteString;
use limit::{SharedLimit, tenant_of};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// The first level of the topics.
const PREFIX: &str = "$events";
/// For all partition groups together. Above it, each client keeps only its newest event.
const QUEUED_MAX: usize = 200_000;
/// The clients of one partition group whose events are being published.
const PUBLISHING_MAX: usize = 2_048;
/// Within this time, hosts repeat the ends that the previous owner has not stored. They have the reasons.
const ENDS_WAIT_MS: u64 = 3_000;
/// The times of a client with several events per millisecond get ahead of the clock. At this limit, they repeat.
const LEAD_MS_MAX: u64 = 100;
pub(super) const TAKEN_OVER: ByteString = ByteString::from_static("session_taken_over");
pub(super) const BROKER_LOST: ByteString = ByteString::from_static("broker_lost");
const SHUTTING_DOWN: ByteString = ByteString::from_static("server_shutting_down");

/// Whether a topic or filter is below `$events`, for any tenant.
#[must_use]
pub fn is_event_topic(topic: &str) -> bool {
    crate::tenant::unprefixed(topic)
        .strip_prefix(PREFIX)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientEvent {
    pub connection: ConnectionEpoch,
    pub identity: Arc<ClientIdentity>,
    /// By the owner's clock. The time of CONNECT would precede the end of a connection that is taken over.
    pub time_ms: u64,
    /// `None` if the client has connected.
    pub reason: Option<ByteString>,
}

impl ClientEvent {
    /// A time that sorts this event after `previous`. A repeated event keeps its time.
    fn time_after(&self, previous: &Self) -> u64 {
        if self.connection == previous.connection && self.reason == previous.reason {
            return previous.time_ms;
        }
        self.time_ms.max(previous.time_ms + u64::from(previous.time_ms < self.time_ms + LEAD_MS_MAX))
    }
}

/// The events of one client to publish now, in order.
#[derive(Debug, PartialEq, Eq)]
pub struct DueEvents {
    pub client_id: ByteString,
    /// The epoch and the number of the first event order all events of the client.
    pub epoch: OwnerEpoch,
    pub number: u64,
    pub events: Vec<ClientEvent>,
}

#[derive(Debug)]
struct Client {
    last: ClientEvent,
    /// Each with the round whose commit must precede it.
    queue: VecDeque<(u64, ClientEvent)>,
    is_publishing: bool,
    is_written: bool,
    /// Consumers may have a `connected` event, so they need the `disconnected` event.
    may_be_announced: bool,
}

/// The client events of one partition group.
#[derive(Debug)]
pub struct ClientEvents {
    partitioning: Partitioning,
    has_peers: bool,
    clients: BTreeMap<ByteString, Client>,
    /// The stored connections that no host has reported, each with whether its event was published.
    unlisted: BTreeMap<ByteString, bool>,
    unlisted_until_ms: u64,
    changed: BTreeMap<Partition, BTreeSet<ByteString>>,
    /// The clients with events in the current round, in the round that is being committed, and in earlier rounds.
    open: BTreeSet<ByteString>,
    committing: BTreeSet<ByteString>,
    /// By tenant.
    ready: BTreeMap<String, BTreeSet<ByteString>>,
    round: u64,
    /// The last committed round, and an epoch that its commit has stored.
    committed: (u64, OwnerEpoch),
    queued: SharedLimit,
    publishing: SharedLimit,
    number: u64,
    dropped: usize,
    /// Records have changed because events were published.
    has_finished: bool,
}

impl ClientEvents {
    pub(super) fn new(partitioning: Partitioning, has_peers: bool) -> Self {
        let (clients, unlisted, changed, open, committing, ready) = Default::default();
        let (unlisted_until_ms, number, dropped) = Default::default();
        Self {
            partitioning,
            has_peers,
            clients,
            unlisted,
            unlisted_until_ms,
            changed,
            open,
            committing,
            ready,
            round: 1,
            committed: (0, OwnerEpoch(0)),
            queued: SharedLimit::new(QUEUED_MAX / usize::from(partitioning.group_count())),
            publishing: SharedLimit::new(PUBLISHING_MAX),
            number,
            dropped,
            has_finished: false,
        }
    }

    /// A connection was granted, or a host has reported it to this owner.
    pub(super) fn connect(&mut self, request: &AttachRequest, connection: ConnectionEpoch, now_ms: u64) {
        let client_id = &request.client_id;
        if let Some(last) = self.clients.get(client_id).map(|client| client.last.connection) {
            let was_published = self.unlisted.remove(client_id);
            if last != connection {
                self.disconnect(
                    client_id,
                    last,
                    Some(if was_published.is_some() { BROKER_LOST } else { TAKEN_OVER }),
                    now_ms,
                );
            } else if was_published == Some(true) {
                return;
            }
        }
        if let Some(identity) = request.identity.clone() {
            self.add(client_id, ClientEvent { connection, identity, time_ms: now_ms, reason: None });
        }
    }

    /// Only the first report of an end counts.
    pub(super) fn disconnect(
        &mut self,
        client_id: &ByteString,
        connection: ConnectionEpoch,
        reason: Option<ByteString>,
        time_ms: u64,
    ) {
        let last = self.clients.get(client_id).map(|client| &client.last);
        let Some(last) = last.filter(|last| last.connection == connection && last.reason.is_none()) else {
            return;
        };
        let event = ClientEvent {
            time_ms,
            reason: reason.or(Some(ByteString::from_static("connection_lost"))),
            ..last.clone()
        };
        self.unlisted.remove(client_id);
        self.add(client_id, event);
    }

    /// Ends all connections, because all brokers stop. No owner is left to receive the reports of the hosts, so the next
    /// one would count the connections as lost.
    pub fn handle_cluster_shutdown(&mut self, now_ms: u64) {
        let open = self.clients.iter().map(|(client_id, client)| (client_id.clone(), client.last.connection));
        for (client_id, connection) in Vec::from_iter(open) {
            self.disconnect(&client_id, connection, Some(SHUTTING_DOWN), now_ms);
        }
    }

    fn add(&mut self, client_id: &ByteString, mut event: ClientEvent) {
        let client = self.clients.entry(client_id.clone()).or_insert_with(|| Client::new(event.clone()));
        event.time_ms = event.time_after(&client.last);
        let tenant = tenant_of(client_id);
        if self.queued.is_reached(tenant) {
            let is_unseen = !client.may_be_announced && event.reason.is_some();
            self.dropped += client.queue.len() + usize::from(is_unseen);
            self.queued.release(tenant, std::mem::take(&mut client.queue).len());
            if is_unseen {
                return self.remove(client_id);
            }
        }
        client.last = event.clone();
        client.queue.push_back((self.round, event));
        self.queued.acquire(tenant, 1);
        self.open.insert(client_id.clone());
        self.changed_beside(client_id).insert(client_id.clone());
    }

    fn remove(&mut self, client_id: &ByteString) {
        for names in self.ready.get_mut(tenant_of(client_id)).into_iter().chain([&mut self.open]) {
            names.remove(client_id);
        }
        // Nothing is stored of a client that comes and goes during an outage of the store.
        let is_written = self.clients.remove(client_id).is_some_and(|client| client.is_written);
        let changed = self.changed_beside(client_id);
        if is_written {
            changed.insert(client_id.clone())
        } else {
            changed.remove(client_id)
        };
    }

    fn changed_beside(&mut self, client_id: &str) -> &mut BTreeSet<ByteString> {
        self.changed.entry(self.partitioning.partition_of(QueueKind::Session, client_id)).or_default()
    }

    /// Takes a record of the previous owner. This owner has published nothing yet.
    pub(super) fn restore(&mut self, left: LeftWill, now: Now) {
        let client_id = left.session.name.clone();
        let Ok((stored, is_published)) = record::decode(left) else { return };
        self.unlisted_until_ms = now.monotonic_ms + if self.has_peers { ENDS_WAIT_MS } else { 0 };
        let restored = Client { is_written: true, may_be_announced: true, ..Client::new(stored.clone()) };
        let mut later =
            self.clients.insert(client_id.clone(), restored).map(|client| client.queue).unwrap_or_default();
        self.queued.release(tenant_of(&client_id), later.len());
        match later.front() {
            Some((_, next)) if next.connection == stored.connection => {
                drop(later.pop_front_if(|(_, next)| is_published && next.reason.is_none()))
            }
            _ if stored.reason.is_some() => self.add(&client_id, stored),
            Some(_) => self.disconnect(&client_id, stored.connection, Some(BROKER_LOST), now.unix_ms),
            None => drop(self.unlisted.insert(client_id.clone(), is_published)),
        }
        later.into_iter().for_each(|(_, event)| self.add(&client_id, event));
    }

    /// Whether [`Self::handle_timeout`] has work.
    pub(super) fn is_waiting(&self) -> bool {
        !self.open.is_empty() || !self.unlisted.is_empty() || self.has_finished || self.dropped > 0
    }

    /// Starts the commit of a round. Unless `has_heard_all`, an unreachable host may have the unlisted connections.
    pub(super) fn handle_timeout(
        &mut self,
        epoch: OwnerEpoch,
        has_heard_all: bool,
        now: Now,
        outbox: &mut Outbox,
    ) {
        if has_heard_all && now.monotonic_ms >= self.unlisted_until_ms {
            for client_id in Vec::from_iter(self.unlisted.keys().take(PUBLISHING_MAX).cloned()) {
                self.disconnect(
                    &client_id,
                    self.clients[&client_id].last.connection,
                    Some(BROKER_LOST),
                    now.unix_ms,
                );
            }
        }
        if self.committing.is_empty() && !self.open.is_empty() {
            self.committing = std::mem::take(&mut self.open);
            outbox.push(Effect::AwaitCommit(AfterCommit::ClientEvents(epoch)));
            self.round += 1;
        }
        if std::mem::take(&mut self.has_finished) {
            outbox.push(Effect::StoreSoon);
        }
        if self.dropped > 0 {
            outbox.push(Effect::EventsDropped(std::mem::take(&mut self.dropped)));
        }
    }

    pub(super) fn handle_committed(&mut self, epoch: OwnerEpoch) {
        self.committed = (self.round - 1, epoch);
        for client_id in std::mem::take(&mut self.committing) {
            if self.clients.contains_key(&client_id) {
                self.set_ready(client_id);
            }
        }
    }

    fn set_ready(&mut self, client_id: ByteString) {
        self.ready.entry(tenant_of(&client_id).to_owned()).or_default().insert(client_id);
    }

    /// The next client of a tenant that is below its limit.
    fn pop_ready(&mut self) -> Option<ByteString> {
        let mut allowed = self.ready.iter_mut().filter(|(tenant, _)| !self.publishing.is_reached(tenant));
        let next = allowed.find_map(|(_, clients)| clients.pop_first());
        if next.is_none() {
            self.ready.retain(|_, clients| !clients.is_empty());
        }
        next
    }

    /// The caller publishes them, and then calls [`Self::handle_published`].
    pub fn poll_due(&mut self) -> Option<DueEvents> {
        let (committed, epoch) = self.committed;
        while let Some(client_id) = self.pop_ready() {
            let Some(client) = self.clients.get_mut(&client_id).filter(|client| !client.is_publishing) else {
                continue;
            };
            let due = std::iter::from_fn(|| client.queue.pop_front_if(|(round, _)| *round <= committed));
            let events: Vec<_> = due.map(|(_, event)| event).take(16).collect();
            if !events.is_empty() {
                (client.is_publishing, client.may_be_announced) = (true, true);
                self.publishing.acquire(tenant_of(&client_id), 1);
                self.queued.release(tenant_of(&client_id), events.len());
                self.number += events.len() as u64;
                return Some(DueEvents {
                    client_id,
                    epoch,
                    number: self.number - events.len() as u64,
                    events,
                });
            }
        }
        None
    }

    pub fn handle_published(&mut self, client_id: ByteString) {
        self.publishing.release(tenant_of(&client_id), 1);
        self.has_finished = true;
        let Some(client) = self.clients.get_mut(&client_id) else { return };
        client.is_publishing = false;
        if !client.queue.is_empty() {
            self.set_ready(client_id);
        } else if client.last.reason.is_some() {
            self.remove(&client_id);
        } else {
            client.queue.shrink_to_fit();
            self.changed_beside(&client_id).insert(client_id);
        }
    }

    /// Writes what has changed in a partition.
    pub(super) fn store(&mut self, partition: Partition, outbox: &mut Outbox) {
        for client_id in self.changed.remove(&partition).unwrap_or_default() {
            let value = self.clients.get_mut(&client_id).map(|client| {
                client.is_written = true;
                record::encode(&client.last, client.queue.is_empty() && !client.is_publishing)
            });
            outbox.write(partition, record::key(client_id), value);
        }
    }
}

impl Client {
    fn new(last: ClientEvent) -> Self {
        Self {
            last,
            queue: VecDeque::new(),
            is_publishing: false,
            is_written: false,
            may_be_announced: false,
        }
    }
}

#[cfg(test)]
mod tests;
