//! A fixture with one owner and one log.

use super::parts::{Around, DeadLetterTopic, Hosts, Routes, host};
use super::values::{message, offsets, options, queue, record, request, subscription, within};
use bytes::Bytes;
use bytestring::ByteString;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tidemill_cluster_api::{GroupCommand, Validity};
use tidemill_cluster_api::{OwnerSide, OwnerSideExt};
use tidemill_core::attach::{
    Acked, AttachGrant, AttachRequest, ConnectionEpoch, DeliveriesDone, Delivery, Detach, ExactlyOnceRequest,
    HostAttachments, OwnerError, OwnerNotice, OwnerReply, OwnerRequest, QueueId, ReceiverId,
    StoredSubscription, SubscribeRequest, SubscriptionReasons, UnsubscribeRequest, WillOutcome,
};
use tidemill_core::member::{Member, OwnerEpoch};
use tidemill_core::message::Message;
use tidemill_core::packet::{PacketId, QoS};
use tidemill_core::partition::{Offset, Partition, PartitionGroup, Partitioning, QueueKind};
use tidemill_core::queue::queue_index::BLOCK_OFFSETS;
use tidemill_core::record::{Origin, Record};
use tidemill_core::session::in_flight::InFlight;
use tidemill_core::state::key::StateKey;
use tidemill_core::topic::SubscriptionTarget;
use tidemill_owner::metrics::OwnerMetrics;
use tidemill_owner::parts::{OwnerParts, QueueRules};
use tidemill_owner::read_budget::ReadBudget;
use tidemill_owner::service::OwnerService;
use tidemill_runtime::health::HealthIssues;
use tidemill_store::memory::{MemoryLog, Offsets};
use tidemill_store::state::{CommitOutcome, State, StateEntry, StateWrite};
use tidemill_store::{AppendError, Log, Sequence};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;

/// The only group.
pub(crate) const GROUP: PartitionGroup = PartitionGroup(0);

pub(crate) struct World {
    /// Who appends. Each log in memory begins its sequences anew.
    member: Member,
    pub(crate) log: Arc<MemoryLog>,
    pub(crate) hosts: Arc<Hosts>,
    pub(crate) routes: Arc<Routes>,
    pub(crate) around: Arc<Around>,
    pub(crate) validity: Arc<Validity>,
    pub(crate) metrics: OwnerMetrics,
    pub(crate) dead: Arc<DeadLetterTopic>,
    pub(crate) troubles: Arc<HealthIssues>,
    rules: QueueRules,
    /// Every task of the owner holds a receiver through its parts.
    queues: watch::Sender<QueueRules>,
    index_block: Offset,
    pub(crate) owner: Arc<OwnerService>,
    pub(crate) partitioning: Partitioning,
    commands: mpsc::Sender<GroupCommand>,
    task: JoinHandle<()>,
}

/// An attached client.
#[derive(Clone)]
pub(crate) struct Client {
    pub(crate) id: ByteString,
    pub(crate) grant: AttachGrant,
}

impl World {
    /// Two partitions in one group, which the owner has started.
    pub(crate) async fn new() -> Self {
        Self::with_offsets(Offsets::WithGaps).await
    }

    pub(crate) async fn with_offsets(offsets: Offsets) -> Self {
        Self::started(offsets, (QueueRules::default(), BLOCK_OFFSETS)).await
    }

    /// Like [`Self::new`], with index blocks of this size.
    pub(crate) async fn with_blocks_of(offsets: Offset) -> Self {
        Self::started(Offsets::WithGaps, (QueueRules::default(), offsets)).await
    }

    /// Like [`Self::with_blocks_of`], with this budget for catch-up reads.
    pub(crate) async fn with_read_bytes(index_block: Offset, read_bytes: usize) -> Self {
        let log = Arc::new(MemoryLog::new(Partitioning::new(2, 1).unwrap(), Offsets::WithGaps));
        let around = Arc::new(Around { read_bytes, ..Around::default() });
        let world = Self::with_rules_on(log, around, Arc::default(), (QueueRules::default(), index_block));
        world.start(1).await;
        world
    }

    /// Like [`Self::new`], with these limits for the queues.
    pub(crate) async fn with_rules(rules: QueueRules) -> Self {
        Self::started(Offsets::WithGaps, (rules, BLOCK_OFFSETS)).await
    }

    async fn started(offsets: Offsets, rules: (QueueRules, Offset)) -> Self {
        let log = MemoryLog::new(Partitioning::new(2, 1).unwrap(), offsets);
        let world = Self::with_rules_on(Arc::new(log), Arc::default(), Arc::default(), rules);
        world.start(1).await;
        world
    }

    /// An owner that has not started any group, on a new log without gaps.
    pub(crate) fn unstarted(around: Around) -> Self {
        let log = MemoryLog::new(Partitioning::new(2, 1).unwrap(), Offsets::Contiguous);
        Self::on(Arc::new(log), Arc::new(around), Arc::default())
    }

    /// Another broker on the same store, which owns no group.
    pub(crate) fn successor(&self) -> Self {
        Self::on(Arc::new(self.log.another_broker()), self.around.clone(), self.routes.clone())
    }

    /// An owner that has not started any group.
    pub(crate) fn on(log: Arc<MemoryLog>, around: Arc<Around>, routes: Arc<Routes>) -> Self {
        Self::with_rules_on(log, around, routes, (QueueRules::default(), BLOCK_OFFSETS))
    }

    fn with_rules_on(
        log: Arc<MemoryLog>,
        around: Arc<Around>,
        routes: Arc<Routes>,
        rules: (QueueRules, Offset),
    ) -> Self {
        Self::through(log.clone(), log, around, routes, rules)
    }

    /// An owner that accesses the records of `log` through `wrapper`.
    pub(crate) fn through(
        wrapper: Arc<dyn Log>,
        log: Arc<MemoryLog>,
        around: Arc<Around>,
        routes: Arc<Routes>,
        (rules, index_block): (QueueRules, Offset),
    ) -> Self {
        let partitioning = Partitioning::new(2, 1).unwrap();
        let hosts = Arc::new(Hosts::default());
        hosts.closes.send_replace(true);
        let validity = Arc::new(Validity::always());
        let dead = Arc::new(DeadLetterTopic::default());
        let metrics = OwnerMetrics::register(&prometheus::Registry::new()).unwrap();
        let troubles = Arc::<HealthIssues>::default();
        static WORLDS: AtomicU64 = AtomicU64::new(100);
        let member = host(WORLDS.fetch_add(1, Ordering::Relaxed));
        let queues = watch::Sender::new(QueueRules { subscriptions_max: 100, ..rules.clone() });
        let owner = OwnerService::new(OwnerParts {
            backups: Arc::default(),
            flow: around.flow.clone(),
            homes: tokio::sync::mpsc::channel(1).0,
            has_peers: false,
            retained: None,
            member: member.clone(),
            partitioning,
            trim_interval: around.trim_interval,
            queues: queues.subscribe(),
            index_block_offsets: index_block,
            log: wrapper,
            logs: log.clone(),
            read_budget: Arc::new(ReadBudget::new(around.read_bytes)),
            state: log.clone(),
            hosts: hosts.clone(),
            dead_letters: dead.clone(),
            route_exchange: routes.clone(),
            context: around.clone(),
            validity: validity.clone(),
            metrics: metrics.clone(),
            troubles: troubles.clone(),
        });
        let (commands, commands_there) = mpsc::channel(4);
        let task = tokio::spawn(owner.clone().run(commands_there));
        Self {
            member,
            log,
            hosts,
            routes,
            around,
            validity,
            metrics,
            dead,
            troubles,
            rules,
            queues,
            index_block,
            owner,
            partitioning,
            commands,
            task,
        }
    }

    pub(crate) async fn start(&self, epoch: u32) {
        let (group, epoch) = (PartitionGroup(0), OwnerEpoch(epoch));
        self.commands.send(GroupCommand::Start { group, epoch }).await.unwrap();
        // The owner answers only the stop command. Its answer, here for a group that does not exist, shows that the
        // start before it was handled.
        let (stopped, is_stopped) = oneshot::channel();
        self.commands.send(GroupCommand::Stop { group: PartitionGroup(9), stopped }).await.unwrap();
        within(is_stopped).await.unwrap();
    }

    pub(crate) async fn stop(&self) {
        let (stopped, is_stopped) = oneshot::channel();
        self.commands.send(GroupCommand::Stop { group: PartitionGroup(0), stopped }).await.unwrap();
        within(is_stopped).await.unwrap();
    }

    /// Tells the owner to ask a successor to prepare. The receiver completes when the owner stops waiting for it.
    pub(crate) async fn ask_successor(&self) -> oneshot::Receiver<()> {
        let (ended, has_ended) = oneshot::channel();
        let command = GroupCommand::Prepare { group: GROUP, successor: host(2).id, ended };
        self.commands.send(command).await.unwrap();
        has_ended
    }

    /// The owner dies without storing anything more, and another one starts on the same log. Routes belong to the
    /// partitions and stay.
    pub(crate) async fn crash(mut self, epoch: u32) -> Self {
        self.task.abort();
        assert!(within(&mut self.task).await.unwrap_err().is_cancelled());
        let log = Arc::new(self.log.another_broker());
        let (around, routes) = (self.around.clone(), self.routes.clone());
        let (rules, queues) = ((self.rules.clone(), self.index_block), self.queues.clone());
        drop(self);
        // An aborted task that is running could still open the state, which would fence the next owner.
        within(queues.closed()).await;
        let world = Self::with_rules_on(log, around, routes, rules);
        world.start(epoch).await;
        world
    }

    /// [`Self::crash`], followed by a new connection of the session.
    pub(crate) async fn crash_and_resume(self, epoch: u32, client_id: &str) -> (Self, Client) {
        let world = self.crash(epoch).await;
        let client = world.attach(request(client_id)).await.unwrap();
        (world, client)
    }

    pub(crate) fn partition_of(&self, client_id: &str) -> Partition {
        self.partitioning.partition_of(QueueKind::Session, client_id)
    }

    pub(crate) async fn attach(&self, request: AttachRequest) -> Result<Client, OwnerError> {
        let id = request.client_id.clone();
        within(self.owner.call(GROUP, request)).await.map(|grant| Client { id, grant })
    }

    /// An attach that the test can run as a task of its own.
    pub(crate) fn owner_attach(
        &self,
        request: AttachRequest,
    ) -> impl Future<Output = Result<AttachGrant, OwnerError>> + Send + 'static {
        self.owner.call(GROUP, request)
    }

    /// Reports all connections of a host, which the owner then takes as complete.
    pub(crate) async fn reattach(
        &self,
        host: Member,
        attachments: HostAttachments,
    ) -> Result<Vec<Result<ConnectionEpoch, OwnerError>>, OwnerError> {
        let reply = within(self.owner.ask(GROUP, OwnerRequest::Reattach { host, attachments })).await?;
        let OwnerReply::Reattached(outcomes) = reply else { panic!("{reply:?}") };
        Ok(outcomes)
    }

    /// Ends the client's connection, and waits until the owner has handled that.
    pub(crate) async fn detach(&self, client: &Client) {
        let attached = self.metrics.attached.get();
        self.report_detach(client);
        self.until(|| self.metrics.attached.get() < attached).await;
    }

    pub(crate) fn report(&self, detach: Detach) {
        self.owner.tell(GROUP, OwnerNotice::Detach(detach));
    }

    pub(crate) fn report_detach(&self, client: &Client) {
        let (client_id, connection) = (client.id.clone(), client.grant.connection);
        self.report(Detach {
            client_id,
            connection,
            session_expiry_secs: None,
            in_flight: None,
            will: WillOutcome::Over,
            is_interrupted: false,
            reason: None,
        });
    }

    /// Ends a connection, whose host reports what the session had in flight.
    pub(crate) fn report_in_flight(&self, client: &Client, in_flight: InFlight) {
        let (client_id, connection) = (client.id.clone(), client.grant.connection);
        let in_flight = Some(Box::new(in_flight));
        let (session_expiry_secs, will) = (None, WillOutcome::Over);
        self.report(Detach {
            client_id,
            connection,
            session_expiry_secs,
            in_flight,
            will,
            is_interrupted: false,
            reason: None,
        });
    }

    pub(crate) async fn subscribe(
        &self,
        client: &Client,
        subscriptions: Vec<StoredSubscription>,
    ) -> Result<SubscriptionReasons, OwnerError> {
        let (client_id, connection) = (client.id.clone(), client.grant.connection);
        within(self.owner.call(GROUP, SubscribeRequest { client_id, connection, subscriptions })).await
    }

    pub(crate) async fn unsubscribe(
        &self,
        client: &Client,
        target: &str,
    ) -> Result<SubscriptionReasons, OwnerError> {
        let (client_id, connection) = (client.id.clone(), client.grant.connection);
        let targets = vec![SubscriptionTarget::parse(&target.into()).unwrap()];
        within(self.owner.call(GROUP, UnsubscribeRequest { client_id, connection, targets })).await
    }

    /// A persistent client with one QoS 1 subscription.
    pub(crate) async fn subscriber(&self, client_id: &str, filter: &str) -> Client {
        self.subscriber_with(request(client_id), filter, QoS::AtLeastOnce).await
    }

    pub(crate) async fn subscriber_with(&self, request: AttachRequest, filter: &str, qos: QoS) -> Client {
        let client = self.attach(request).await.unwrap();
        let granted = self.subscribe(&client, vec![subscription(filter, options(qos))]).await;
        assert_eq!(granted.unwrap()[0].0, qos as u8);
        client
    }

    /// A [`Self::subscriber`] that has disconnected.
    pub(crate) async fn away(&self, client_id: &str, filter: &str) -> Client {
        let client = self.subscriber(client_id, filter).await;
        self.detach(&client).await;
        client
    }

    /// Publishes like the router, to every partition with a matching route. Returns when that is committed.
    pub(crate) async fn publish(&self, message: Message) -> Vec<(Partition, Offset)> {
        let mut offsets = Vec::new();
        for partition in self.routes.partitions(&message.topic) {
            offsets.push((partition, self.try_append(partition, message.clone()).await.unwrap()));
        }
        offsets
    }

    /// The record that this broker appends at `place`.
    pub(crate) fn record(&self, message: Message, place: Sequence) -> Record {
        let Sequence { producer, sequence } = place;
        let origin = Origin { member: self.member.clone(), producer, sequence };
        Record { origin, ..record(message) }
    }

    /// Appends to one partition.
    pub(crate) async fn try_append(
        &self,
        partition: Partition,
        message: Message,
    ) -> Result<Offset, AppendError> {
        self.append_built(partition, |place| self.record(message.clone(), place).encode()).await
    }

    pub(crate) async fn append_built(
        &self,
        partition: Partition,
        mut build: impl FnMut(Sequence) -> Bytes,
    ) -> Result<Offset, AppendError> {
        let (done, is_done) = oneshot::channel();
        self.log.append(partition, &mut build, Box::new(move |result| drop(done.send(result))));
        within(is_done).await.unwrap()
    }

    /// Appends to the partitions with a matching route, without waiting for the result.
    pub(crate) fn append_unanswered(&self, message: Message) {
        for partition in self.routes.partitions(&message.topic) {
            self.log.append(
                partition,
                &mut |place| self.record(message.clone(), place).encode(),
                Box::new(drop),
            );
        }
    }

    pub(crate) async fn publish_text(&self, topic: &str, payload: &str) -> Vec<(Partition, Offset)> {
        self.publish(message(topic, payload)).await
    }

    /// Publishes to the topic `a`.
    pub(crate) async fn publish_texts(&self, payloads: &[&str]) {
        for payload in payloads {
            self.publish_text("a", payload).await;
        }
    }

    /// Publishes each number to the topic `a`. Returns the offsets of the records.
    pub(crate) async fn publish_numbers(&self, range: std::ops::Range<u32>) -> Vec<Offset> {
        let mut offsets = Vec::new();
        for number in range {
            offsets
                .extend(self.publish_text("a", &number.to_string()).await.iter().map(|(_, offset)| offset));
        }
        offsets
    }

    pub(crate) fn queue(&self, client: &Client) -> QueueId {
        queue(&client.id, client.grant.session)
    }

    pub(crate) fn ack(&self, client: &Client, offsets: Vec<Offset>) {
        self.report_done(client, DeliveriesDone { finished: offsets, ..DeliveriesDone::default() });
    }

    /// Reports PUBRECs and PUBCOMPs.
    pub(crate) fn step(&self, client: &Client, received: Vec<Offset>, completed: Vec<PacketId>) {
        self.report_done(client, DeliveriesDone { received, completed, ..DeliveriesDone::default() });
    }

    pub(crate) fn report_done(&self, client: &Client, done: DeliveriesDone) {
        self.owner.tell(GROUP, OwnerNotice::Acked(self.acked(client, done)));
    }

    pub(crate) fn acked(&self, client: &Client, done: DeliveriesDone) -> Acked {
        let receiver = ReceiverId { client_id: client.id.clone(), connection: client.grant.connection };
        Acked { receiver, queue: self.queue(client), partition: self.partition_of(&client.id), done }
    }

    pub(crate) async fn store_exactly_once(
        &self,
        client: &Client,
        begin: &[(u16, u128)],
        settled: &[u16],
        releases: &[u16],
    ) -> Result<(), OwnerError> {
        let (client_id, connection) = (client.id.clone(), client.grant.connection);
        let id = |number: &u16| PacketId::new(*number).unwrap();
        let request = ExactlyOnceRequest {
            deliveries: Vec::new(),
            again: [].into(),
            client_id,
            connection,
            begin: begin.iter().map(|(number, unique_id)| (id(number), *unique_id)).collect(),
            settled: settled.iter().map(id).collect(),
            releases: releases.iter().map(id).collect(),
        };
        within(self.owner.call(GROUP, request)).await.map(drop)
    }

    /// Everything delivered to a connection once there are `count` deliveries.
    pub(crate) async fn deliveries(&self, client: &Client, count: usize) -> Vec<Delivery> {
        self.deliveries_to(&client.id, client.grant.connection, count).await
    }

    pub(crate) fn delivered_count(&self, client: &Client) -> usize {
        self.hosts.delivered_count(&client.id, client.grant.connection)
    }

    /// Acknowledges deliveries as they arrive, until there are `count`.
    pub(crate) async fn receive_all(&self, client: &Client, count: usize) -> Vec<Delivery> {
        let mut received = Vec::new();
        while received.len() < count {
            let seen = received.len();
            received = self.deliveries(client, seen + 1).await;
            self.ack(client, offsets(&received[seen..]));
        }
        received
    }

    pub(crate) async fn deliveries_to(
        &self,
        id: &str,
        connection: ConnectionEpoch,
        count: usize,
    ) -> Vec<Delivery> {
        self.until(|| self.hosts.delivered_count(id, connection) >= count).await;
        self.hosts.delivered(id, connection)
    }

    /// Waits until `is_so`. It is checked after everything that reaches a host, and every few milliseconds.
    pub(crate) async fn until(&self, is_so: impl Fn() -> bool) {
        let mut arrived = self.hosts.arrived.subscribe();
        let mut look = tokio::time::interval(Duration::from_millis(5));
        let so = async {
            while !is_so() {
                tokio::select! {
                    changed = arrived.changed() => changed.unwrap(),
                    _ = look.tick() => {}
                }
            }
        };
        within(so).await;
    }

    /// Waits until everything that was reported before this call is stored, which takes up to two commits.
    pub(crate) async fn stored(&self) {
        for _ in 0..2 {
            let client = self.attach(request("witness")).await.unwrap();
            self.detach(&client).await;
        }
    }

    /// Where the log of a partition starts.
    pub(crate) async fn log_start(&self, partition: Partition) -> Offset {
        within(self.log.bounds(partition)).await.unwrap().start
    }

    pub(crate) async fn until_trimmed_above(&self, partition: Partition, offset: Offset) {
        let trimmed = async {
            while self.log_start(partition).await <= offset {
                tokio::task::yield_now().await;
            }
        };
        within(trimmed).await;
    }

    /// Stores one entry as another broker; fences this owner.
    pub(crate) async fn overwrite(&self, partition: Partition, key: StateKey, value: Bytes) {
        let other = self.log.another_broker();
        let mut opened = other.open(GROUP, vec![partition]).await.unwrap();
        let write = StateWrite { partition, key: key.encode(), value: Some(value) };
        assert_eq!(opened.writer.commit(vec![write].into()).await, CommitOutcome::Committed);
    }

    /// The keys of [`Self::state`].
    pub(crate) async fn keys(&self) -> Vec<StateKey> {
        self.state().await.into_iter().map(|entry| StateKey::decode(entry.key).unwrap()).collect()
    }

    /// The state as another broker finds it; fences this owner.
    pub(crate) async fn state(&self) -> Vec<StateEntry> {
        let opened = self.log.another_broker();
        let partitions = self.partitioning.partitions().collect();
        within(opened.open(PartitionGroup(0), partitions)).await.unwrap().entries
    }
}

impl Drop for World {
    fn drop(&mut self) {
        self.task.abort();
    }
}
