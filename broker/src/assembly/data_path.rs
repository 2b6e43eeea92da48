//! The parts between a client's socket and the log, and what is built around them.

use super::{Drainer, LiveConfig, StartError};
use crate::config_file::hide_variables;
use futures::future::BoxFuture;
use std::fmt;
use std::sync::Arc;
use tidemill_admin::{BrokerParts, ClusterSources, StartupPort};
use tidemill_auth::access::AccessControl;
use tidemill_bridges::Bridges;
use tidemill_cluster_api::OwnerSide;
use tidemill_cluster_api::{Forwarder, RouteExchange, Validity};
use tidemill_contract::config::{Config, Coordination};
use tidemill_core::member::Member;
use tidemill_diagnostics::Diagnostics;
use tidemill_metrics::Metrics;
use tidemill_reload::Reloads;
use tidemill_runtime::health::HealthIssues;
use tidemill_runtime::lifecycle::Lifecycle;
use tidemill_server::connection::{ServiceParts, Services};
use tidemill_server::registry::Registry;
use tidemill_server::router::{PeerAppendEnd, Router};
use tidemill_server::sys::PeerFigures;
use tidemill_store::Log;
use tidemill_store::logs::Logs;
use tidemill_store::retained::{LoadError, RetainedStorage};
use tidemill_streams::owner::monitor::Monitor;
use tidemill_streams::service::{StreamParts, Streams};

use tidemill_core::partition::Partitioning;

/// What a broker is built on.
#[derive(Clone)]
pub struct Foundation {
    pub own: Member,
    pub partitioning: Partitioning,
    pub validity: Arc<Validity>,
    /// They close with the broker.
    pub logs: Arc<dyn Logs>,
    /// The log of the cluster.
    pub log: Arc<dyn Log>,
    /// Where retained messages are stored; `None` if they end with the broker.
    pub retained: Option<RetainedStorage>,
}

/// The parts that owner and peers work with.
#[derive(Clone, Debug)]
pub struct DataPath {
    pub config: LiveConfig,
    pub lifecycle: Lifecycle,
    pub own: Member,
    pub validity: Arc<Validity>,
    pub partitioning: Partitioning,
    pub router: Arc<Router>,
    /// Also the [`HostSide`](tidemill_cluster_api::HostSide) of this broker.
    pub registry: Arc<Registry>,

    pub metrics: Metrics,
    pub gate: Arc<AccessControl>,
    pub reloads: Arc<Reloads>,
    pub streams: Arc<Streams>,
    pub bridges: Arc<Bridges>,
    /// What the status tells, beside the troubles of the log.
    pub troubles: Arc<HealthIssues>,
}

/// What is built around the data path.
pub struct Wiring {
    /// The owners of all sessions.
    pub owner: Arc<dyn OwnerSide>,
    /// `None` for a broker that has no peers.
    pub peers: Option<PeerWiring>,
    pub retained_end: PeerAppendEnd,
    pub admin: ClusterSources,
    /// For `$SYS`; `None` for a broker that has no peers.
    pub peer_figures: Option<Arc<dyn PeerFigures>>,
    /// Completes when this broker goes by the cluster's time. Has its own time limit.
    pub knows_time: BoxFuture<'static, ()>,
    /// The admin port, if it is open already.
    pub startup_port: Option<StartupPort>,
    /// `None` for a broker that has no peers.
    pub drainer: Option<Arc<Drainer>>,
    /// Gives back groups and membership when the broker stops. Has its own time limit.
    pub leave: BoxFuture<'static, ()>,
    /// Completes with the reason when the process must exit: the membership ended, an owner or a link panicked.
    pub failed: BoxFuture<'static, String>,
}

/// How the router reaches the other brokers.
pub struct PeerWiring {
    pub exchange: Arc<dyn RouteExchange>,
    pub forwarder: Arc<dyn Forwarder>,
}

impl DataPath {
    /// Builds router, registry and gate on `foundation`.
    ///
    /// # Errors
    ///
    /// [`StartError::File`] if users or rules cannot be read.
    pub fn new(config: &Config, foundation: Foundation) -> Result<Self, StartError> {
        let Foundation { own, partitioning, validity, log, logs, retained: _ } = foundation;
        let metrics = Metrics::with_diagnostics(Diagnostics::new(config))?;
        let router = Arc::new(Router::new(own.clone(), partitioning, log, metrics.clone()));
        let registry = Arc::new(Registry::new(own.clone(), partitioning, metrics.clone()));

        let troubles = Arc::default();
        let reloads = Reloads::new(metrics.clone(), Arc::clone(&troubles));
        let gate = AccessControl::open(config, &reloads, &metrics)?;
        let monitor = Arc::new(Monitor::new(&metrics, Arc::clone(&troubles))?);
        let parts = StreamParts {
            own: own.clone(),
            validity: Arc::clone(&validity),
            router: Arc::clone(&router),
            logs,
            monitor,
        };
        let streams = Streams::open(config, parts, &reloads)?;
        Ok(Self {
            config: LiveConfig::new(config),
            bridges: Bridges::new(Arc::clone(&router), Arc::clone(&streams), Arc::clone(&troubles))?,
            lifecycle: Lifecycle::default(),
            own,
            validity,
            partitioning,
            router,
            registry,
            metrics,
            gate,
            reloads,
            streams,
            troubles,
        })
    }

    /// Prepares the router, with the streams and the stored retained messages. Must complete before anything is published.
    pub(super) async fn prepare(
        &self,
        config: &Config,
        retained: Option<RetainedStorage>,
    ) -> Result<(), LoadError> {
        if config.coordination == Coordination::Kubernetes {
            self.router.join_cluster();
        }
        self.router.configure_groups(config);
        self.bridges.configure(config);
        self.streams.prepare().await;
        // The default limit applies only to new messages. `Services` sets it.
        let bytes_max = config.limits.retained_bytes.unwrap_or(u64::MAX);
        self.router.serve_retained(bytes_max, retained, &self.gate).await
    }

    /// Connects router and registry to owner and peers. After this, clients may connect.
    pub(super) fn connect(&self, config: &Config, wiring: &Wiring) -> Arc<Services> {
        if let Some(PeerWiring { exchange, forwarder }) = &wiring.peers {
            self.router.connect(Arc::clone(exchange), Arc::clone(forwarder));
        }
        self.registry.connect(Arc::clone(&wiring.owner));
        Services::new(
            config,
            ServiceParts {
                lifecycle: self.lifecycle.clone(),
                own: self.own.clone(),
                validity: Arc::clone(&self.validity),
                router: Arc::clone(&self.router),
                registry: Arc::clone(&self.registry),

                owner: Arc::clone(&wiring.owner),
                streams: Arc::clone(&self.streams) as _,
                gate: Arc::clone(&self.gate),
            },
        )
    }
}

impl From<&DataPath> for BrokerParts {
    fn from(data_path: &DataPath) -> Self {
        let DataPath { own, partitioning, router, registry, metrics, gate, streams, .. } = data_path.clone();
        Self { own, partitioning, router, registry, metrics, gate, streams, hide_variables }
    }
}

impl fmt::Debug for Foundation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Foundation").field("own", &self.own).finish_non_exhaustive()
    }
}

impl fmt::Debug for Wiring {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Wiring").finish_non_exhaustive()
    }
}
