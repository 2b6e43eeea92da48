//! Test doubles for hosts, peers and the owner's other dependencies.

use bytestring::ByteString;
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;
use tidemill_cluster::wire::{Body, Frame};
use tidemill_cluster_api::flow::FlowControl;
use tidemill_cluster_api::{DeadLetterError, DeadLetters, HostSide, RequestError};
use tidemill_cluster_api::{GateClosed, RouteExchange};
use tidemill_core::attach::LinkNumber;
use tidemill_core::attach::group::GroupPath;
use tidemill_core::attach::{ConnectionEpoch, Deliver, Delivery, Release};
use tidemill_core::member::{Incarnation, Member, MemberId, OwnerEpoch};
use tidemill_core::message::Message;
use tidemill_core::owner::attach::Conflict;
use tidemill_core::owner::wills::WillPublished;
use tidemill_core::packet::PacketId;
use tidemill_core::partition::{Partition, PartitionGroup};
use tidemill_core::routes::AwaitedBrokers;
use tidemill_core::routes::LiveChanges;
use tidemill_core::session::in_flight::IncomingPublish;
use tidemill_core::topic::SharedFilter;
use tidemill_core::topic::{TopicFilter, TopicName};
use tidemill_owner::parts::OwnerContext;
use tokio::sync::watch;
use tokio::time::Instant;

/// A host by number.
pub(crate) fn host(number: u64) -> Member {
    Member { id: MemberId::new(&format!("host-{number}")), incarnation: Incarnation(number) }
}

/// Where dead letters go.
#[derive(Default)]
pub(crate) struct DeadLetterTopic {
    /// In the order of publishing.
    pub(crate) published: Mutex<Vec<Message>>,
    /// While it is set, publishing fails.
    pub(crate) is_away: AtomicBool,
}

impl DeadLetters for DeadLetterTopic {
    fn publish(&self, message: Arc<Message>) -> BoxFuture<'static, Result<(), DeadLetterError>> {
        if self.is_away.load(Ordering::SeqCst) {
            return futures::future::ready(Err(DeadLetterError::Unavailable)).boxed();
        }
        self.published.lock().push(Message::clone(&message));
        futures::future::ready(Ok(())).boxed()
    }
}

/// All hosts. Records what was delivered to each connection.
#[derive(Default)]
pub(crate) struct Hosts {
    delivered: Mutex<BTreeMap<(ByteString, ConnectionEpoch), Vec<Delivery>>>,
    taken_over: Mutex<Vec<(ByteString, ConnectionEpoch)>>,
    /// Packet ids whose PUBRECs are stored.
    released: Mutex<BTreeMap<(ByteString, ConnectionEpoch), Vec<PacketId>>>,
    /// Client id and number of messages of each frame, in order of arrival.
    pub(crate) frames: Mutex<Vec<(ByteString, usize)>>,
    /// Size of the largest frame, as a link would carry it.
    frame_bytes: AtomicUsize,
    /// While it is false, replaced connections stay open.
    pub(crate) closes: watch::Sender<bool>,
    /// While it is true, the link has no room for QoS 0 deliveries.
    pub(crate) is_congested: watch::Sender<bool>,
    /// Counts everything that arrived.
    pub(crate) arrived: watch::Sender<u64>,
}

impl Hosts {
    pub(crate) fn delivered(&self, client_id: &str, connection: ConnectionEpoch) -> Vec<Delivery> {
        self.delivered.lock().get(&(client_id.into(), connection)).cloned().unwrap_or_default()
    }

    pub(crate) fn released(&self, client_id: &str, connection: ConnectionEpoch) -> Vec<PacketId> {
        self.released.lock().get(&(client_id.into(), connection)).cloned().unwrap_or_default()
    }

    pub(crate) fn delivered_count(&self, client_id: &str, connection: ConnectionEpoch) -> usize {
        self.delivered.lock().get(&(client_id.into(), connection)).map_or(0, Vec::len)
    }

    /// Size of the largest frame so far, as a link would carry it.
    pub(crate) fn largest_frame_bytes(&self) -> usize {
        self.frame_bytes.load(Ordering::SeqCst)
    }

    pub(crate) fn taken_over(&self) -> Vec<(ByteString, ConnectionEpoch)> {
        self.taken_over.lock().clone()
    }
}

impl HostSide for Hosts {
    fn link(&self, _host: &Member) -> Option<LinkNumber> {
        Some(LinkNumber::LOCAL)
    }

    fn deliver(&self, _host: &Member, _link: LinkNumber, deliver: Deliver) {
        self.frames.lock().push((deliver.queue.name.clone(), deliver.deliveries.len()));
        let body = Some(Body::Deliver((&deliver).into()));
        let frame = Frame { sender_epoch: u64::MAX, data_sequence: u64::MAX, body };
        self.frame_bytes.fetch_max(frame.to_wire().len(), Ordering::SeqCst);
        let key = (deliver.receiver.client_id.clone(), deliver.receiver.connection);
        self.delivered.lock().entry(key).or_default().extend(deliver.deliveries);
        self.arrived.send_modify(|arrived| *arrived += 1);
    }

    fn back_pressure(&self, _host: &Member) -> Option<BoxFuture<'static, ()>> {
        let mut is_congested = self.is_congested.subscribe();
        let has_room = !*is_congested.borrow();
        (!has_room)
            .then(|| async move { drop(is_congested.wait_for(|is_congested| !is_congested).await) }.boxed())
    }

    fn release(&self, _host: &Member, _link: LinkNumber, release: Release) {
        let key = (release.receiver.client_id, release.receiver.connection);
        self.released.lock().entry(key).or_default().extend(release.packet_ids);
        self.arrived.send_modify(|arrived| *arrived += 1);
    }

    fn take_over(
        &self,
        _host: &Member,
        client_id: &str,
        connection: ConnectionEpoch,
    ) -> BoxFuture<'static, ()> {
        self.taken_over.lock().push((client_id.into(), connection));
        self.arrived.send_modify(|arrived| *arrived += 1);
        let mut closes = self.closes.subscribe();
        async move {
            // An error means that the test has ended.
            let _ = closes.wait_for(|closes| *closes).await;
        }
        .boxed()
    }
}

/// All routers.
#[derive(Default)]
pub(crate) struct Routes {
    announced: Mutex<BTreeSet<(Partition, TopicFilter)>>,
    epochs: Mutex<BTreeMap<Partition, OwnerEpoch>>,
    /// While it is set, gates stay closed.
    pub(crate) is_closed: AtomicBool,
    /// While it is true, gates do not answer.
    pub(crate) is_held: watch::Sender<bool>,
}

impl Routes {
    /// Partitions with a durable route that matches.
    pub(crate) fn partitions(&self, topic: &TopicName) -> BTreeSet<Partition> {
        let announced = self.announced.lock();
        announced
            .iter()
            .filter(|(_, filter)| filter.matches(topic))
            .map(|(partition, _)| *partition)
            .collect()
    }

    /// For each partition, the epoch of its latest routes.
    pub(crate) fn epochs(&self) -> Vec<OwnerEpoch> {
        self.epochs.lock().values().copied().collect()
    }

    /// All filters.
    pub(crate) fn filters(&self) -> Vec<String> {
        self.announced.lock().iter().map(|(_, filter)| filter.as_str().to_owned()).collect()
    }
}

impl RouteExchange for Routes {
    fn announce_live(&self, _: LiveChanges) -> BoxFuture<'static, ()> {
        futures::future::ready(()).boxed()
    }

    fn announce_durable(
        &self,
        partition: Partition,
        filters: Vec<TopicFilter>,
        _: AwaitedBrokers,
    ) -> BoxFuture<'static, Result<(), GateClosed>> {
        self.announced.lock().extend(filters.into_iter().map(|filter| (partition, filter)));
        let is_closed = self.is_closed.load(Ordering::SeqCst);
        let closed = GateClosed { missing: vec![MemberId::new("stuck")] };
        let mut is_held = self.is_held.subscribe();
        async move {
            // An error means that the test has ended.
            let _ = is_held.wait_for(|is_held| !*is_held).await;
            if is_closed { Err(closed) } else { Ok(()) }
        }
        .boxed()
    }

    fn withdraw_durable(&self, partition: Partition, filters: Vec<TopicFilter>) {
        let mut announced = self.announced.lock();
        for filter in filters {
            announced.remove(&(partition, filter));
        }
    }

    fn durable_gate(&self) -> Duration {
        Duration::from_secs(14)
    }

    fn set_partition_routes(&self, partition: Partition, epoch: OwnerEpoch, filters: Vec<TopicFilter>) {
        self.epochs.lock().insert(partition, epoch);
        let mut announced = self.announced.lock();
        announced.retain(|(of, _)| *of != partition);
        announced.extend(filters.into_iter().map(|filter| (partition, filter)));
    }

    fn release_partition(&self, _partition: Partition) {}
}

/// Clock and members, and what the owner reported.
pub(crate) struct Around {
    pub(crate) now_ms: AtomicU64,
    /// From there the clock advances with that of the runtime.
    pub(crate) since: Option<Instant>,
    pub(crate) trim_interval: Duration,
    /// The budget of the catch-up reads.
    pub(crate) read_bytes: usize,
    pub(crate) flow: Arc<FlowControl>,
    pub(crate) awaited: Mutex<Vec<MemberId>>,
    pub(crate) dead: Mutex<Vec<Member>>,
    /// How often the owner asked who is dead: once per host whenever it checks its deadlines.
    pub(crate) asked_dead: AtomicUsize,

    pub(crate) raised: Mutex<Vec<(PartitionGroup, OwnerEpoch)>>,
    pub(crate) fenced: watch::Sender<Vec<PartitionGroup>>,
}

impl Default for Around {
    fn default() -> Self {
        Self {
            now_ms: AtomicU64::new(0),
            since: None,
            // Shorter than anything a test waits for.
            trim_interval: Duration::from_millis(10),
            read_bytes: 64 << 20,
            flow: Arc::default(),
            awaited: Mutex::default(),
            dead: Mutex::default(),
            asked_dead: AtomicUsize::new(0),

            raised: Mutex::default(),
            fenced: watch::Sender::default(),
        }
    }
}

/// The one filter that no retained message matches.
pub(crate) const NOTHING_RETAINED: &str = "nothing/retained";

impl OwnerContext for Around {
    fn now_ms(&self) -> u64 {
        let passed = self.since.map_or(0, |since| u64::try_from(since.elapsed().as_millis()).unwrap());
        self.now_ms.load(Ordering::SeqCst) + passed
    }

    fn awaited_members(&self) -> Vec<MemberId> {
        self.awaited.lock().clone()
    }

    fn is_dead(&self, host: Incarnation) -> bool {
        self.asked_dead.fetch_add(1, Ordering::SeqCst);
        self.dead.lock().iter().any(|dead| dead.incarnation == host)
    }

    fn is_cluster_stopping(&self) -> bool {
        false
    }

    fn raise_epoch(&self, group: PartitionGroup, epoch: OwnerEpoch) {
        self.raised.lock().push((group, epoch));
    }

    fn is_linked(&self, _: &Member) -> bool {
        true
    }

    fn may_replace_session(&self, _: &Conflict) -> bool {
        false
    }

    fn allows_will(
        &self,
        _client_id: &bytestring::ByteString,
        _user: Option<&str>,
        _will: &tidemill_core::packet::Will,
    ) -> bool {
        true
    }

    fn publish_will(
        &self,
        _: Message,
        _: Option<bytestring::ByteString>,
        _: Option<IncomingPublish>,
    ) -> BoxFuture<'static, WillPublished> {
        unreachable!("nobody here has a will")
    }

    fn prepare_successor(
        &self,
        _: MemberId,
        _: PartitionGroup,
    ) -> BoxFuture<'static, Result<(), RequestError>> {
        // A successor that never responds.
        Box::pin(std::future::pending())
    }

    fn set_group_path(&self, _: SharedFilter, _: GroupPath) {}

    fn may_get_retained(&self, filter: &TopicFilter) -> bool {
        filter.as_str() != NOTHING_RETAINED
    }

    fn fenced(&self, group: PartitionGroup) {
        self.fenced.send_modify(|fenced| fenced.push(group));
    }
}
