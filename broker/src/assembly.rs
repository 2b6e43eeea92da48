//! Builds the broker that the config describes: which log, which coordination, with peers or alone. The order is `data
//! directory -> log and state -> membership -> data path -> owner, peers`; clients are served once all of it is
//! running.

mod absent_owners;
mod adapters;
mod counts;
mod data_path;
mod descriptors;
mod gap_closer;
mod health;
pub mod membership;
mod partitions;
mod queues;
mod running;
pub mod storage;
mod watermark;

use crate::assembly::{DataPath, Foundation, PeerWiring, Running, StartError, Wiring, running};
use crate::config_file::Environment;
use tidemill_cluster::node::ClusterNode;
use tidemill_cluster::peer::handshake::LinkTerms;
use tidemill_cluster_api::{Coordination, LocalParts};
use tidemill_owner::stream_state::Home;
use tidemill_runtime::data_directory::{DataDirectory, LockError};
use tidemill_streams::owner::StreamOwner;
use tidemill_streams::service::{Owners, Streams};

use crate::admin::survey::Survey;
use adapters::{BrokerContext, ClusterBridge};
use futures::future::BoxFuture;
use gap_closer::GapCloser;
use health::{HealthWatch, Observed};
use membership::{Joined, MembershipError};
use partitions::OwnedPartitions;
use queues::RouterDeadLetters;
use std::sync::Arc;
use std::time::Duration;
use storage::{Storage, StorageError};
use tidemill_contract::config::Config;
use tidemill_core::partition::{Partitioning, PartitioningError};
use tidemill_core::queue::queue_index::BLOCK_OFFSETS;
use tidemill_owner::metrics::OwnerMetrics;
use tidemill_owner::parts::{OwnerContext, OwnerParts};
use tidemill_owner::service::OwnerService;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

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

/// Starts the broker of `config`. Completes when it listens; with leases that is after it has joined.
///
/// # Errors
///
/// [`AssemblyError`] says what to change; nothing is left running.
pub async fn start(config: &Config, environment: &Environment) -> Result<Running, AssemblyError> {
    let partitioning = Partitioning::new(config.partition_count(), config.group_count())?;
    let directory = DataDirectory::lock(&config.data.directory)?;
    // Before the membership: it may wait some seconds for Kafka, and a member without links holds up the others' durable
    // SUBACKs.
    let storage = storage::open(config, environment, directory, partitioning).await?;
    let joined = membership::join(config, environment, &storage, partitioning).await?;
    start_on(config, storage, joined).await
}

/// Starts a broker on a storage and a membership that are there already.
///
/// # Errors
///
/// As [`start`].
pub async fn start_on(config: &Config, storage: Storage, joined: Joined) -> Result<Running, AssemblyError> {
    let partitioning = Partitioning::new(config.partition_count(), config.group_count())?;
    let coordination = Arc::clone(&joined.coordination);
    let foundation = Foundation {
        own: coordination.view().borrow().own.clone(),
        partitioning,
        validity: coordination.validity(),
        format: storage.format.clone(),
        logs: Arc::clone(&storage.logs),
        log: Arc::clone(&storage.log),
        retained: Some(storage.retained.clone()),
    };
    let running =
        app::start(config, foundation, |data_path| wire(config, data_path, storage, joined)).await?;
    Ok(running)
}

/// Builds the owner and the peers around the data path, and starts them.
fn wire(
    config: &Config,
    data_path: &DataPath,
    storage: Storage,
    joined: Joined,
) -> Result<Wiring, StartError> {
    let Joined { coordination, durable_gate, peers, mut tasks } = joined;
    let Storage { logs, log, state, retained, directory, format, embedded, kafka } = storage;
    let registry = data_path.metrics.registry();
    embedded.map_or(Ok(()), |metrics| metrics.register(registry))?;
    kafka.map_or(Ok(()), |metrics| metrics.register(registry))?;

    let has_peers = peers.is_some();
    let node =
        ClusterNode::new(link_terms(config, data_path.partitioning), Arc::clone(&coordination), durable_gate);
    let view = coordination.view();
    let surroundings = Arc::new(BrokerContext::new(Arc::clone(&coordination), data_path.clone(), &node));
    let reported = Arc::clone(&data_path.troubles);
    let (homes, opened) = mpsc::channel(1);
    let parts = OwnerParts {
        homes,
        member: view.borrow().own.clone(),
        partitioning: data_path.partitioning,
        trim_interval: TRIM_INTERVAL,
        subscriptions_max: usize::try_from(config.limits.subscriptions).unwrap_or(usize::MAX),
        queues: queues::rules(&config.sessions, surroundings.now_ms()),
        index_block_offsets: BLOCK_OFFSETS,
        has_peers,
        log,
        retained: retained.shared(),
        state,
        hosts: Arc::new(node.directory().clone()),
        route_exchange: Arc::new(node.exchange().clone()),
        dead_letters: Arc::new(RouterDeadLetters::new(data_path)),
        surroundings,
        validity: coordination.validity(),
        format,
        metrics: OwnerMetrics::register(registry)?,
        troubles: Arc::clone(&reported),
    };
    tasks.spawn(serve_streams(&data_path.streams, &parts, opened, &node, &coordination));
    let owner = OwnerService::new(parts);
    let broker = Arc::new(ClusterBridge::new(data_path, GapCloser::start(&mut tasks)));
    node.start(LocalParts { owner: Arc::clone(&owner) as _, broker });
    counts::register(registry, &node)?;

    let stop = CancellationToken::new();
    if let Some(commands) = coordination.take_group_commands() {
        tasks.spawn(Arc::clone(&owner).run(commands));
    }
    tasks.spawn(Arc::clone(&node).run(peers, stop.clone()));
    let observed =
        Observed { logs, reported, coordination: Arc::clone(&coordination), node: Arc::clone(&node) };
    let (health, troubles) = HealthWatch::new(observed, registry)?;
    tasks.spawn(health.run(stop.clone()));
    tasks.spawn(serve_when_ready(Arc::clone(&coordination), Arc::clone(&node), stop.clone()));
    let waiting_for = waiting_for(&coordination, &node, Arc::clone(&data_path.streams));
    let links = Arc::clone(node.links());
    let survey = Survey::new(data_path, &owner, &node, view.clone());
    tasks.spawn(Arc::clone(&survey).answer_peers());
    Ok(Wiring {
        owner: Arc::new(node.directory().clone()),
        peers: has_peers.then(|| PeerWiring {
            exchange: Arc::new(node.exchange().clone()),
            forwarder: Arc::clone(node.forwards()) as _,
        }),
        view,
        waiting_for,
        sessions: Arc::clone(&survey) as _,
        groups: Arc::clone(&survey) as _,
        peer_figures: has_peers.then_some(survey),
        partitions: Arc::new(OwnedPartitions(owner)),
        is_reachable: Arc::new(move |member| links.to(member).is_some()),
        troubles: Arc::new(move || troubles.borrow().clone()),
        knows_time: node.clocks().known(&coordination.view().borrow()),
        leave: Box::pin(leave(Arc::clone(&coordination), stop)),
        failed: failed(coordination, tasks, directory),
    })
}

fn serve_streams(
    streams: &Arc<Streams>,
    parts: &OwnerParts,
    opened: mpsc::Receiver<Home>,
    node: &Arc<ClusterNode>,
    coordination: &Arc<dyn Coordination>,
) -> impl Future<Output = ()> + use<> {
    let (monitor, definitions) = streams.for_owner();
    let local = StreamOwner::new(parts.clone(), monitor, definitions);
    let owning = Arc::clone(&local).run(opened);
    let following = streams.connect(Owners {
        local,
        node: Arc::clone(node),
        coordination: Arc::clone(coordination),
        partitioning: parts.partitioning,
        runtime: tokio::runtime::Handle::current(),
    });
    async {
        tokio::join!(owning, following);
    }
}

fn link_terms(config: &Config, partitioning: Partitioning) -> LinkTerms {
    LinkTerms {
        cluster: config.cluster.0.clone(),
        partitioning,
        packet_bytes_max: usize::try_from(config.maximum_packet_bytes()).unwrap_or(usize::MAX),
    }
}

/// `Joining` becomes `Serving` when the cluster's time and the routes of all serving members are known.
async fn serve_when_ready(
    coordination: Arc<dyn Coordination>,
    node: Arc<ClusterNode>,
    stop: CancellationToken,
) {
    let view = coordination.view().borrow().clone();
    node.clocks().known(&view).await;
    let mut has_all_routes = node.exchange().has_all_routes();
    tokio::select! {
        known = has_all_routes.wait_for(|known| *known) => if known.is_ok() {
            coordination.ready_to_serve();
        },
        () = stop.cancelled() => {}
    }
    // Tasks of the broker end only with it.
    stop.cancelled().await;
}

fn waiting_for(
    coordination: &Arc<dyn Coordination>,
    node: &ClusterNode,
    streams: Arc<Streams>,
) -> Arc<crate::admin::WaitingFor> {
    let (has_all_routes, other_releases) =
        (node.exchange().has_all_routes(), Arc::clone(node.other_releases()));
    let view = coordination.view();
    Arc::new(move || {
        let mut waiting_for = Vec::new();
        if !*has_all_routes.borrow() {
            waiting_for.push("routes of peers".to_owned());
        } else if !streams.is_informed() {
            waiting_for.push("streams of peers".to_owned());
        }
        let view = view.borrow();
        for member in other_releases.among(&view) {
            waiting_for
                .push(format!("a restart of all brokers together, because {member} runs another release"));
        }
        if !view.members.get(&view.own.id).is_some_and(|own| own.serving && own.member == view.own) {
            waiting_for.push("serving state in the member lease".to_owned());
        }
        waiting_for
    })
}

async fn leave(coordination: Arc<dyn Coordination>, stop: CancellationToken) {
    coordination.leave().await;
    stop.cancel();
}

/// Completes when the process must exit. A task that panicked takes the process with it; one that ended while the
/// broker runs leaves half a broker behind.
fn failed(
    coordination: Arc<dyn Coordination>,
    mut tasks: JoinSet<()>,
    directory: DataDirectory,
) -> BoxFuture<'static, String> {
    Box::pin(async move {
        // Locked as long as the broker runs.
        let _directory = directory;
        tokio::select! {
            // The end of the membership also ends its task.
            biased;
            reason = coordination.ended() => reason,
            Some(ended) = tasks.join_next() => match ended {
                Ok(()) => "a cluster task exited unexpectedly".to_owned(),
                Err(error) => format!("a cluster task failed: {error}"),
            },
        }
    })
}
