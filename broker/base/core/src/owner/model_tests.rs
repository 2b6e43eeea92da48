//! Checks the owner against a model of connections, sessions and subscriptions. The tests simulate the hosts and the
//! state store. Commits can have an unknown outcome, and responses can be delayed.

pub(super) mod checks;
mod link;

use super::attach::OldConnection;
use super::effect::{AfterCommit, Effect, Ticket};
use super::partition::store::Counts;
use super::stored::{Deletion, StoredGroup};
use super::*;
use crate::attach::*;
use crate::member::{Incarnation, Member, MemberId};
use crate::message::Message;
use crate::packet::{PacketId, QoS, RetainHandling, SubscriptionOptions, Version};
use crate::partition::Offset;
use crate::queue::limits::QueueLimits;
use crate::queue::partition::offer::{CatchUp, ReadBehind};
use crate::queue::subscription::Subscription;
use crate::queue::versions::Versions;
use crate::state::key::StateKey;
use crate::state::meta::SessionMeta;
use crate::state::value::SessionOut;
use crate::topic::{SubscriptionTarget, TopicFilter, TopicName};
use bytes::Bytes;
use checks::{new_owner, target};
use link::{Link, LinkStep};
use proptest::prelude::*;
use std::collections::BTreeSet;
use std::hash::{BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

const CLIENTS: [&str; 3] = ["c0", "c1", "c2"];
const FILTERS: [&str; 2] = ["a/+", "a/b"];

#[derive(Debug, Clone)]
enum Step {
    Attach {
        client: usize,
        user: u8,
        clean_start: bool,
        is_persistent: bool,
    },
    /// Nobody waits any more for the answer to the n-th request under way.
    GiveUp(usize),
    Detach(usize),
    Subscribe {
        client: usize,
        filter: usize,
        qos: QoS,
    },
    Unsubscribe {
        client: usize,
        filter: usize,
    },
    Publish,
    /// The client acknowledges the oldest message that it has.
    Ack(usize),
    /// A connection that is being taken over ends; its host reports that, or is lost.
    Close {
        nth: usize,
        is_reported: bool,
    },
    /// The end of the log is known, for the n-th SUBSCRIBE that waits for it.
    FindLogEnd(usize),
    /// All members have the routes of a SUBSCRIBE, or not.
    Route {
        nth: usize,
        is_passed: bool,
    },
    BeginCommit,
    EndCommit,
    Link(LinkStep),
    /// The owner dies; the commit under way is durable or not. The hosts re-attach, or die as well.
    Crash {
        is_committed: bool,
        is_host_alive: bool,
    },
}

fn step(clients: usize) -> impl Strategy<Value = Step> {
    let client = || 0..clients;
    let qos = prop_oneof![Just(QoS::AtLeastOnce), Just(QoS::ExactlyOnce)];
    prop_oneof![
        8 => (client(), 0_u8..8, any::<bool>(), 0_u8..4).prop_map(|(client, user, clean_start, kind)| {
            let user = u8::from(user == 0);
            Step::Attach { client, user, clean_start: clean_start && kind != 1, is_persistent: kind != 0 }
        }),
        1 => (0_usize..4).prop_map(Step::GiveUp),
        3 => client().prop_map(Step::Detach),
        5 => (client(), 0..FILTERS.len(), qos)
            .prop_map(|(client, filter, qos)| Step::Subscribe { client, filter, qos }),
        2 => (client(), 0..FILTERS.len()).prop_map(|(client, filter)| Step::Unsubscribe { client, filter }),
        4 => Just(Step::Publish),
        5 => client().prop_map(Step::Ack),
        4 => (0_usize..3, any::<bool>()).prop_map(|(nth, is_reported)| Step::Close { nth, is_reported }),
        5 => (0_usize..3).prop_map(Step::FindLogEnd),
        5 => (0_usize..3, 0_u8..4).prop_map(|(nth, gate)| Step::Route { nth, is_passed: gate > 0 }),
        6 => Just(Step::BeginCommit),
        6 => Just(Step::EndCommit),
        3 => link::step().prop_map(Step::Link),
        1 => any::<(bool, bool)>()
            .prop_map(|(is_committed, is_host_alive)| Step::Crash { is_committed, is_host_alive }),
    ]
}

fn host() -> Member {
    Member { id: MemberId::new("host"), incarnation: Incarnation(1) }
}

fn message() -> Arc<Message> {
    Arc::new(Message::new(TopicName::parse("a/b").unwrap(), Bytes::new(), QoS::ExactlyOnce, "p".into(), 0))
}

/// A request without an answer.
struct Asked {
    request: OwnerRequest,
    is_gone: bool,
}

/// A client as its host knows it.
struct Connected {
    request: AttachRequest,
    session: SessionNumber,
    first: ConnectionEpoch,
    connection: ConnectionEpoch,
    has: Vec<Delivery>,
    /// Every message that has arrived on this connection.
    seen: BTreeMap<Offset, QoS>,
}

type State = BTreeMap<(Partition, Bytes), Option<Bytes>>;

struct Model {
    owner: Owner<BuildHasherDefault<DefaultHasher>>,
    now: Now,
    epoch: u32,
    tickets: u64,
    asked: BTreeMap<Ticket, Asked>,
    /// Connections that are being closed for an attach.
    taken_over: Vec<(ByteString, Ticket)>,
    log_ends: Vec<Ticket>,
    gates: Vec<Ticket>,
    routed: BTreeSet<Ticket>,
    stored: State,
    written: State,
    waiting: Vec<AfterCommit>,
    committing: Option<(State, Vec<AfterCommit>)>,
    /// Records of every partition, one at each offset.
    log_end: Offset,
    connected: BTreeMap<ByteString, Connected>,
    /// Number, user and subscriptions of each persistent session.
    sessions: BTreeMap<ByteString, (SessionNumber, Option<ByteString>, BTreeSet<String>)>,
    ended: BTreeSet<SessionNumber>,
    link: Link,
}

impl Model {
    fn new() -> Self {
        let mut model = Self {
            owner: new_owner(1),
            now: Now::default(),
            epoch: 1,
            tickets: 0,
            asked: BTreeMap::new(),
            taken_over: Vec::new(),
            log_ends: Vec::new(),
            gates: Vec::new(),
            routed: BTreeSet::new(),
            stored: State::new(),
            written: State::new(),
            waiting: Vec::new(),
            committing: None,
            log_end: 0,
            connected: BTreeMap::new(),
            sessions: BTreeMap::new(),
            ended: BTreeSet::new(),
            link: Link::default(),
        };
        model.load();
        assert_eq!(model.owner.handle_members(&[], model.now), Some(0));
        model
    }

    fn apply(&mut self, step: Step) {
        match step {
            Step::Attach { client, user, clean_start, is_persistent } => {
                self.attach(client, user, clean_start, is_persistent);
            }
            Step::GiveUp(nth) => {
                if let Some(asked) = self.asked.values_mut().nth(nth) {
                    asked.is_gone = true;
                }
            }
            Step::Detach(client) => self.detach(&CLIENTS[client].into()),
            Step::Subscribe { client, filter, qos } => self.subscribe(client, filter, qos),
            Step::Unsubscribe { client, filter } => {
                if let Some((client_id, connection)) = self.connection(client) {
                    let targets = vec![target(filter)];
                    self.ask(OwnerRequest::Unsubscribe(UnsubscribeRequest {
                        client_id,
                        connection,
                        targets,
                    }));
                }
            }
            Step::Publish => {
                for queues in self.owner.queues.all_served() {
                    queues.queues.handle_record(self.log_end, &message(), 0);
                }
                self.log_end += 1;
            }
            Step::Ack(client) => self.ack(CLIENTS[client]),
            Step::Close { nth, is_reported } => self.close(nth, is_reported),
            Step::FindLogEnd(nth) => {
                if nth < self.log_ends.len() {
                    let ticket = self.log_ends.remove(nth);
                    self.owner.handle_log_end(ticket, Some(self.log_end));
                }
            }
            Step::Route { nth, is_passed } => {
                if nth < self.gates.len() {
                    let ticket = self.gates.remove(nth);
                    self.routed.extend(is_passed.then_some(ticket));
                    self.owner.handle_routed(ticket, is_passed);
                }
            }
            Step::BeginCommit => self.begin_commit(),
            Step::EndCommit => self.end_commit(),
            Step::Link(step) => self.change_link(step),
            Step::Crash { is_committed, is_host_alive } => self.crash(is_committed, is_host_alive),
        }
        self.read_behind();
        self.owner.send_deliveries();
        self.carry_out();
    }

    fn attach(&mut self, client: usize, user: u8, clean_start: bool, is_persistent: bool) {
        let persistent = SessionLifetime::Persistent { expiry_secs: u32::MAX };
        self.ask(OwnerRequest::Attach(Box::new(AttachRequest {
            client_id: CLIENTS[client].into(),
            host: host(),
            version: Version::V5,
            clean_start,
            lifetime: if is_persistent { persistent } else { SessionLifetime::Clean },
            window: 3,
            user: Some(user.to_string().into()),
            connect_time_ms: None,
            will: None,
            identity: None,
        })));
    }

    fn subscribe(&mut self, client: usize, filter: usize, qos: QoS) {
        let Some((client_id, connection)) = self.connection(client) else { return };
        let retain_handling = RetainHandling::Send;
        let options =
            SubscriptionOptions { qos, no_local: false, retain_as_published: false, retain_handling };
        let subscriptions = vec![StoredSubscription { target: target(filter), options, identifier: None }];
        self.ask(OwnerRequest::Subscribe(SubscribeRequest { client_id, connection, subscriptions }));
    }

    fn close(&mut self, nth: usize, is_reported: bool) {
        let Some((client_id, ticket)) = self.taken_over.get(nth).cloned() else { return };
        let old = if is_reported { OldConnection::Closed } else { OldConnection::Lost };
        if is_reported {
            self.detach(&client_id);
        }
        self.disconnect(&client_id);
        self.taken_over.remove(nth);
        self.owner.handle_taken_over(&client_id, ticket, old, self.now);
    }

    fn begin_commit(&mut self) {
        if self.committing.is_none() {
            for partition in [Partition(0), Partition(1)] {
                self.owner.store_cursors(partition, Counts::Stored, |key, value| {
                    self.written.insert((partition, key.encode()), value);
                });
                self.owner.store_partition(partition);
            }
            self.carry_out();
            self.committing = Some((std::mem::take(&mut self.written), std::mem::take(&mut self.waiting)));
        }
    }

    fn end_commit(&mut self) {
        let Some((written, waiting)) = self.committing.take() else { return };
        self.stored.extend(written);
        for after in waiting {
            self.owner.handle_committed(after);
            self.carry_out();
        }
    }

    fn connection(&self, client: usize) -> Option<(ByteString, ConnectionEpoch)> {
        let (client_id, connected) = self.connected.get_key_value(CLIENTS[client])?;
        Some((client_id.clone(), connected.connection))
    }

    fn ask(&mut self, request: OwnerRequest) {
        self.tickets += 1;
        let ticket = Ticket(self.tickets);
        self.asked.insert(ticket, Asked { request: request.clone(), is_gone: false });
        self.owner.handle_request(ticket, request, self.now);
    }

    /// The host forgets a connection, and nobody waits for answers to it any more.
    fn disconnect(&mut self, client_id: &ByteString) -> Option<Connected> {
        let connected = self.connected.remove(client_id)?;
        for asked in self.asked.values_mut() {
            let connection = match &asked.request {
                OwnerRequest::Subscribe(request) => Some(request.connection),
                OwnerRequest::Unsubscribe(request) => Some(request.connection),
                OwnerRequest::Attach(_)
                | OwnerRequest::ExactlyOnce(_)
                | OwnerRequest::Join(_)
                | OwnerRequest::Ends(_)
                | OwnerRequest::Reattach { .. } => None,
            };
            asked.is_gone |= connection == Some(connected.connection);
        }
        Some(connected)
    }

    fn detach(&mut self, client_id: &ByteString) {
        let Some(ended) = self.disconnect(client_id) else { return };
        if !self.taken_over.iter().any(|(taken_over, _)| taken_over == client_id) {
            self.end_if_clean(client_id, &ended.request);
        }
        let (connection, client_id) = (ended.connection, client_id.clone());
        let (session_expiry_secs, in_flight) = (None, Some(Box::default()));
        let will = WillOutcome::Over;
        self.owner.handle_detach(
            Detach {
                client_id,
                connection,
                session_expiry_secs,
                in_flight,
                will,
                is_interrupted: false,
                reason: None,
            },
            self.now,
        );
    }

    /// A session that a clean connection has resumed ends with it.
    fn end_if_clean(&mut self, client_id: &ByteString, request: &AttachRequest) {
        if request.lifetime == SessionLifetime::Clean {
            self.ended.extend(self.sessions.remove(client_id).map(|(number, ..)| number));
        }
    }

    fn ack(&mut self, client_id: &str) {
        let Some(connected) = self.connected.get_mut(client_id).filter(|one| !one.has.is_empty()) else {
            return;
        };
        let delivery = connected.has.remove(0);
        let mut done = DeliveriesDone::default();
        match delivery.qos {
            QoS::ExactlyOnce => done.received.push(delivery.offset),
            QoS::AtMostOnce | QoS::AtLeastOnce => done.finished.push(delivery.offset),
        }
        let (connection, number) = (connected.connection, connected.session);
        self.report(QueueId { kind: QueueKind::Session, name: client_id.into(), number }, connection, done);
    }

    fn report(&mut self, queue: QueueId, connection: ConnectionEpoch, done: DeliveriesDone) {
        let partition = self.owner.partition_of(&queue.name);
        let receiver = ReceiverId { client_id: queue.name.clone(), connection };
        self.owner.handle_acked(&Acked { receiver, queue, partition, done }, self.now);
    }
}
