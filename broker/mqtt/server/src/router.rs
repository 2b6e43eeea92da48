//! Routes messages to local mailboxes, to peers with live routes, and to partitions with durable routes. One table has all
//! three, so a topic is matched once.

mod countdown;
mod delivered;
mod internal;
mod live;
mod local;
mod matches;
mod probe;
mod publish;
mod retained;
mod routes;
mod shared;
mod sink;
mod tables;
mod unsettled;

pub use countdown::{PublishDone, PublishEnd};
pub use internal::RouterDeadLetters;
pub use live::LiveSubscription;
pub use matches::{Publisher, RouteCache};
pub use probe::RouterProbe;
pub use retained::{KeptValues, PeerAppendEnd, RetainedPage, RetainedProgress, RetainedRequest};
pub use shared::{MemberLeaves, SharedSubscription, strategy_of};
pub use sink::{Confirmation, PublishContext, Sink};
pub use unsettled::Joined;

use crate::mailbox::LinkFlush;
use delivered::Delivered;
use live::Announced;
use parking_lot::Mutex;
use retained::Retained;
use routes::PeerEntries;
use shared::Groups;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use tables::Tables;
use tidemill_cluster_api::flow::FlowControl;
use tidemill_cluster_api::{Forwarder, RouteExchange};
use tidemill_core::member::Member;
use tidemill_core::partition::{Partition, Partitioning};
use tidemill_metrics::Metrics;
use tidemill_store::Log;
use unsettled::Unsettled;

/// The router of one broker. Share it behind an `Arc`.
pub struct Router {
    own: Member,
    log: Arc<dyn Log>,

    metrics: Metrics,
    tables: Tables,
    flow: Arc<FlowControl>,
    /// Partitions whose durable routes are not known, as bits. They get every publish above QoS 0.
    unknown_partitions: AtomicU64,
    peer_entries: Mutex<PeerEntries>,
    shared: Groups,
    links: OnceLock<Links>,
    /// Not set if this broker has all clients itself.
    cluster: OnceLock<InCluster>,
    /// Counter for the unique ids of QoS 2 publishes.
    exactly_once: AtomicU64,
    /// QoS 2 publishes of persistent sessions whose outcome is not known yet. In a cluster their owners find it out.
    unsettled: Arc<Unsettled>,
    /// Not set if this broker does not retain messages.
    retained: OnceLock<Retained>,
    /// Whether a sink was ever added.
    has_sinks: AtomicBool,
    kept: Arc<KeptValues>,
}

/// The connection to the peers. A broker without peers does not have it, and does not track what it would announce.
struct Links {
    announced: Mutex<Announced>,
    exchange: Arc<dyn RouteExchange>,
    forwarder: Arc<dyn Forwarder>,
    flush: LinkFlush,
}

/// What only a broker of a cluster needs.
struct InCluster {
    delivered: Mutex<Delivered>,
}

impl Router {
    /// A router without routes. Every partition counts as interested in every topic until its routes are known, so that no
    /// message is lost.
    #[must_use]
    pub fn new(own: Member, partitioning: Partitioning, log: Arc<dyn Log>, metrics: Metrics) -> Self {
        let unknown = partitioning.partitions().fold(0, |bits, partition| bits | bit(partition));
        Self {
            own,
            log,

            metrics,
            tables: Tables::new(),
            flow: Arc::default(),
            unknown_partitions: AtomicU64::new(unknown),
            peer_entries: Mutex::default(),
            shared: Groups::default(),
            links: OnceLock::new(),
            cluster: OnceLock::new(),
            exactly_once: AtomicU64::new(0),
            unsettled: Arc::default(),
            retained: OnceLock::new(),
            has_sinks: AtomicBool::new(false),
            kept: Arc::default(),
        }
    }

    /// Connects the router with the peers. Call it at most once, before the first client is served.
    pub fn connect(&self, exchange: Arc<dyn RouteExchange>, forwarder: Arc<dyn Forwarder>) {
        let flushed = Arc::clone(&forwarder);
        let flush = LinkFlush(Arc::new(move || flushed.flush()));
        let is_first =
            self.links.set(Links { announced: Mutex::default(), exchange, forwarder, flush }).is_ok();
        debug_assert!(is_first, "a router is connected once");
    }

    /// Says that clients may be at other brokers. Call it before the first route arrives.
    pub fn join_cluster(&self) {
        self.cluster.get_or_init(|| InCluster { delivered: Mutex::default() });
    }

    #[must_use]
    pub fn is_in_cluster(&self) -> bool {
        self.cluster.get().is_some()
    }

    /// The log that durable publishes go to.
    #[must_use]
    pub fn log(&self) -> &Arc<dyn Log> {
        &self.log
    }

    /// The pauses that publishers wait for.
    #[must_use]
    pub fn flow(&self) -> &Arc<FlowControl> {
        &self.flow
    }

    /// The metrics that this router updates.
    #[must_use]
    pub fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// Partitions whose durable routes are not known, in order. The broker is not ready before there are none.
    #[must_use]
    pub fn unknown_partitions(&self) -> Vec<Partition> {
        let bits = self.unknown_partitions.load(Ordering::Acquire);
        partitions_of(bits).collect()
    }
}

impl fmt::Debug for Router {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Router").field("own", &self.own).finish_non_exhaustive()
    }
}

fn bit(partition: Partition) -> u64 {
    1_u64 << (partition.0 % 64)
}

fn partitions_of(bits: u64) -> impl Iterator<Item = Partition> {
    (0..64).filter(move |number| bits & (1_u64 << number) != 0).map(Partition)
}
