//! The actions that the owner requests. The caller executes them in order.

use super::attach::{Conflict, WaitingAttach};
use super::wills::DueWill;
use crate::attach::group::GroupPath;
use crate::attach::{ConnectionEpoch, Deliver, OwnerError, OwnerReply, QueueId, ReceiverId, Release};
use crate::member::{Member, OwnerEpoch};
use crate::packet::PacketId;
use crate::partition::Partition;
use crate::queue::partition::QueueSlot;
use crate::queue::partition::inspect::Remainder;
use crate::routes::AwaitedBrokers;
use crate::session::in_flight::IncomingPublish;
use crate::state::key::StateKey;
use crate::topic::{SharedFilter, TopicFilter};
use bytes::Bytes;
use bytestring::ByteString;
use std::collections::{BTreeMap, VecDeque};

/// Identifies a request among all that one owner was handed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// For an announcement that nobody waits for.
pub(super) const NO_WAITER: Ticket = Ticket(u64::MAX);

/// One thing to do.
#[derive(Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the types of the fields say what they are")]
pub enum Effect {
    /// Answer a request. Nothing depends on whether somebody still waits for the answer.
    Answer { ticket: Ticket, answer: Result<OwnerReply, OwnerError> },
    /// Answer a request of this client, then call [`Owner::handle_confirmed`](super::Owner::handle_confirmed) at once
    /// with whether somebody still waited: a connection that was granted to nobody ends.
    Confirm { ticket: Ticket, client_id: ByteString, reply: OwnerReply },
    /// Start an attach again that had to wait: hand it to [`Owner::handle_attach`](super::Owner::handle_attach) if
    /// somebody still waits for its answer, else drop it.
    Retry(Box<WaitingAttach>),
    /// Check whether the user of a session was removed, and call
    /// [`Owner::handle_conflict`](super::Owner::handle_conflict) at once.
    Conflict(Box<Conflict>),
    /// Close a connection that a newer one replaces. `attach` names the request that waits until
    /// [`Owner::handle_taken_over`](super::Owner::handle_taken_over) is called.
    TakeOver { host: Member, client_id: ByteString, connection: ConnectionEpoch, attach: Option<Ticket> },
    /// Hand messages to the host of a session, if [`Owner::may_send`](super::Owner::may_send) allows it.
    Deliver { host: Member, deliver: Deliver },
    /// Tell a host that PUBRECs are stored, under the same condition.
    Release { host: Member, release: Release },
    /// Write or delete a key of the state with the next commit. Of several writes of one key the last one counts.
    Write { partition: Partition, key: StateKey, value: Option<Bytes> },
    /// Commit everything written so far, then call [`Owner::handle_committed`](super::Owner::handle_committed).
    AwaitCommit(AfterCommit),
    /// Make a commit due soon although nobody waits for it.
    StoreSoon,
    /// Ask where the log of a partition ends, for [`Owner::handle_log_end`](super::Owner::handle_log_end).
    /// With `is_exact`, a stale response would exclude acknowledged messages, so the end must be proven.
    FindLogEnd { ticket: Ticket, partition: Partition, is_exact: bool },
    /// Announce durable routes. [`Owner::handle_routed`](super::Owner::handle_routed) is told whether the awaited
    /// brokers have them.
    Announce { ticket: Ticket, partition: Partition, filters: Vec<TopicFilter>, awaited: AwaitedBrokers },
    /// Withdraw durable routes; nobody waits for it.
    Withdraw { partition: Partition, filters: Vec<TopicFilter> },
    /// Replace all durable routes of a partition, also of a refused one: publishers to its queues must learn that it is
    /// refused. Members that heard from an earlier owner ignore a lower epoch.
    SetRoutes { partition: Partition, epoch: OwnerEpoch, filters: Vec<TopicFilter> },
    /// Tell the router whether a group has a queue. A broker without peers serves the others from memory.
    SetGroupPath(SharedFilter, GroupPath),
    /// Find out which of these filters match retained messages that outlive this broker, for
    /// [`Owner::handle_retained`](super::Owner::handle_retained).
    FindRetained { ticket: Ticket, filters: Vec<TopicFilter> },
    /// Publish a will. If it has an attempt, tell
    /// [`Owner::handle_will_published`](super::Owner::handle_will_published) the outcome.
    PublishWill(Box<DueWill>),
    /// A will is dropped because too many wait for the log; for the log of the broker.
    WillDropped(ByteString),
    /// Count client events that newer ones have replaced.
    EventsDropped(usize),
    /// Fence these attempts of a client, and tell [`Owner::handle_searched`](super::Owner::handle_searched) where they are.
    Search { client_id: ByteString, attempts: Vec<IncomingPublish> },
    /// The queue got another receiver, lost the one it had, or is gone: a reader behind the head is at the wrong
    /// position.
    ResetReader { partition: Partition, slot: QueueSlot },
    /// Write this epoch back: the group is served with a higher one than its lease has.
    RaiseEpoch(OwnerEpoch),
    /// A session ended because its client stayed away too long; for log and metrics.
    SessionExpired(ByteString),
    /// Count the undelivered messages of a deleted queue.
    QueueDeleted(QueueId, QueueEnd, Remainder),
}

/// Why a queue was deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QueueEnd {
    /// The client or an administrator ended the session.
    SessionEnded,
    /// The Session Expiry Interval elapsed.
    SessionExpired,
    /// No member can return to the shared subscription.
    NoMember,
}

/// What continues when a commit is durable.
#[derive(Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the types of the fields say what they are")]
pub enum AfterCommit {
    /// The session of an attach is stored.
    Attach { client_id: ByteString, ticket: Ticket },
    /// A SUBSCRIBE or UNSUBSCRIBE is stored.
    Change(Ticket),
    /// The packet ids of QoS 2 deliveries are stored: the deliveries may leave.
    Deliver(Box<Deliver>),
    /// PUBRECs are stored: PUBRELs may leave.
    Release { queue: QueueId, packet_ids: Vec<PacketId> },
    /// What a request has changed is stored.
    Answer(Ticket, OwnerReply),
    /// It is stored that these attempts are abandoned: no owner believes their host any more.
    Abandoned { client_id: ByteString, attempts: Vec<IncomingPublish> },
    /// The attempts of the wills of these connections are stored.
    Wills(Vec<ReceiverId>),
    /// A round of client events is stored, with at least this epoch.
    ClientEvents(OwnerEpoch),
    /// The queue that a member joins is stored.
    Join(Ticket),
    /// Every frame that waited for a commit when the receivers of this host were restarted has been dropped.
    Restart(Member),
    /// The deletion of a session is stored.
    SessionEnd(ByteString),
    /// The end of a subscription with each of these routes is stored.
    Withdraw { partition: Partition, filters: Vec<TopicFilter> },
}

/// Effects for which memory is kept. A restart or a mass disconnect makes some for every client.
const KEPT_MAX: usize = 4_096;

/// Effects that wait to be carried out.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    effects: VecDeque<Effect>,
    /// Counts what needs a route besides the subscriptions in memory: changes in progress, and ends that are not stored.
    held_routes: BTreeMap<(Partition, TopicFilter), usize>,
}

impl Outbox {
    pub(super) fn push(&mut self, effect: Effect) {
        self.effects.push_back(effect);
    }

    pub(super) fn poll(&mut self) -> Option<Effect> {
        let effect = self.effects.pop_front();
        if self.effects.is_empty() && self.effects.capacity() > KEPT_MAX {
            self.effects = VecDeque::new();
        }
        effect
    }

    pub(super) fn answer(&mut self, ticket: Ticket, answer: Result<OwnerReply, OwnerError>) {
        self.push(Effect::Answer { ticket, answer });
    }

    pub(super) fn write(&mut self, partition: Partition, key: StateKey, value: Option<Bytes>) {
        self.push(Effect::Write { partition, key, value });
    }

    pub(super) fn hold_routes(&mut self, partition: Partition, filters: &[TopicFilter]) {
        filters
            .iter()
            .for_each(|filter| *self.held_routes.entry((partition, filter.clone())).or_default() += 1);
    }

    /// Returns whether that was the last hold on the route.
    pub(super) fn release_route(&mut self, partition: Partition, filter: &TopicFilter) -> bool {
        let others =
            self.held_routes.remove_entry(&(partition, filter.clone())).filter(|(_, holds)| *holds > 1);
        others.map(|(route, holds)| self.held_routes.insert(route, holds - 1)).is_none()
    }

    pub(super) fn held_routes(&self, partition: Partition) -> impl Iterator<Item = &TopicFilter> {
        self.held_routes.keys().filter(move |(of, _)| *of == partition).map(|(_, filter)| filter)
    }

    /// Holds the routes of ended subscriptions until the next commit. Before it, a new owner would resume these
    /// subscriptions, so publishers must append for them.
    pub(super) fn withdraw(&mut self, partition: Partition, filters: Vec<TopicFilter>) {
        if !filters.is_empty() {
            self.hold_routes(partition, &filters);
            self.push(Effect::AwaitCommit(AfterCommit::Withdraw { partition, filters }));
        }
    }
}
