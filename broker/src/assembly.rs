//! Builds the broker that the config describes. This is the only place that connects its parts.
//!
//! The order is: data directory, membership, store, data path, owners and peers, admin port, listeners.

mod absent_owners;
mod adapters;
pub(crate) mod backup;
mod counts;
mod data_path;
mod database;
mod descriptors;
#[cfg(feature = "kafka")]
mod direct_path;
mod drain;
mod gap_closer;
mod health;
mod homes;
mod kafka_loss;
mod live_settings;
mod lost_brokers;
pub mod membership;
mod membership_health;
mod queues;
mod readiness;
mod running;
pub mod storage;
mod watermark;

pub use data_path::{DataPath, Foundation, PeerWiring, Wiring};
pub use drain::Drainer;
pub use live_settings::{ConfigSource, LiveConfig};
pub use running::Running;

use crate::config_file::Environment;
use crate::features::{self, MissingFeature};
use futures::FutureExt;
use std::io;
use tidemill_admin::query::Brokers;
use tidemill_admin::{
    Admin, AdminError, AdminParts, ClusterSources, OwnedPartitions, StartupPort, Tokens, listener_document,
};
use tidemill_auth::access::AccessControl;
use tidemill_cluster::node::ClusterNode;
use tidemill_cluster::peer::handshake::LinkTerms;
use tidemill_cluster_api::{Coordination, LocalParts};
use tidemill_contract::config::ConfigError;
use tidemill_metrics::Metrics;
use tidemill_reload::{FileError, Reloads};
use tidemill_runtime::data_directory::{DataDirectory, LockError};
use tidemill_runtime::lifecycle::Phase;
use tidemill_server::connection::{ConnectionLimiter, ConnectionThreads, default_count};
use tidemill_server::listener::{Acceptor, BindError, Dispatcher, Listener};
use tidemill_server::otlp::Exporter;
use tidemill_server::router::{PeerAppendEnd, Router, RouterDeadLetters};
use tidemill_server::sys::SysPublisher;
use tidemill_store::retained::LoadError;
use tidemill_store_remote::adapter::CallError;
use tidemill_streams::http::StreamApi;
use tidemill_streams::service::Streams;

use adapters::{BrokerContext, LocalDelivery};
use database::Database;
use futures::future::BoxFuture;
use gap_closer::GapCloser;
use health::{HealthWatch, Observed};
use kafka_loss::KafkaLoss;
use lost_brokers::RunMarker;
use membership::{Joined, MembershipError};
use readiness::{serve_when_ready, waiting_for};
use std::sync::Arc;
use std::time::Duration;
use storage::{Storage, StorageError};
use tidemill_contract::admin::trouble::HealthIssue;
use tidemill_contract::config::Config;
use tidemill_core::partition::{Partitioning, PartitioningError};
use tidemill_core::queue::queue_index::BLOCK_OFFSETS;
use tidemill_owner::metrics::OwnerMetrics;
use tidemill_owner::parts::OwnerParts;
use tidemill_owner::service::OwnerService;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

/// How often an owner checks whether the log can be trimmed, when little is read.
const TRIM_INTERVAL: Duration = Duration::from_secs(30);

/// The broker does not start.
#[derive(Debug, thiserror::Error)]
pub enum AssemblyError {
    /// The data directory belongs to another process or cannot be used.
    #[error(transparent)]
    DataDirectory(#[from] LockError),
    /// The partitioning is invalid. The check of the config refuses it earlier.
    #[error(transparent)]
    Partitioning(#[from] PartitioningError),
    #[error(transparent)]
    Membership(#[from] MembershipError),
    /// The log or the state cannot be used.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// A part of the data path does not start.
    #[error(transparent)]
    Start(#[from] StartError),
}

/// A part of the broker cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The config contradicts itself.
    #[error("config is not valid")]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Feature(#[from] MissingFeature),
    #[error(transparent)]
    Bind(#[from] BindError),
    /// Certificates, users or rules cannot be used.
    #[error(transparent)]
    File(#[from] FileError),
    /// A credential or TLS file of the database cannot be used.
    #[error(transparent)]
    StoreFile(CallError),
    /// The stored retained messages cannot be read.
    #[error(transparent)]
    Retained(#[from] LoadError),
    #[error(transparent)]
    Admin(#[from] AdminError),
    /// The system provides no threads, or no random bytes.
    #[error("cannot start threads or read the system random number generator")]
    Threads(#[source] io::Error),
    /// A metric is registered twice, which is a bug.
    #[error("cannot register metrics")]
    Metrics(#[from] prometheus::Error),
}

/// Shared subscriptions notice the end of a member's session at most this much later.
const SHARED_SWEEP_EVERY: Duration = Duration::from_secs(1);

/// Starts the broker of `config`. Completes when it listens; with leases that is after it has joined.
///
/// # Errors
///
/// [`AssemblyError`] says what to change; nothing is left running.
pub async fn start(config: &Config, environment: &Environment) -> Result<Running, AssemblyError> {
    features::check(config).map_err(StartError::from)?;
    let partitioning = Partitioning::new(config.partition_count(), config.group_count())?;
    let directory = DataDirectory::lock(&config.data.directory)?;
    let startup_port = StartupPort::open(config).await.map_err(StartError::from)?;
    // Opening the store can write to it, which must wait until no older member runs.
    let member =
        membership::join(config, environment, &directory, partitioning, startup_port.as_ref()).await?;
    let older = storage::older_format(config);
    let storage = match storage::open(config, environment, directory, partitioning, older).await {
        Ok(storage) => storage,
        Err(error) => {
            member.leave().await;
            return Err(error.into());
        }
    };
    let joined = member.identify(&storage).await?;
    start_joined(config, storage, joined, startup_port).await
}

/// Starts a broker on a storage and a membership that are there already.
///
/// # Errors
///
/// As [`start`].
pub async fn start_on(config: &Config, storage: Storage, joined: Joined) -> Result<Running, AssemblyError> {
    start_joined(config, storage, joined, None).await
}

async fn start_joined(
    config: &Config,
    storage: Storage,
    mut joined: Joined,
    startup_port: Option<StartupPort>,
) -> Result<Running, AssemblyError> {
    let partitioning = Partitioning::new(config.partition_count(), config.group_count())?;
    let coordination = Arc::clone(&joined.coordination);
    if let Some(database) = &storage.database {
        database.follow_membership(&coordination, &mut joined.tasks);
    }
    let foundation = Foundation {
        own: coordination.view().borrow().own.clone(),
        partitioning,
        validity: coordination.validity(),
        logs: Arc::clone(&storage.logs),
        log: Arc::clone(&storage.log),
        retained: Some(storage.retained.clone()),
    };
    let mut marker = joined.peers.is_none().then(|| RunMarker::create(storage.directory.path()));
    let wire = |data_path: &DataPath| {
        marker.iter().for_each(|marker| marker.report_crash(&data_path.metrics));
        joined.tasks.spawn(lost_brokers::report(coordination, data_path.metrics.clone()));
        Ok(Wiring { startup_port, ..wire(config, data_path, storage, joined)? })
    };
    let running = start_with(config, foundation, wire).await?;
    marker.iter_mut().for_each(RunMarker::note_start);
    let leave = running.leave.map(move |()| marker.iter().for_each(RunMarker::remove)).boxed();
    Ok(Running { leave, ..running })
}

/// Starts a broker on `foundation`: `wire` builds its owner and its peers around the router and the registry.
///
/// # Errors
///
/// [`StartError`] says what to change; nothing is left running.
pub async fn start_with(
    config: &Config,
    foundation: Foundation,
    wire: impl FnOnce(&DataPath) -> Result<Wiring, StartError>,
) -> Result<Running, StartError> {
    features::check(config)?;
    config.check()?;
    let (logs, retained) = (Arc::clone(&foundation.logs), foundation.retained.clone());
    let data_path = DataPath::new(config, foundation)?;
    let listeners = bind_listeners(config, &data_path).await?;
    data_path.prepare(config, retained).await?;
    let wiring = wire(&data_path)?;
    let services = data_path.connect(config, &wiring);
    let count = config.threads.map_or_else(default_count, usize::from);
    let threads = Arc::new(ConnectionThreads::start(count, &services).map_err(StartError::Threads)?);

    let mut tasks = JoinSet::new();
    tasks.spawn({
        let (threads, services) = (Arc::clone(&threads), Arc::clone(&services));
        async move { threads.time_sweeps(&services).await }
    });
    let api = StreamApi::new(Arc::clone(&services), Arc::clone(&data_path.streams), listener_document);
    let parts = admin_parts(config, &data_path, &wiring, &threads, &api)?;
    let admin = Admin::bind(config, parts, wiring.startup_port).await?;
    let (admin_address, admin_tls_address) = (admin.address(), admin.tls_address());
    tracing::info!(url = %admin.console_url(), "web console");
    tasks.spawn(admin.serve());
    tasks.extend(span_export(config, &data_path)?);
    start_maintenance(config, &data_path, &services, &mut tasks);
    let following = Arc::clone(&data_path.router).follow_retained(
        wiring.admin.view,
        Arc::clone(&data_path.validity),
        wiring.retained_end,
    );
    // By a clock that is ahead, the copy would leave out messages as expired.
    tasks.spawn(wiring.knows_time.then(|()| following));
    tasks.spawn(sweep_shared(Arc::clone(&data_path.router)));
    let sys = SysPublisher::new(Arc::clone(&data_path.router), wiring.peer_figures);
    tasks.spawn(sys.run(data_path.config.subscribe()));
    let connections = ConnectionLimiter::new(Arc::clone(&services), descriptors::connections_max(config));
    let dispatcher = Dispatcher::new(
        &listeners,
        Arc::clone(&services),
        api,
        Arc::clone(&threads),
        Arc::clone(&connections),
    );
    let dispatcher = dispatcher.map_err(StartError::Threads)?;
    let (addresses, urls): (Vec<_>, Vec<_>) = listeners.iter().map(|one| (one.address(), one.url())).unzip();
    for listener in listeners {
        // A listener ends during a drain, and a task that ends is a failure.
        tasks.spawn(listener.accept(Arc::clone(&dispatcher)).then(|()| std::future::pending()));
    }
    tasks.extend(wiring.drainer.clone().map(Drainer::run));
    data_path.lifecycle.advance(Phase::Serving);
    tracing::info!(?addresses, urls = urls.join(" "), admin = %admin_address, "broker started");
    Ok(Running {
        logs,
        data_path,
        services,
        threads,
        addresses,
        admin_address,
        admin_tls_address,
        connections,
        tasks,
        drainer: wiring.drainer,
        leave: wiring.leave,
        failed: wiring.failed,
    })
}

/// Starts the tasks for reloads, access control, bridges and the memory limit.
fn start_maintenance(
    config: &Config,
    data_path: &DataPath,
    services: &Arc<tidemill_server::connection::Services>,
    tasks: &mut JoinSet<()>,
) {
    tasks.spawn(Arc::clone(&data_path.reloads).run());
    tasks.spawn(Arc::clone(&data_path.gate).run());
    tasks.spawn(Arc::clone(&data_path.bridges).run());
    tasks.spawn(watch_stream_access(data_path, config));
    tasks.spawn(watermark::watch(
        Arc::clone(services),
        Arc::clone(&data_path.troubles),
        data_path.config.subscribe(),
    ));
}

/// Builds the owner and the peers around the data path, and starts them.
fn wire(
    config: &Config,
    data_path: &DataPath,
    storage: Storage,
    joined: Joined,
) -> Result<Wiring, StartError> {
    let Joined { coordination, durable_gate, peers, mut tasks } = joined;
    let (registry, has_peers) = (data_path.metrics.registry(), peers.is_some());
    storage.logs.register_metrics(registry)?;

    let node =
        ClusterNode::new(link_terms(config, data_path.partitioning), Arc::clone(&coordination), durable_gate);
    let store = storage.for_backup(data_path.partitioning);
    connect_store(&storage, &node, has_peers, data_path, &mut tasks);
    let Storage { logs, log, state, retained, directory, topic_prefix, database, .. } = storage;
    let loss = KafkaLoss::open(config, directory.path(), data_path, &coordination)?;
    let context = BrokerContext::new(config, &coordination, data_path, &node, loss.clone());
    let observed = Observed::new(Arc::clone(&logs), data_path, &context.fencings, &coordination, &node);
    let (homes, opened) = mpsc::channel(1);
    let parts = OwnerParts {
        homes,
        member: data_path.own.clone(),
        partitioning: data_path.partitioning,
        trim_interval: TRIM_INTERVAL,
        queues: data_path.config.queue_rules(),
        index_block_offsets: BLOCK_OFFSETS,
        has_peers,
        log,
        logs,
        read_budget: Arc::default(),
        retained: retained.shared(),
        state,
        hosts: Arc::new(node.directory().clone()),
        route_exchange: Arc::new(node.exchange().clone()),
        flow: Arc::clone(data_path.router.flow()),
        dead_letters: Arc::new(RouterDeadLetters::new(&data_path.router)),
        context: Arc::new(context),
        validity: coordination.validity(),
        backups: Arc::default(),
        metrics: OwnerMetrics::register(registry)?,
        troubles: Arc::clone(&data_path.troubles),
    };
    tasks.spawn(homes::serve(data_path, topic_prefix, &parts, opened, &node, &coordination));
    let owner = OwnerService::new(parts);
    start_node(&node, data_path, &owner, &mut tasks);
    counts::register(registry, &node)?;

    let stop = data_path.lifecycle.reached(Phase::Stopping);
    start_owner(&owner, &node, &*coordination, &mut tasks);
    tasks.spawn(Arc::clone(&node).run(peers, stop.clone()));
    let (health, troubles) = HealthWatch::new(observed, registry)?;
    tasks.spawn(health.run(stop));
    tasks.spawn(data_path.config.announce(Arc::clone(&coordination)));
    let awaited = database.clone().filter(|_| has_peers);
    tasks.spawn(serve_when_ready(Arc::clone(&coordination), Arc::clone(&node), awaited));
    let brokers =
        Brokers::new(data_path, coordination.view(), Some(Arc::clone(&owner)), Some(Arc::clone(&node)));
    let brokers = Arc::new(brokers);
    tasks.spawn(Arc::clone(&brokers).answer_peers());
    let (backups, signals) = (backup::online(store, &owner, data_path)?, Arc::clone(&owner.parts().backups));
    let admin = cluster_sources(data_path, &coordination, &node, owner, &brokers, troubles, (database, loss));
    Ok(Wiring {
        owner: Arc::new(node.directory().clone()),
        peers: has_peers.then(|| PeerWiring {
            exchange: Arc::new(node.exchange().clone()),
            forwarder: Arc::clone(node.forwards()) as _,
        }),
        retained_end: exchange_retained_ends(&node, data_path, &mut tasks),
        admin: ClusterSources { backups, ..admin },
        peer_figures: has_peers.then_some(brokers),
        knows_time: node.clocks().known(&coordination.view().borrow()),
        startup_port: None,
        drainer: has_peers.then(|| Drainer::new(data_path, &coordination, &node)).transpose()?,
        leave: Box::pin(leave(Arc::clone(&coordination))),
        failed: failed(coordination, &node, tasks, directory, signals),
    })
}

/// Lets the store tell the peers about its appends.
#[cfg_attr(not(feature = "kafka"), expect(unused_variables, reason = "only Kafka uses the data path"))]
fn connect_store(
    storage: &Storage,
    node: &Arc<ClusterNode>,
    has_peers: bool,
    data_path: &DataPath,
    tasks: &mut JoinSet<()>,
) {
    match &storage.database {
        _ if !has_peers => node.exchange().set_standalone(),
        Some(database) => database.exchange_hints(node, tasks),
        None => {
            #[cfg(feature = "kafka")]
            tasks.extend(
                storage
                    .kafka
                    .clone()
                    .map(|kafka| direct_path::run(kafka, node.clone(), data_path.partitioning)),
            );
        }
    }
}

fn cluster_sources(
    data_path: &DataPath,
    coordination: &Arc<dyn Coordination>,
    node: &ClusterNode,
    owner: Arc<OwnerService>,
    brokers: &Arc<Brokers>,
    troubles: watch::Receiver<Vec<HealthIssue>>,
    (database, loss): (Option<Database>, Option<Arc<KafkaLoss>>),
) -> ClusterSources {
    let links = Arc::clone(node.links());
    ClusterSources {
        view: coordination.view(),
        store: loss.map(|loss| loss.status.subscribe()).or_else(|| Some(database.as_ref()?.store.status())),
        waiting_for: waiting_for(coordination, node, Arc::clone(&data_path.streams), database),
        is_reachable: Arc::new(move |member| links.to(member).is_some()),
        troubles: Arc::new(move || troubles.borrow().clone()),
        sessions: Arc::clone(brokers) as _,
        groups: Arc::clone(brokers) as _,
        partitions: Arc::new(OwnedPartitions(owner)),
        brokers: Brokers::clone(brokers),
        backups: None,
        all_partitions: Arc::clone(brokers) as _,
    }
}

/// Passes the messages, requests and pauses of peers to this broker.
fn start_node(node: &ClusterNode, data_path: &DataPath, owner: &Arc<OwnerService>, tasks: &mut JoinSet<()>) {
    let broker = Arc::new(LocalDelivery::new(data_path, GapCloser::start(tasks)));
    node.start(LocalParts { owner: Arc::clone(owner) as _, broker });
    node.share_pauses(data_path.router.flow());
}

/// Runs the groups of this broker, and prepares those that peers intend to hand over to it.
fn start_owner(
    owner: &Arc<OwnerService>,
    node: &ClusterNode,
    coordination: &dyn Coordination,
    tasks: &mut JoinSet<()>,
) {
    let Some(commands) = coordination.take_group_commands() else { return };
    let (owner, requests) = (Arc::clone(owner), Arc::clone(node.requests()));
    tasks.spawn(Arc::clone(&owner).run(commands));
    tasks.spawn(async move { requests.serve_hand_overs(|group| Arc::clone(&owner).prepare(group)).await });
}

/// Reports the end of this broker's retained appends to its peers. Returns the function that requests theirs.
fn exchange_retained_ends(
    node: &ClusterNode,
    data_path: &DataPath,
    tasks: &mut JoinSet<()>,
) -> PeerAppendEnd {
    let (router, requests) = (Arc::clone(&data_path.router), Arc::clone(node.requests()));
    tasks.spawn(async move { requests.serve_retained_end(|| router.retained_append_end()).await });
    let requests = Arc::clone(node.requests());
    Box::new(move |peer| {
        let requests = Arc::clone(&requests);
        async move { requests.retained_end(&peer).await }.boxed()
    })
}

fn link_terms(config: &Config, partitioning: Partitioning) -> LinkTerms {
    LinkTerms {
        cluster: config.cluster.0.clone(),
        partitioning,
        packet_bytes_max: usize::try_from(config.maximum_packet_bytes()).unwrap_or(usize::MAX),
    }
}

/// `Coordination::leave` may start to leave when it is called, so the call waits for the shutdown.
async fn leave(coordination: Arc<dyn Coordination>) {
    coordination.leave().await;
}

/// Completes when the process must exit. A task that panicked takes the process with it; one that ended while the
/// broker runs leaves half a broker behind.
fn failed(
    coordination: Arc<dyn Coordination>,
    node: &ClusterNode,
    mut tasks: JoinSet<()>,
    directory: DataDirectory,
    backups: Arc<tidemill_owner::backup::BackupSignals>,
) -> BoxFuture<'static, String> {
    let cut_off = node.exchange().clone().cut_off_while_joining();
    Box::pin(async move {
        // Locked as long as the broker runs.
        let _directory = directory;
        tokio::select! {
            // The end of the membership also ends its task.
            biased;
            reason = coordination.ended() => reason,
            () = backups.unfinished_import.notified() => backup::UNFINISHED_IMPORT.to_owned(),
            Some(ended) = tasks.join_next() => match ended {
                Ok(()) => "a cluster task exited unexpectedly".to_owned(),
                Err(error) => format!("a cluster task failed: {error}"),
            },
            peer = cut_off => {
                coordination.leave().await;
                format!(
                    "the link to {} failed while this broker was joining; it exits so that subscriptions on other \
                     brokers do not wait for it; check the network between the brokers",
                    peer.id
                )
            }
        }
    })
}

/// Reads the certificates, users and rules that the config names, as a start would.
///
/// # Errors
///
/// [`StartError::File`] or [`StartError::StoreFile`] for the first that cannot be used.
pub fn check_files(config: &Config) -> Result<(), StartError> {
    database::check(config.store()).map_err(StartError::StoreFile)?;
    let metrics = Metrics::new()?;
    let reloads = Reloads::new(metrics.clone(), Arc::default());
    AccessControl::open(config, &reloads, &metrics)?;
    Tokens::open(&config.admin, &reloads)?;
    Exporter::open(config, &reloads)?;
    Streams::check(config, &reloads)?;
    Ok(config
        .listeners
        .0
        .iter()
        .try_for_each(|one| Acceptor::open(one, &config.auth, &reloads, &metrics).map(drop))?)
}

/// The task that exports OpenTelemetry spans, if it is configured.
fn span_export(config: &Config, data_path: &DataPath) -> Result<Option<BoxFuture<'static, ()>>, StartError> {
    let Some(exporter) = Exporter::open(config, &data_path.reloads)? else { return Ok(None) };
    Ok(Some(exporter.start(&data_path.metrics, data_path.own.id.clone())?.boxed()))
}

async fn bind_listeners(config: &Config, data_path: &DataPath) -> Result<Vec<Listener>, StartError> {
    let mut listeners = Vec::new();
    for listener in config.listeners.0.iter().filter(|listener| !config.displaces(listener)) {
        let acceptor = Acceptor::open(listener, &config.auth, &data_path.reloads, &data_path.metrics)?;
        match Listener::bind(listener, acceptor).await {
            Err(error) if listener.is_optional() && !listeners.is_empty() => {
                tracing::warn!(%error, cause = %error.source, "cannot bind a default listener; skipping it")
            }
            bound => listeners.push(bound?),
        }
    }
    Ok(listeners)
}

fn admin_parts(
    config: &Config,
    data_path: &DataPath,
    wiring: &Wiring,
    threads: &ConnectionThreads,
    api: &Arc<StreamApi>,
) -> Result<AdminParts, FileError> {
    Ok(AdminParts {
        partitioning: data_path.partitioning,
        validity: Arc::clone(&data_path.validity),
        router: Arc::clone(&data_path.router),
        metrics: data_path.metrics.clone(),
        lifecycle: data_path.lifecycle.clone(),
        owner: Arc::clone(&wiring.owner),
        cluster: wiring.admin.clone(),
        streams: Arc::clone(api),
        bridges: Arc::clone(&data_path.bridges),
        threads: threads.handles().to_vec(),
        tokens: Tokens::open_or_generate(config, &data_path.reloads)?,
        config: data_path.config.subscribe(),
        kafka_producers: crate::kafka_producers::list,
    })
}

/// Removes expired sessions from shared subscriptions, and delivers what waits for their members. Runs until it is
/// dropped.
async fn sweep_shared(router: Arc<Router>) {
    let mut every = tidemill_runtime::tick::every(SHARED_SWEEP_EVERY);
    loop {
        every.tick().await;
        router.sweep_shared();
    }
}

/// The streams of the config file were checked when the ACL was read.
fn watch_stream_access(data_path: &DataPath, config: &Config) -> impl Future<Output = ()> + use<> {
    let (streams, checked) = (Arc::clone(&data_path.streams), config.streams.clone());
    Arc::clone(&data_path.gate).watch_streams(move || {
        streams
            .definitions()
            .into_iter()
            .filter(|stream| !checked.contains(stream) && stream.buffer_of().is_none())
            .collect()
    })
}
