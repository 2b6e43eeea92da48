//! Membership, ownership and the links between brokers, as the rest of the broker sees them.

pub mod flow;
pub mod interner;
mod owner;
mod requests;

pub use owner::{DeadLetterError, DeadLetters, HostSide, OwnerSide, OwnerSideExt};
pub use requests::{RequestError, StreamHandler, StreamPeers, StreamResult};

use bytestring::ByteString;
use futures::future::BoxFuture;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tidemill_core::attach::group::HostMembers;
use tidemill_core::attach::{Attachment, ConnectionEpoch, Deliver, OwnerError, Release};
use tidemill_core::member::{Member, MemberEpoch, MemberId, OwnerEpoch};
use tidemill_core::partition::{Partition, PartitionGroup};
use tidemill_core::record::Record;
use tidemill_core::routes::AwaitedBrokers;
use tidemill_core::routes::{LiveChanges, LiveRoute};
use tidemill_core::topic::TopicFilter;
use tidemill_membership::hold::message::PeerMessage;
use tidemill_membership::hold::status::HoldStatus;
use tidemill_membership::log_reach::LogReach;
use tidemill_membership::timings::{Mode, Timings};
use tidemill_runtime::clock::boot_time_nanos;
use tokio::sync::{mpsc, oneshot, watch};

/// The version of the peer protocol. Brokers with different versions do not run together.
pub const PROTOCOL: u16 = 5;

/// Who is in the cluster and who owns what, as this broker sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterView {
    pub own: Member,
    /// 0 before it has joined.
    pub own_epoch: MemberEpoch,
    /// All members whose lease is held, this broker included.
    pub members: BTreeMap<MemberId, MemberInfo>,
    /// The owner of each partition group, by group number; `None` while nobody has it.
    pub owners: Vec<Option<GroupOwner>>,
}

/// One member whose lease is held.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberInfo {
    /// The incarnation that holds the lease.
    pub member: Member,
    pub epoch: MemberEpoch,
    /// `host:port` where its peers reach it.
    pub endpoint: String,
    /// Whether it may have clients: `Serving` or `Draining`. Readiness and route gates wait for such a member.
    pub serving: bool,
    /// Whether it is leaving: `Draining` or `Leaving`.
    pub leaving: bool,
    /// Whether the log's storage answers others and not it: it serves clients, and others own its partition groups.
    pub is_cut_off: bool,
    /// See [`Coordination::set_store_status`].
    pub store_status: String,
}

/// Who owns a partition group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupOwner {
    pub member: Member,
    pub epoch: OwnerEpoch,
}

/// Until when this broker may acknowledge, deliver and commit. One atomic load and one clock read on the hot path.
#[derive(Debug)]
pub struct Validity {
    valid_until_nanos: AtomicU64,
    is_joining: AtomicBool,
}

impl Validity {
    /// Valid without end: for `coordination: local`, where the lock of the data directory excludes a second broker.
    #[must_use]
    pub fn always() -> Self {
        Self { valid_until_nanos: AtomicU64::new(u64::MAX), is_joining: AtomicBool::new(false) }
    }

    /// Not valid until [`Self::set`] says so.
    #[must_use]
    pub fn never() -> Self {
        Self { valid_until_nanos: AtomicU64::new(0), is_joining: AtomicBool::new(false) }
    }

    /// Sets the end, in nanoseconds of the boot-time clock ([`boot_time_nanos`]).
    pub fn set(&self, until_nanos: u64) {
        self.valid_until_nanos.store(until_nanos, Ordering::Release);
    }

    /// Sets whether the member Lease says `Joining`.
    pub fn set_joining(&self, is_joining: bool) {
        self.is_joining.store(is_joining, Ordering::Release);
    }

    /// Whether this broker may accept a client. A joining broker may not, because it may be unable to reach the owners.
    #[must_use]
    pub fn admits_clients(&self) -> bool {
        self.is_valid() && !self.is_joining.load(Ordering::Acquire)
    }

    /// Whether it never ends, because this broker is a cluster of its own.
    #[must_use]
    pub fn is_for_good(&self) -> bool {
        self.valid_until_nanos.load(Ordering::Acquire) == u64::MAX
    }

    /// Whether this broker may act now. Check it just before each acknowledgement.
    #[inline]
    #[must_use]
    pub fn is_valid(&self) -> bool {
        let until = self.valid_until_nanos.load(Ordering::Acquire);
        until == u64::MAX || boot_time_nanos() < until
    }
}

/// Commands of the coordination to the owner.
#[derive(Debug)]
pub enum GroupCommand {
    /// This broker owns the group: fence, load, serve. The epoch it serves with is the higher of `epoch` and the stored
    /// one + 1; see [`Coordination::raise_epoch`].
    Start {
        group: PartitionGroup,
        /// The epoch that the lease was claimed with.
        epoch: OwnerEpoch,
    },
    /// Ask `successor` to prepare for a handover, and keep serving the group. Drop `ended` when it has responded, or after
    /// 10 s. A [`Self::Stop`] may follow at any time, or never.
    Prepare { group: PartitionGroup, successor: MemberId, ended: oneshot::Sender<()> },
    /// Stop serving the group for good, then notify `stopped`. After that, nothing of the group may be acknowledged.
    Stop { group: PartitionGroup, stopped: oneshot::Sender<()> },
}

/// How brokers agree on membership and ownership: `local` or `kubernetes`.
pub trait Coordination: Send + Sync + 'static {
    /// The current view and its changes.
    fn view(&self) -> watch::Receiver<Arc<ClusterView>>;

    /// Whether this broker may act. When it becomes invalid, every client is closed and every group stopped; then the
    /// process restarts.
    fn validity(&self) -> Arc<Validity>;

    /// The commands for the owner. Taken once; `None` afterwards.
    fn take_group_commands(&self) -> Option<mpsc::Receiver<GroupCommand>>;

    /// Writes `epoch` back to the lease of `group`: the owner serves the group with a higher epoch than the lease has.
    fn raise_epoch(&self, group: PartitionGroup, epoch: OwnerEpoch);

    /// The owner has stopped serving `group` without being told to: another owner has opened it, or its state cannot be
    /// read. The group is given back; with `local` the whole membership ends, because the newest start wins.
    fn group_lost(&self, group: PartitionGroup);

    /// This broker has bound its listeners and knows the routes of all serving members: `Joining` becomes `Serving`.
    fn ready_to_serve(&self);

    /// Sets which members answer on their peer links; written into the member lease with the next renewal.
    fn set_reachable(&self, reachable: Vec<MemberId>);

    /// The membership messages for peers. Taken once; `None` afterwards. Messages may be dropped.
    fn take_messages(&self) -> Option<mpsc::Receiver<(MemberId, PeerMessage)>> {
        None
    }

    /// Takes a membership message of a peer. Never waits.
    fn handle_message(&self, from: &Member, message: PeerMessage) {
        let _ = (from, message);
    }

    /// Whether an administrator's acceptance of a lost log or state topic is in effect for the store with this identity.
    fn is_topic_loss_accepted(&self, store: &str) -> bool {
        let _ = store;
        false
    }

    /// The members that left without a drain, each with the time since its latest failure. A failure is listed before
    /// the view omits the incarnation.
    fn failures(&self) -> Vec<(MemberId, Duration)> {
        Vec::new()
    }

    /// What keeps the membership from its normal operation.
    fn hold_status(&self) -> HoldStatus {
        HoldStatus::default()
    }

    /// If the member Lease may list `peer` as reachable: how long after the end of its link the messages that cannot
    /// be forwarded to it must stay unacknowledged. Includes the effect of every earlier [`Self::set_reachable`].
    fn forward_wait(&self, peer: &MemberId) -> Option<Duration> {
        let _ = peer;
        None
    }

    /// Whether `peer` has served and its Lease does not list this broker as reachable.
    fn is_omitted_by(&self, peer: &Member) -> bool {
        let _ = peer;
        false
    }

    /// If the incarnation of `peer` with this epoch was expired while its Lease listed this broker: its
    /// [`Self::forward_wait`]. Known before the view omits the peer.
    fn forward_wait_of_expired(&self, peer: &MemberId, epoch: MemberEpoch) -> Option<Duration> {
        let _ = (peer, epoch);
        None
    }

    /// Sets the digest of this broker's routes, for people and for members that join; written with the next renewal.
    fn set_route_digest(&self, digest: u128) {
        let _ = digest;
    }

    /// Sets the revision of the streams that this broker captures; shown in the member lease, where the operator reads it.
    fn set_streams_revision(&self, revision: u64) {
        let _ = revision;
    }

    /// Sets the hash of the live settings that are in effect. The operator reads it in the member lease.
    fn set_settings_hash(&self, hash: u64) {
        let _ = hash;
    }

    /// Sets the status of this broker's database as JSON. Peers and the operator read it in the member lease.
    fn set_store_status(&self, status: String) {
        let _ = status;
    }

    /// Sets how the log's storage answers this broker and its peers. A broker that it alone does not answer gives its
    /// groups to others.
    fn set_log_reach(&self, reach: LogReach) {
        let _ = reach;
    }

    /// Sets what people should know of this broker; shown in the member lease, where the operator reads it.
    fn set_troubles(&self, troubles: String) {
        let _ = troubles;
    }

    /// Completes when the membership of this incarnation has ended and the broker has not asked for it: the process
    /// must exit.
    fn ended(&self) -> BoxFuture<'static, String>;

    /// Hands the groups over to the members that are not leaving: `Serving` becomes `Draining`. This broker stays a
    /// valid member until [`Self::leave`]. The default is for a broker without peers.
    fn drain(&self) {}

    /// Leaves the cluster: stops and releases every group, then the member lease. Bounded by the lease's duration.
    fn leave(&self) -> BoxFuture<'static, ()>;
}

/// Some members have not confirmed a route in time, so nobody may be told that it is effective.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("these brokers did not confirm the route in time: {missing:?}")]
pub struct GateClosed {
    /// The members that have not confirmed it.
    pub missing: Vec<MemberId>,
}

/// How long the gate of a durable route takes at most if it begins now: the duration of a lease, which may depend on
/// the number of members, + 5 s.
pub type DurableGate = Arc<dyn Fn(&ClusterView) -> Duration + Send + Sync>;

/// The longest wait of a durable SUBACK for the confirmation of all members: the lease duration + 5 s. Any member
/// may use the longer lease of [`Mode::Disconnect`].
#[must_use]
pub fn durable_gate(timings: Option<Timings>, member_count: usize) -> Duration {
    timings.unwrap_or_else(|| Timings::of(Mode::Disconnect, member_count)).duration + Duration::from_secs(5)
}

/// Tells peers about routes and waits until they have them. A SUBACK waits for that; the wait is called its gate.
pub trait RouteExchange: Send + Sync + 'static {
    /// Announces changes of live routes. The future completes when every linked peer has them, or has lost its
    /// link: the gate of a live SUBACK. The changes are announced even when the future is dropped.
    fn announce_live(&self, changes: LiveChanges) -> BoxFuture<'static, ()>;

    /// Announces durable routes of a partition that this broker serves. Completes when the awaited brokers
    /// have them: the gate of a durable SUBACK. It ends by itself after [`Self::durable_gate`].
    fn announce_durable(
        &self,
        partition: Partition,
        filters: Vec<TopicFilter>,
        awaited: AwaitedBrokers,
    ) -> BoxFuture<'static, Result<(), GateClosed>>;

    /// Withdraws durable routes. Nobody has to wait for that: a peer that still has them appends too much, never too
    /// little.
    fn withdraw_durable(&self, partition: Partition, filters: Vec<TopicFilter>);

    /// How long the gate of a durable route takes at most if it begins now.
    fn durable_gate(&self) -> Duration;

    /// This broker serves or stops serving `partition`. While it serves it, the partition's durable routes are
    /// exactly those announced since; peers are told the full set.
    fn set_partition_routes(&self, partition: Partition, epoch: OwnerEpoch, filters: Vec<TopicFilter>);

    /// This broker no longer announces the routes of `partition`; they stay valid until the next owner announces its
    /// own.
    fn release_partition(&self, partition: Partition);
}

/// Called once: when a peer has put a forwarded message into its mailboxes, or when its link was broken.
pub type ForwardDone = Box<dyn FnOnce() + Send>;

/// A message that a peer forwarded.
#[derive(Debug)]
pub struct Forwarded {
    pub sequence: u64,
    pub record: Record,
    pub groups: Vec<String>,
    /// The payloads of the next QoS 0 messages, which are otherwise equal to `record`.
    pub burst: Vec<bytes::Bytes>,
}

/// Sends messages to peers that have live routes.
pub trait Forwarder: Send + Sync + 'static {
    /// Queues one message for one peer. With `done` (QoS > 0) it is called when the peer took it; if a peer does not
    /// answer within 2 s, its link is broken, and `done` is called once the peer is sure to notice the gap. Never waits.
    fn forward(&self, to: &MemberId, record: &[u8], done: Option<ForwardDone>);

    /// Queues several QoS 0 messages for one peer.
    fn forward_burst(&self, to: &MemberId, records: &mut dyn Iterator<Item = &[u8]>) {
        records.for_each(|record| self.forward(to, record, None));
    }

    /// Queues a QoS 0 message that is also for one member of each of `groups`.
    fn forward_to_groups(&self, to: &MemberId, record: &[u8], groups: Vec<String>);

    /// Sends what was queued. Never waits.
    fn flush(&self);

    /// Whether some peer is far behind with forwards above QoS 0.
    fn is_congested(&self) -> bool;

    /// If this one is: completes when it has caught up, or its link has ended.
    fn back_pressure(&self, peer: &MemberId) -> Option<BoxFuture<'static, ()>>;

    /// Whether a forward can reach the peer now.
    fn is_linked(&self, peer: &MemberId) -> bool;
}

/// What the cluster needs from this broker: it applies routes, delivers what peers forward and what owners hand over,
/// and lists the connections. No call may wait.
pub trait LocalBroker: Send + Sync + 'static {
    /// Adds, then removes live routes of a peer. The exchange passes all routes in slices, and never changes the routes
    /// of one peer or one partition concurrently.
    fn change_live_routes(&self, peer: &MemberId, added: &[LiveRoute], removed: &[LiveRoute]);

    /// Adds, then removes durable routes of a partition, including those that this broker's own owner announces.
    fn change_partition_routes(&self, partition: Partition, added: &[TopicFilter], removed: &[TopicFilter]);

    /// All durable routes of a partition have been added. Until then every publish above QoS 0 goes to the partition.
    /// The exchange may hold its lock, so it must not be called here.
    fn mark_partition_known(&self, partition: Partition);

    /// Reverts [`Self::mark_partition_known`]. The exchange holds its lock, so it must not be called here.
    fn forget_partition_routes(&self, partition: Partition);

    /// Puts messages that a peer forwarded into the mailboxes of the local receivers; they are never forwarded again.
    /// `taken` (QoS > 0) is called when they are there; the link is broken if that takes longer than 2 s.
    fn deliver_forwarded(&self, peer: &MemberId, messages: &[Forwarded], taken: Option<ForwardDone>);

    /// QoS > 0 messages that a peer forwarded may have been lost: closes the clean sessions that subscribe above
    /// QoS 0. `messages` is their number, if it is known.
    fn handle_lost_forwards(&self, peer: &MemberId, messages: Option<u64>);

    /// A peer learns these live routes only now, although it could publish before: closes the clean sessions that may have
    /// missed a message above QoS 0.
    fn handle_late_routes(&self, peer: &MemberId, routes: &[LiveRoute]);

    /// Client ids in `group` that are attaching. Call this before [`Self::attachments`], so that a client that becomes
    /// attached in between is in one of the two.
    fn attaching(&self, group: PartitionGroup) -> Vec<ByteString>;

    /// All connections whose client id is in `group`.
    fn attachments(&self, group: PartitionGroup) -> Vec<Attachment>;

    /// All members of the shared subscriptions in `group`.
    fn members(&self, group: PartitionGroup) -> HostMembers;

    /// A new owner has taken `told`: tells it what has happened to the members since they were listed.
    fn rejoined(&self, group: PartitionGroup, told: &HostMembers);

    /// Passes on what a new owner answered for an attachment: the new connection epoch, or why the connection is
    /// refused. If the connection has ended in the meantime, the owner must be told again: the
    /// first report may have arrived too early.
    fn reattached(
        &self,
        group: PartitionGroup,
        attachment: &Attachment,
        result: Result<ConnectionEpoch, OwnerError>,
    );

    /// Delivers messages to a session that is connected here.
    fn deliver(&self, deliver: Deliver);

    /// The owner has stored PUBRECs that this broker reported: sends their PUBRELs.
    fn release(&self, release: Release);

    /// Closes the connection that a newer one replaced. Completes when it is closed, or after 6 s.
    fn take_over(&self, client_id: &str, connection: ConnectionEpoch) -> BoxFuture<'static, ()>;
}

/// The parts of this broker that its cluster node calls.
#[derive(Clone)]
pub struct LocalParts {
    pub owner: Arc<dyn OwnerSide>,
    /// Routes, mailboxes and connections.
    pub broker: Arc<dyn LocalBroker>,
}
