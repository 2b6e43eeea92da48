//! The dependencies of the owner on the rest of the broker.

use super::metrics::OwnerMetrics;
use crate::read_budget::ReadBudget;
use crate::stream_state::Home;
use bytestring::ByteString;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tidemill_cluster_api::flow::FlowControl;
use tidemill_cluster_api::{DeadLetters, HostSide};
use tidemill_cluster_api::{RequestError, RouteExchange, Validity};
use tidemill_core::attach::QueueId;
use tidemill_core::attach::group::GroupPath;
use tidemill_core::member::{Incarnation, Member, MemberId, OwnerEpoch};
use tidemill_core::message::Message;
use tidemill_core::owner::attach::Conflict;
use tidemill_core::owner::effect::QueueEnd;
use tidemill_core::owner::wills::WillPublished;
use tidemill_core::packet::Will;
use tidemill_core::partition::{Offset, PartitionGroup, Partitioning};
use tidemill_core::queue::denials::OfflineAcl;
use tidemill_core::queue::limits::{DropReason, QueueLimits, TenantLimits};
use tidemill_core::queue::partition::inspect::Remainder;
use tidemill_core::session::in_flight::IncomingPublish;
use tidemill_core::session::pace::Pace;
use tidemill_core::topic::{SharedFilter, TopicFilter};
use tidemill_runtime::health::HealthIssues;
use tidemill_store::Log;
use tidemill_store::logs::Logs;
use tidemill_store::retained::CompactedLog;
use tidemill_store::state::State;
use tokio::sync::{mpsc, watch};

/// What the owner asks and tells the rest of the broker. Calls must not block.
pub trait OwnerContext: Send + Sync + 'static {
    /// Milliseconds since the Unix epoch. For deadlines only, never for order.
    fn now_ms(&self) -> u64;
    /// Members whose re-attach frames a new owner awaits before it lets new connections in. Empty on a broker without
    /// peers.
    fn awaited_members(&self) -> Vec<MemberId>;
    /// Whether this incarnation of a member is dead, so that its connections are gone.
    fn is_dead(&self, host: Incarnation) -> bool;
    /// Whether this broker and all others that have clients are shutting down.
    fn is_cluster_stopping(&self) -> bool;

    /// Whether deliveries can reach `host` now.
    fn is_linked(&self, host: &Member) -> bool;
    /// Whether another broker can take the store over without a change of any Lease.
    fn can_be_replaced(&self) -> bool {
        false
    }
    /// Reports that the group is served with a higher epoch than its lease has.
    fn raise_epoch(&self, group: PartitionGroup, epoch: OwnerEpoch);
    /// Whether an attach may discard the session of another user. Logs the decision.
    fn may_replace_session(&self, conflict: &Conflict) -> bool;
    /// Whether the client still has the right to publish its will.
    fn allows_will(&self, client_id: &ByteString, session_user: Option<&str>, will: &Will) -> bool;
    /// Whether clients can authenticate as users.
    fn has_users(&self) -> bool {
        false
    }
    /// `None` if offline sessions queue every matching message.
    fn offline_acl(&self) -> Option<Arc<dyn OfflineAcl>> {
        None
    }
    /// Publishes a will as a client would. Nothing depends on whether the future is polled.
    fn publish_will(
        &self,
        will: Message,
        username: Option<ByteString>,
        attempt: Option<IncomingPublish>,
    ) -> BoxFuture<'static, WillPublished>;

    /// `None` if the destinations of a client event accept it now. Otherwise the owner waits and asks again.
    fn back_pressure(&self, _event: &Message) -> Option<BoxFuture<'static, ()>> {
        None
    }
    /// Reports client events that were dropped at the limit of waiting events.
    fn events_dropped(&self, _events: usize) {}
    /// Reports whether a shared subscription has a queue.
    fn set_group_path(&self, target: SharedFilter, path: GroupPath);

    /// Whether a new subscription to `filter` may get retained messages that outlive this broker. May return true where
    /// the exact answer would take long.
    fn may_get_retained(&self, filter: &TopicFilter) -> bool;
    /// Whether an administrator has accepted the loss of the whole message log or the whole state. `store` is the
    /// [identity](State::identity) of their replacement.
    fn is_topic_loss_accepted(&self, store: &str) -> bool {
        let _ = store;
        false
    }
    /// Reports the number of messages that a queue has dropped since its last report.
    fn messages_dropped(&self, _queue: &QueueId, _reason: DropReason, _messages: u64) {}
    /// Reports the undelivered messages of a deleted queue.
    fn queue_deleted(&self, _queue: &QueueId, _end: QueueEnd, _remainder: Remainder) {}
    /// Reports that a persistent session was deleted at the end of its Session Expiry Interval.
    fn session_expired(&self, _client_id: &str) {}
    /// Reports that the store has lost acknowledged data. The broker can exit right after this call.
    fn data_lost(&self, _reason: &str) {}
    /// Reports that another owner has opened the group; this one has stopped serving it.
    fn fenced(&self, group: PartitionGroup);

    /// Calls [`OwnerService::prepare`](crate::service::OwnerService::prepare) on `successor`. The caller sets the timeout.
    fn prepare_successor(
        &self,
        successor: MemberId,
        group: PartitionGroup,
    ) -> BoxFuture<'static, Result<(), RequestError>>;
}

/// What queues may hold, and how fast they are served.
#[derive(Debug, Clone)]
pub struct QueueRules {
    pub limits: QueueLimits,
    pub tenants: TenantLimits,
    /// Most subscriptions of one persistent session.
    pub subscriptions_max: usize,
    /// The topic of dead letters; may contain `{clientId}`.
    pub dead_letter_topic: Arc<str>,
    /// The age at which a needed record is moved to the backlog log.
    pub park_after: Duration,
    /// Messages per second that one queue gets behind the head; `None` for as many as its receiver takes.
    pub replay_per_queue: Option<u32>,
    /// The same for all queues of this broker together, and its usage.
    pub replay_total: Option<(u32, Arc<Mutex<Pace>>)>,
}

impl Default for QueueRules {
    /// No bounds; a record is moved after an hour.
    fn default() -> Self {
        Self {
            limits: QueueLimits::NONE,
            tenants: TenantLimits::default(),
            subscriptions_max: usize::MAX,
            dead_letter_topic: "$dead/{clientId}".into(),
            park_after: Duration::from_secs(3_600),
            replay_per_queue: None,
            replay_total: None,
        }
    }
}

/// What [`super::service::OwnerService`] works on.
#[derive(Clone)]
pub struct OwnerParts {
    /// This broker.
    pub member: Member,
    /// Whether there can be other brokers.
    pub has_peers: bool,
    pub partitioning: Partitioning,
    /// How often a partition's trim floor is computed when little is read.
    pub trim_interval: Duration,
    /// They change with the config file.
    pub queues: watch::Receiver<QueueRules>,
    /// Offsets in one block of the index, if the state keeps an index.
    pub index_block_offsets: Offset,
    pub log: Arc<dyn Log>,
    /// Has the backlog log.
    pub logs: Arc<dyn Logs>,
    pub read_budget: Arc<ReadBudget>,
    /// The retained messages, if they are in a log that all brokers share.
    pub retained: Option<Arc<dyn CompactedLog>>,
    pub state: Arc<dyn State>,
    pub hosts: Arc<dyn HostSide>,
    pub flow: Arc<FlowControl>,
    pub dead_letters: Arc<dyn DeadLetters>,
    /// Gets each group that is open, for the streams that are at home in it.
    pub homes: mpsc::Sender<Home>,
    /// The routers of all brokers, including this one.
    pub route_exchange: Arc<dyn RouteExchange>,
    pub context: Arc<dyn OwnerContext>,
    pub validity: Arc<Validity>,
    pub backups: Arc<crate::backup::BackupSignals>,
    pub metrics: OwnerMetrics,
    /// Groups that are not served and partitions that are refused, with the reasons.
    pub troubles: Arc<HealthIssues>,
}
