//! The owner's state of one partition: queues, sessions, and subscriptions with pending retained messages. A session
//! and its queue are created, resumed and deleted together.

mod deliver;
mod moved;
mod refusal;
pub mod store;
mod subscribe;

use super::effect::{AfterCommit, Effect, NO_WAITER, Outbox, QueueEnd};
use super::numbering::Numbering;
use super::retained_due::RetainedDues;
use super::sessions::{Session, Sessions};
use crate::attach::{AttachGrant, AttachRequest, ConnectionEpoch, QueueId, SessionLifetime, SessionNumber};
use crate::fence::Fences;
use crate::message::Message;
use crate::moved::MovedBlocks;
use crate::packet::PacketId;
use crate::partition::{Offset, Partition, QueueKind};
use crate::queue::denials::OfflineAcl;
use crate::queue::limits::QueueLimits;
use crate::queue::partition::{PartitionQueues, QueueSlot};
use crate::queue::progress::ReceiverStart;
use crate::routes::AwaitedBrokers;
use crate::session::in_flight::InFlight;
use crate::session::streams::stream_of;
use crate::state::key::StateKey;
use crate::state::meta::SessionMeta;
use crate::state::value::{PartitionOwner, RecordIdentity};
use crate::topic::TopicFilter;
use bytestring::ByteString;
use refusal::Availability;
use std::hash::BuildHasher;
use std::sync::Arc;

/// One partition of the group.
#[derive(Debug)]
pub struct OwnedPartition<S> {
    partition: Partition,
    /// The queues. The shell offers them the records that it reads.
    pub queues: PartitionQueues<S>,
    /// The shell shows them each record before the queues.
    pub fences: Fences,
    /// Its changes are stored with the next commit that has all cursors.
    moved: MovedBlocks,
    /// Set by the shell if the broker can check offline sessions.
    pub acl: Option<Arc<dyn OfflineAcl>>,
    /// Set by the shell if clients can authenticate as users.
    pub has_users: bool,
    /// The last record that was read. The shell sets it.
    pub last_record: Option<RecordIdentity>,
    pub(super) sessions: Sessions<S>,
    pub(super) retained_dues: RetainedDues,
    /// The routes of the queues, if a preparation has computed them. Taken when the partition is first served.
    pub(super) prepared_routes: Option<Vec<TopicFilter>>,
    /// What is stored of the partition, as of the last commit begun.
    pub(super) stored: PartitionOwner,
    /// One past the highest offset that the state named when it was loaded.
    loaded_end: Offset,
    availability: Availability,
    /// The log has lost everything from here on, and nobody has accepted that yet.
    lost_from: Option<Offset>,
    /// Where the QoS 2 packet IDs of loaded sessions start. After a restore, a client can hold IDs that are not stored. The
    /// value is random, because a restore also repeats epochs.
    id_shift: u16,
}

/// What a client is granted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Granted {
    pub(super) grant: Box<AttachGrant>,
    /// Whether the session has a queue.
    pub(super) is_persistent: bool,
    /// The routes that the session has only while it is connected.
    pub(super) routes: Vec<TopicFilter>,
}

impl Granted {
    /// A session that begins with this connection.
    pub(super) fn new_session(numbering: &mut Numbering, is_persistent: bool) -> Self {
        let grant = AttachGrant {
            session: numbering.next_session(),
            connection: numbering.next_connection(),
            session_present: false,
            subscriptions: Vec::new(),
            discarded: Vec::new(),
            in_flight: None,
            is_unstored: false,
            may_be_new: false,
        };
        Self { grant: Box::new(grant), is_persistent, routes: Vec::new() }
    }
}

impl<S: BuildHasher + Clone> OwnedPartition<S> {
    pub(super) fn new(
        partition: Partition,
        stored: PartitionOwner,
        loaded_end: Offset,
        limits: QueueLimits,
        hasher: S,
    ) -> Self {
        let head = stored.processed.max(stored.trim_floor);
        Self {
            partition,
            id_shift: 0x400 + (hasher.hash_one(partition) % 0x7800) as u16,
            queues: PartitionQueues::new(head, hasher.clone()).with_limits(limits),
            sessions: Sessions::new(hasher),
            fences: Fences::default(),
            moved: MovedBlocks::default(),
            acl: None,
            has_users: false,
            last_record: stored.last_record,
            retained_dues: RetainedDues::default(),
            prepared_routes: None,
            stored,
            loaded_end,
            availability: Availability::Served,
            lost_from: stored.is_end_lost.then_some(stored.processed),
        }
    }

    #[must_use]
    pub fn number(&self) -> Partition {
        self.partition
    }

    /// One past the highest offset that the queues and what is stored of them name. The log has ended there or above,
    /// and uses no offset below for anything else. Looks at all queues.
    #[must_use]
    pub fn known_end(&self) -> Offset {
        self.loaded_end.max(self.queues.known_end())
    }

    /// What is stored of the partition, as of the last commit begun.
    #[must_use]
    pub fn stored(&self) -> &PartitionOwner {
        &self.stored
    }

    /// When the next session without connection ends, milliseconds since the Unix epoch.
    #[must_use]
    pub fn next_expiry_ms(&self) -> Option<u64> {
        self.sessions.next_deadline_ms()
    }

    /// [`PartitionQueues::handle_record`] with the ACL for offline sessions.
    pub fn handle_record(&mut self, offset: Offset, message: &Arc<Message>, now_ms: u64) -> usize {
        let Some(acl) = &self.acl else { return self.queues.handle_record(offset, message, now_ms) };
        let filter = |client_id: &ByteString| {
            Arc::clone(acl).filter(client_id, self.sessions.get(client_id)?.meta().user.as_ref())
        };
        self.queues.handle_filtered(offset, message, Some(&filter), now_ms)
    }

    /// Whether the request discards the stored session. An anonymous client can choose any client ID, so a user must not
    /// get its subscriptions and its backlog.
    pub(super) fn starts_clean(&self, request: &AttachRequest) -> bool {
        let is_anonymous =
            || self.sessions.get(&request.client_id).is_some_and(|session| session.meta().is_anonymous);
        request.clean_start || request.user.is_some() && is_anonymous()
    }

    /// Discards, resumes or creates the session, as the client asked.
    pub(super) fn open_session(
        &mut self,
        request: &AttachRequest,
        numbering: &mut Numbering,
        now_ms: u64,
        outbox: &mut Outbox,
    ) -> Granted {
        let client_id = &request.client_id;
        let mut discarded = Vec::new();
        if let Some(session) = self.sessions.get(client_id) {
            let starts_clean = self.starts_clean(request);
            if !starts_clean && !session.meta().is_expired(now_ms) {
                let connection = numbering.next_connection();
                let may_be_new = request.lifetime != SessionLifetime::Clean
                    && request
                        .connect_time_ms
                        .is_some_and(|time_ms| time_ms.get() <= session.meta().created_at_ms)
                    && session.in_flight.is_none()
                    && session.exactly_once.is_none();
                let mut granted = self.resume_session(request, connection, outbox);
                granted.grant.may_be_new = may_be_new && granted.grant.subscriptions.is_empty();
                return granted;
            }
            discarded = self.queues.subscriptions(session.slot).map(|all| all.in_force()).unwrap_or_default();
            discarded.retain(|one| stream_of(one.target.filter().as_str()).is_some());
            let end = if starts_clean { QueueEnd::SessionEnded } else { QueueEnd::SessionExpired };
            self.end_session(client_id, end, outbox);
        }
        let mut granted = Granted::new_session(numbering, request.lifetime != SessionLifetime::Clean);
        granted.grant.discarded = discarded;
        let SessionLifetime::Persistent { expiry_secs } = request.lifetime else { return granted };
        let id = QueueId { kind: QueueKind::Session, name: client_id.clone(), number: granted.grant.session };
        let meta = SessionMeta {
            expiry_secs,
            disconnected_at_ms: None,
            is_interrupted: false,
            user: request.user.clone(),
            // An imported session has no CONNECT, and is older than the authentication of this broker.
            is_anonymous: self.has_users && request.user.is_none() && request.connect_time_ms.is_some(),
            version: request.version,
            created_at_ms: request.connect_time_ms.map_or(now_ms, u64::from),
            connection: granted.grant.connection,
            will: None,
        };
        self.create_session(id, meta, outbox);
        granted
    }

    fn create_session(&mut self, id: QueueId, meta: SessionMeta, outbox: &mut Outbox) {
        let slot = self.queues.create(id.clone());
        self.queues.set_presence(slot, meta.presence());
        let cursor = self.queues.progress(slot).map(|progress| progress.stored().encode());
        outbox.write(self.partition, StateKey::Cursor { queue: id.clone() }, cursor);
        outbox.write(self.partition, StateKey::Meta { queue: id.clone() }, Some(meta.encode()));
        self.sessions.insert(Session::new(id, slot, meta));
    }

    fn resume_session(
        &mut self,
        request: &AttachRequest,
        connection: ConnectionEpoch,
        outbox: &mut Outbox,
    ) -> Granted {
        let client_id = &request.client_id;
        let mut grant = Box::new(AttachGrant {
            session: SessionNumber(0),
            connection,
            session_present: true,
            subscriptions: Vec::new(),
            discarded: Vec::new(),
            in_flight: None,
            is_unstored: false,
            may_be_new: false,
        });
        if let Some(session) = self.sessions.get(client_id) {
            let slot = session.slot;
            grant.session = session.id.number;
            grant.subscriptions =
                self.queues.subscriptions(slot).map(|all| all.in_force()).unwrap_or_default();
            grant.in_flight = session.granted_in_flight(connection);
            self.retained_dues.complete(slot, &mut grant.in_flight);
            if let (Some(in_flight), Some(progress)) = (&mut grant.in_flight, self.queues.progress(slot)) {
                // What is not delivered again needs no packet id.
                in_flight.outgoing.queue.retain(|sent| progress.is_open(sent.offset));
            }
        }
        let routes = self.change_meta(client_id, outbox, |meta| {
            // A clean connection that resumes: the session ends with it.
            meta.expiry_secs = request.lifetime.expiry_secs();
            (meta.disconnected_at_ms, meta.is_interrupted) = (None, false);
            meta.user.clone_from(&request.user);
            meta.version = request.version;
            meta.connection = connection;
            meta.will = None;
        });
        Granted { grant, is_persistent: true, routes }
    }

    /// Changes and writes the metadata of a session. Returns the routes that it has only while it is connected.
    fn change_meta(
        &mut self,
        client_id: &ByteString,
        outbox: &mut Outbox,
        change: impl FnOnce(&mut SessionMeta),
    ) -> Vec<TopicFilter> {
        let written = self.sessions.change_meta(client_id, change);
        let Some(((key, value), session)) = written.zip(self.sessions.get(client_id)) else {
            return Vec::new();
        };
        outbox.write(self.partition, key, Some(value));
        self.queues.set_presence(session.slot, session.meta().presence())
    }

    /// Ends a session at the request of its client or of an administrator.
    pub(super) fn delete_session(&mut self, client_id: &ByteString, outbox: &mut Outbox) {
        self.end_session(client_id, QueueEnd::SessionEnded, outbox);
    }

    /// Ends a session. Its state and its routes go with a commit that begins at once.
    pub(super) fn end_session(&mut self, client_id: &ByteString, end: QueueEnd, outbox: &mut Outbox) {
        let Some(session) = self.sessions.remove(client_id) else { return };
        let mut keys = session.exchange_keys();
        keys.push(StateKey::Meta { queue: session.id.clone() });
        self.delete_queue(&session.id, end, keys, outbox);
        self.sessions.note_end_unstored(client_id);
        outbox.push(Effect::AwaitCommit(AfterCommit::SessionEnd(client_id.clone())));
    }

    /// Deletes a queue, and `keys` with it.
    pub(super) fn delete_queue(
        &mut self,
        queue: &QueueId,
        end: QueueEnd,
        mut keys: Vec<StateKey>,
        outbox: &mut Outbox,
    ) {
        let (partition, Some(slot)) = (self.partition, self.queues.slot(queue)) else { return };
        let targets = self.queues.subscriptions(slot).into_iter().flat_map(|all| all.targets());
        let dues = self.retained_dues.remove_all(slot);
        keys.extend(targets.map(|(target, _)| StateKey::Subscription { queue: queue.clone(), target }));
        keys.extend(dues.into_iter().map(|filter| StateKey::RetainedDue { session: queue.clone(), filter }));
        keys.push(StateKey::Cursor { queue: queue.clone() });

        for key in keys {
            outbox.write(partition, key, None);
        }
        outbox.push(Effect::ResetReader { partition, slot });
        if let Some(remainder) = self.queues.remainder(slot) {
            outbox.push(Effect::QueueDeleted(queue.clone(), end, remainder));
        }
        outbox.withdraw(partition, self.queues.routes_of(slot).cloned().collect());
        self.queues.remove(slot);
    }

    /// Keeps what a session continues with when its client returns. `None`: the connection had not begun, so what was
    /// granted to it still holds.
    pub(super) fn keep_in_flight(
        &mut self,
        client_id: &str,
        number: SessionNumber,
        in_flight: Option<Box<InFlight>>,
        now_ms: u64,
        outbox: &mut Outbox,
    ) {
        let Some(mut in_flight) = in_flight else { return };
        let session = self.sessions.get_mut(client_id).filter(|session| session.id.number == number);
        let Some(session) = session else { return };
        for (key, value) in session.settle_incoming(&in_flight.received) {
            outbox.write(self.partition, key, value);
        }
        if let Some(message) = session.take_rejected(&mut in_flight) {
            self.queues.drop_rejected_live(session.slot, &message);
        }
        let unreceived = |id: &PacketId| session.exactly_once.as_ref()?.unreceived_offset(*id);
        let missed: Vec<_> = in_flight.outgoing.released.iter().filter_map(unreceived).collect();
        let unused = session.unused_host_ids(&in_flight.outgoing);
        for (key, value) in session.advance_outgoing(self.partition, &[], &[], &unused).0 {
            outbox.write(self.partition, key, value);
        }
        session.in_flight = (!in_flight.is_empty()).then_some(in_flight);
        session.is_restored = false;
        if !missed.is_empty() {
            // Otherwise these messages are sent again, and the PUBRELs of later messages overtake them.
            let (slot, receiver) = (session.slot, self.queues.receiver(session.slot, 0).cloned());
            self.queues.handle_done(slot, &missed, receiver.as_ref(), now_ms);
            self.end_exchanges(slot, &[], &missed, &[], outbox);
        }
    }

    /// The connection of a persistent session ended: the session lives on without it, as long as it may.
    pub(super) fn end_connection(
        &mut self,
        client_id: &ByteString,
        expiry_secs: Option<u32>,
        is_interrupted: bool,
        now_ms: u64,
        outbox: &mut Outbox,
    ) {
        self.stop_delivery(client_id, outbox);
        let routes = self.change_meta(client_id, outbox, |meta| {
            (meta.disconnected_at_ms, meta.is_interrupted) = (Some(now_ms), is_interrupted);
            meta.expiry_secs = expiry_secs.unwrap_or(meta.expiry_secs);
        });
        outbox.withdraw(self.partition, routes);
        if self.sessions.get(client_id).is_some_and(|session| session.meta().is_expired(now_ms)) {
            self.delete_session(client_id, outbox);
        }
    }

    /// The connection of a session continues under this owner. False if the session is gone, or has had a newer
    /// connection than `first`.
    pub(super) fn continue_connection(
        &mut self,
        client_id: &ByteString,
        session: SessionNumber,
        first: ConnectionEpoch,
        outbox: &mut Outbox,
    ) -> bool {
        let found = self.sessions.get(client_id);
        let Some(found) =
            found.filter(|found| found.id.number == session && found.meta().connection <= first)
        else {
            return false;
        };
        // The word to send PUBREL, or that PUBCOMP has come, may be lost.
        let packet_ids = found.exactly_once.as_ref().map(|all| all.released()).unwrap_or_default();
        if !packet_ids.is_empty() {
            outbox.push(Effect::AwaitCommit(AfterCommit::Release { queue: found.id.clone(), packet_ids }));
        }
        // Otherwise the first commit after a handover would write every connected session.
        if found.meta().disconnected_at_ms.is_none() {
            return true;
        }
        let filters = self.change_meta(client_id, outbox, |meta| {
            (meta.disconnected_at_ms, meta.is_interrupted) = (None, false)
        });
        if !filters.is_empty() {
            let (partition, awaited) = (self.partition, AwaitedBrokers::Linked);
            outbox.push(Effect::Announce { ticket: NO_WAITER, partition, filters, awaited });
        }
        true
    }

    /// The connection of a session receives from its queue.
    pub(super) fn start_delivery(
        &mut self,
        session: SessionNumber,
        receiver: ReceiverStart<'_>,
        now_ms: u64,
        outbox: &mut Outbox,
    ) {
        let found = self.sessions.get(&receiver.id.client_id).filter(|found| found.id.number == session);
        let Some((slot, version)) = found.map(|found| (found.slot, found.meta().version)) else { return };
        self.queues.set_version(slot, version);
        outbox.push(Effect::ResetReader { partition: self.partition, slot });
        self.queues.add_receiver(slot, receiver, now_ms);
    }

    /// The session has no receiver any more.
    pub(super) fn stop_delivery(&mut self, client_id: &str, outbox: &mut Outbox) {
        let Some(slot) = self.sessions.get(client_id).map(|session| session.slot) else { return };
        outbox.push(Effect::ResetReader { partition: self.partition, slot });
        self.queues.remove_receiver(slot, client_id);
    }

    /// Advances the exchanges of a session: it needs none any more for `finished`; PUBREC has arrived for `received`,
    /// whose PUBRELs leave when that is stored; PUBCOMP has arrived for `completed`. Must be called after the cursor
    /// has moved.
    pub(super) fn end_exchanges(
        &mut self,
        slot: QueueSlot,
        finished: &[Offset],
        received: &[Offset],
        completed: &[PacketId],
        outbox: &mut Outbox,
    ) {
        let Some(progress) = self.queues.progress(slot) else { return };
        let Some(session) = self.session_of(slot) else { return };
        if session.exactly_once.is_none() {
            return;
        }
        // An earlier connection cannot end what a newer one has in flight.
        let over = |offsets: &[Offset]| -> Vec<Offset> {
            offsets.iter().filter(|offset| !progress.is_open(**offset)).copied().collect()
        };
        let (finished, received) = (over(finished), over(received));
        let partition = self.partition;
        let Some(session) = self.session_of_mut(slot) else { return };
        let (writes, packet_ids) = session.advance_outgoing(partition, &finished, &received, completed);
        let queue = session.id.clone();
        for (key, value) in writes {
            outbox.write(partition, key, value);
        }
        if !packet_ids.is_empty() {
            outbox.push(Effect::AwaitCommit(AfterCommit::Release { queue, packet_ids }));
        }
    }

    fn session_of(&self, slot: QueueSlot) -> Option<&Session> {
        let name = &self.queues.id(slot)?.name;
        self.sessions.get(name).filter(|session| session.slot == slot)
    }

    fn session_of_mut(&mut self, slot: QueueSlot) -> Option<&mut Session> {
        let name = &self.queues.id(slot)?.name;
        self.sessions.get_mut(name).filter(|session| session.slot == slot)
    }

    /// Notes that a subscription has not received all retained messages.
    pub(super) fn set_retained_due(&mut self, queue: &QueueId, filter: &TopicFilter, outbox: &mut Outbox) {
        let Some(slot) = self.queues.slot(queue) else { return };
        if self.retained_dues.insert(slot, filter.clone()) {
            let key = StateKey::RetainedDue { session: queue.clone(), filter: filter.clone() };
            outbox.write(self.partition, key, Some(crate::state::value::mark()));
        }
    }

    /// Notes that a subscription has received all retained messages, or is to receive no more.
    pub(super) fn forget_retained_due(&mut self, queue: &QueueId, filter: &TopicFilter, outbox: &mut Outbox) {
        let Some(slot) = self.queues.slot(queue) else { return };
        if self.retained_dues.remove(slot, filter) {
            let key = StateKey::RetainedDue { session: queue.clone(), filter: filter.clone() };
            outbox.write(self.partition, key, None);
        }
    }
}
