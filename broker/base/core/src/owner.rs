//! The owner of one partition group, without I/O. It tracks connected clients and sessions, and their pending attaches,
//! subscriptions, deliveries, QoS 2 exchanges and wills.
//!
//! The caller passes host requests, host reports and the results of effects to `handle_*`. After each call, it collects
//! all effects with [`Owner::poll_effect`] and executes them in order.
//!
//! | Type | State |
//! |---|---|
//! | [`Clients`] | Connected clients |
//! | [`OwnedPartition`] | The queues and sessions of a partition |
//! | [`Changes`] | Pending subscription changes |
//! | [`Wills`] | Wills |
//! | [`ClientEvents`] | Unpublished client events |
//! | [`Groups`] | Shared subscriptions |
//! | [`Reattachment`] | The hosts that have reported after a change of owner |
//!
//! Each operation that involves several of these types has its own module: [`attach`], [`reattach`], [`subscribe`],
//! [`join`], [`publishes`] and [`deliver`].

pub mod attach;
pub mod deliver;
pub mod discards;
pub mod effect;
pub mod events;
pub mod numbering;
pub mod partition;
pub mod prepared;
pub mod readmit;
pub mod reattach;
pub mod search;
pub mod sessions;
pub mod status;
pub mod stored;
pub mod subscribe;
pub mod tenants;
pub mod wills;

mod clients;
mod exchanges;
mod groups;
mod host_counts;
mod host_links;
mod join;
#[cfg(test)]
mod model_tests;
mod publishes;
mod retained_due;
mod subscriptions;
#[cfg(test)]
mod tests;

use crate::attach::{OwnerNotice, OwnerRequest, SessionNumber};
use crate::member::{Incarnation, Member, OwnerEpoch};
use crate::partition::{Partition, Partitioning, QueueKind};
use crate::session::in_flight::InFlight;
use crate::state::key::StateKey;
use crate::time::Now;
use attach::WaitingAttach;
use bytes::Bytes;
use bytestring::ByteString;
use clients::Clients;
use discards::Discards;
use effect::{AfterCommit, Effect, Outbox, QueueEnd, Ticket};
use events::ClientEvents;
use groups::Groups;
use host_links::HostLinks;
use numbering::Numbering;
use partition::OwnedPartition;
use partition::store::Counts;
use reattach::Reattachment;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::BuildHasher;
use stored::LoadedGroup;
use subscriptions::{ChangeRequest, Changes};
use wills::Wills;

/// Sessions ended in one pass; a session that is over is not resumed, ended or not.
const EXPIRED_MAX: usize = 256;

/// Bounds that the owner enforces.
#[derive(Debug, Clone, Copy)]
pub struct OwnerLimits {
    /// Subscriptions of one persistent session.
    pub subscriptions: usize,
    /// Longest key that the state takes.
    pub key_bytes: usize,
    /// Hosts may be other brokers, whose appends go on when this one is gone, or the other way round.
    pub has_peers: bool,
}

/// How many clients and sessions there are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct OwnerCounts {
    /// Clients attached, those with clean sessions too.
    pub attached: usize,
    /// Of these, those with persistent sessions.
    pub attached_sessions: usize,
    /// Persistent sessions.
    pub sessions: usize,
}

/// Whether the queues are there.
#[derive(Debug)]
enum Queues<S> {
    /// Log or state is still loading, or unavailable.
    Loading,
    /// The state is damaged: the queues are not served.
    Refused,
    /// Served. A refused partition is among them and says so.
    Loaded(BTreeMap<Partition, OwnedPartition<S>>),
}

impl<S: BuildHasher + Clone> Queues<S> {
    /// The partition, if it is served.
    fn served(&mut self, partition: Partition) -> Option<&mut OwnedPartition<S>> {
        match self {
            Self::Loaded(partitions) => partitions.get_mut(&partition).filter(|queues| !queues.is_refused()),
            Self::Loading | Self::Refused => None,
        }
    }

    /// The partition, if what changes in it is stored.
    fn stored(&mut self, partition: Partition) -> Option<&mut OwnedPartition<S>> {
        match self {
            Self::Loaded(partitions) => partitions.get_mut(&partition).filter(|queues| queues.is_stored()),
            Self::Loading | Self::Refused => None,
        }
    }

    /// All partitions that are served.
    fn all_served(&mut self) -> impl Iterator<Item = &mut OwnedPartition<S>> {
        let partitions = match self {
            Self::Loaded(partitions) => Some(partitions),
            Self::Loading | Self::Refused => None,
        };
        partitions.into_iter().flat_map(BTreeMap::values_mut).filter(|queues| !queues.is_refused())
    }
}

/// The owner of one partition group.
#[derive(Debug)]
pub struct Owner<S> {
    partitioning: Partitioning,
    limits: OwnerLimits,
    numbering: Numbering,
    clients: Clients<S>,
    /// Attaches that wait for the state, or for hosts to re-attach.
    waiting: VecDeque<WaitingAttach>,
    /// The client IDs of the attaches that wait for the routes of their QoS 0 subscriptions.
    announcing: BTreeMap<Ticket, ByteString>,
    reattachment: Reattachment,
    links: HostLinks,
    discards: Discards,
    changes: Changes<S>,
    wills: Wills,
    pub events: ClientEvents,
    groups: Groups,
    /// Clients with QoS 2 publishes that were under way when the state was loaded, by host.
    left_publishers: BTreeMap<Incarnation, BTreeSet<ByteString>>,
    queues: Queues<S>,
    outbox: Outbox,
}

impl<S: BuildHasher + Clone> Owner<S> {
    /// Serves clean sessions at once, and everything else when the state is there. Clients choose the keys of its maps:
    /// `hasher` is seeded.
    #[must_use]
    pub fn new(
        partitioning: Partitioning,
        epoch: OwnerEpoch,
        limits: OwnerLimits,
        hasher: &S,
        now: Now,
    ) -> Self {
        Self {
            partitioning,
            limits,
            numbering: Numbering::new(epoch),
            clients: Clients::new(hasher.clone()),
            waiting: VecDeque::new(),
            announcing: BTreeMap::new(),
            reattachment: Reattachment::new(now),
            links: HostLinks::default(),
            discards: Discards::default(),
            changes: Changes::new(hasher.clone()),
            wills: Wills::new(partitioning, limits.has_peers, hasher.hash_one(epoch)),
            events: ClientEvents::new(partitioning, limits.has_peers),
            groups: Groups::default(),
            left_publishers: BTreeMap::new(),
            queues: Queues::Loading,
            outbox: Outbox::default(),
        }
    }

    /// The next thing to do.
    pub fn poll_effect(&mut self) -> Option<Effect> {
        self.outbox.poll()
    }

    /// Takes a request of a host. Its answer is an [`Effect::Answer`] or [`Effect::Confirm`] with the same ticket.
    pub fn handle_request(&mut self, ticket: Ticket, request: OwnerRequest, now: Now) {
        match request {
            OwnerRequest::Attach(request) => {
                self.handle_attach(WaitingAttach::new(ticket, request, now), now);
            }
            OwnerRequest::Subscribe(request) => {
                self.handle_change(ticket, ChangeRequest::Subscribe(request));
            }
            OwnerRequest::Unsubscribe(request) => {
                self.handle_change(ticket, ChangeRequest::Unsubscribe(request));
            }
            OwnerRequest::ExactlyOnce(request) => self.handle_exactly_once(ticket, request, now),
            OwnerRequest::Join(member) => self.handle_join(ticket, *member, now),
            OwnerRequest::Ends(ends) => self.handle_ends(ticket, ends, now),
            OwnerRequest::Reattach { host, attachments } => {
                self.handle_reattach(ticket, &host, attachments, now);
            }
        }
    }

    /// Takes what a host reports; in the order in which it was reported.
    pub fn handle_notice(&mut self, notice: OwnerNotice, now: Now) {
        match notice {
            OwnerNotice::Acked(acked) => self.handle_acked(&acked, now),
            OwnerNotice::Detach(detach) => self.handle_detach(detach, now),
            OwnerNotice::Member(member) => self.handle_member(*member, now),
            OwnerNotice::Leave(leave) => self.handle_leave(&leave, now),
        }
    }

    /// An [`Effect::Confirm`] was carried out; `is_received` if the host still waited for the response.
    pub fn handle_confirmed(&mut self, client_id: &ByteString, ticket: Ticket, is_received: bool, now: Now) {
        if self.clients.pending_of(client_id, ticket).is_some() {
            self.end_granted(client_id, is_received, now);
        }
    }

    /// A commit is durable that an [`Effect::AwaitCommit`] asked for.
    pub fn handle_committed(&mut self, after: AfterCommit) {
        match after {
            AfterCommit::Attach { client_id, ticket } => self.grant(&client_id, ticket),
            AfterCommit::Change(ticket) => self.handle_change_committed(ticket),
            AfterCommit::Deliver(deliver) => self.send_stored(*deliver),
            AfterCommit::Release { queue, packet_ids } => self.release(queue, packet_ids),
            AfterCommit::Answer(ticket, reply) => self.outbox.answer(ticket, Ok(reply)),
            AfterCommit::Abandoned { client_id, attempts } => {
                self.outbox.push(Effect::Search { client_id, attempts })
            }
            AfterCommit::Wills(marked) => self.wills.handle_marked(&marked, &mut self.outbox),
            AfterCommit::ClientEvents(epoch) => self.events.handle_committed(epoch),
            AfterCommit::Join(ticket) => self.handle_join_committed(ticket),
            AfterCommit::Restart(host) => self.links.end_restart(&host),
            AfterCommit::SessionEnd(client_id) => self.handle_end_stored(&client_id),
            AfterCommit::Withdraw { partition, filters } => self.release_routes(partition, filters),
        }
    }

    /// Log and state are there: serves the queues.
    pub fn handle_loaded(&mut self, loaded: LoadedGroup<S>, now: Now) {
        let LoadedGroup { epoch, partitions, wills, groups, refused: _ } = loaded;
        self.raise_epoch(epoch);
        if self.numbering.epoch > epoch {
            // Raised above the connections that hosts told of while the state was loading.
            self.outbox.push(Effect::StoreSoon);
        }
        self.queues = Queues::Loaded(partitions);
        self.announce_routes();
        self.discard_replaced_sessions();
        self.discard_remembered_sessions();
        self.bind_unbound(now);
        for left in wills {
            if left.connection == events::RECORD_CONNECTION {
                self.events.restore(left, now);
                continue;
            }
            let is_back = self.clients.attached(&left.session.name).is_some();
            self.wills.restore(left, is_back, now, &mut self.outbox);
        }
        self.wills.begin_reported(now, &mut self.outbox);
        self.restore_publishes();
        self.restore_groups(groups, now);
        self.end_lost_connections(now);
        self.resume_attaches(now);
        self.retry_waiting();
    }

    /// The state is damaged: the queues are not served, clean sessions are.
    pub fn handle_damaged(&mut self, now: Now) {
        self.queues = Queues::Refused;
        self.wills.handle_damaged(&mut self.outbox);
        self.bind_unbound(now);
        self.retry_waiting();
    }

    /// Looks at deadlines. Call it from time to time, at the latest when [`OwnedPartition::next_expiry_ms`] has passed.
    pub fn handle_timeout(&mut self, now: Now) {
        self.expire_waiting(now);
        self.wills.handle_timeout(self.reattachment.has_heard_all(), now, &mut self.outbox);
        if let Queues::Loaded(_) = self.queues {
            self.events.handle_timeout(
                self.numbering.epoch,
                self.reattachment.has_heard_all(),
                now,
                &mut self.outbox,
            );
        }
        self.resume_attaches(now);
        self.expire_groups(now);
        let mut left = EXPIRED_MAX;
        for queues in self.queues.all_served() {
            for client_id in queues.sessions.expired(now.unix_ms, left) {
                left -= 1;
                queues.end_session(&client_id, QueueEnd::SessionExpired, &mut self.outbox);
                self.outbox.push(Effect::SessionExpired(client_id));
            }
        }
    }

    /// In how many milliseconds the next will is due.
    #[must_use]
    pub fn next_will_in_ms(&self, now: Now) -> Option<u64> {
        self.wills.next_due_ms().map(|at_ms| at_ms.saturating_sub(now.monotonic_ms))
    }

    /// Whether requests wait for something that has a bound of its own.
    #[must_use]
    pub fn has_waiting(&self) -> bool {
        self.reattachment.is_open() || !self.waiting.is_empty() || self.events.is_waiting()
    }

    /// Hands `write` what changed of the queues of a partition since the last commit, and nothing to the effects: there
    /// may be thousands of cursors. All earlier effects must have been carried out, because the last write of a key
    /// counts. True when nothing is left to write.
    pub fn store_cursors(
        &mut self,
        partition: Partition,
        counts: Counts,
        write: impl FnMut(&StateKey, Option<Bytes>),
    ) -> bool {
        let queues = self.queues.stored(partition);
        queues.is_some_and(|queues| queues.store_cursors(counts, write))
    }

    /// Writes what is stored of the partition itself, last of all.
    pub fn store_partition(&mut self, partition: Partition) {
        if let Some(queues) = self.queues.stored(partition) {
            self.wills.store(partition, &mut self.outbox);
            self.events.store(partition, &mut self.outbox);
            queues.store_owner(self.numbering, &mut self.outbox);
        }
    }

    /// The epoch that the group is served with.
    #[must_use]
    pub fn epoch(&self) -> OwnerEpoch {
        self.numbering.epoch
    }

    /// How many clients and sessions there are.
    #[must_use]
    pub fn counts(&self) -> OwnerCounts {
        let sessions = match &self.queues {
            Queues::Loaded(partitions) => partitions.values().map(|queues| queues.sessions.len()).sum(),
            Queues::Loading | Queues::Refused => 0,
        };
        let attached = self.clients.attached_count();
        OwnerCounts { attached, attached_sessions: self.clients.attached_session_count(), sessions }
    }

    /// The hosts of attached clients, and of members of groups.
    #[must_use]
    pub fn hosts(&self) -> BTreeSet<&Member> {
        self.clients.hosts().chain(self.groups.hosts()).collect()
    }

    /// Changes the limit for new subscriptions of a persistent session. Existing subscriptions stay.
    pub fn set_subscriptions_max(&mut self, subscriptions: usize) {
        self.limits.subscriptions = subscriptions;
    }

    /// All partitions in order, also refused ones; none while the state is not there.
    pub fn partitions(&mut self) -> impl Iterator<Item = &mut OwnedPartition<S>> {
        let partitions = match &mut self.queues {
            Queues::Loaded(partitions) => Some(partitions),
            Queues::Loading | Queues::Refused => None,
        };
        partitions.into_iter().flat_map(BTreeMap::values_mut)
    }

    /// The partition, if it is served.
    pub fn served(&mut self, partition: Partition) -> Option<&mut OwnedPartition<S>> {
        self.queues.served(partition)
    }

    fn partition_of(&self, client_id: &str) -> Partition {
        self.partitioning.partition_of(QueueKind::Session, client_id)
    }

    fn raise_epoch(&mut self, epoch: OwnerEpoch) {
        if epoch > self.numbering.epoch {
            self.numbering.epoch = epoch;
            self.outbox.push(Effect::RaiseEpoch(epoch));
            self.announce_routes();
        }
    }

    fn announce_routes(&mut self) {
        let Queues::Loaded(partitions) = &mut self.queues else { return };
        for (partition, queues) in partitions {
            let (partition, epoch) = (*partition, self.numbering.epoch);
            let mut filters = queues.prepared_routes.take().unwrap_or_else(|| queues.queues.routes());
            filters.extend(
                self.outbox.held_routes(partition).filter(|held| !queues.queues.has_route(held)).cloned(),
            );
            self.outbox.push(Effect::SetRoutes { partition, epoch, filters });
        }
    }

    fn keep_in_flight(
        &mut self,
        client_id: &str,
        session: SessionNumber,
        in_flight: Option<Box<InFlight>>,
        now: Now,
    ) {
        let partition = self.partition_of(client_id);
        if let Some(queues) = self.queues.served(partition) {
            queues.keep_in_flight(client_id, session, in_flight, now.unix_ms, &mut self.outbox);
        }
    }
}
