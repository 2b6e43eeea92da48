//! The whole broker: puts the parts together in the order `log -> router, registry -> retained messages -> owner, peers
//! -> listeners -> admin`, and takes them down in the other direction.

pub use crate::assembly::data_path::{DataPath, Foundation, PeerWiring, Wiring};

use crate::admin::{Admin, AdminError, AdminParts, Token};
use futures::FutureExt;
use futures::future::BoxFuture;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tidemill_contract::config::{Config, ConfigError};
use tidemill_core::packet::ReasonCode;
use tidemill_server::access::AccessControl;
use tidemill_server::connection::{ConnectionLimiter, ConnectionThreads, Services, default_count};
use tidemill_server::listener::{Acceptor, BindError, Dispatcher, Listener};
use tidemill_server::metrics::Metrics;
use tidemill_server::reload::{FileError, Reloads};
use tidemill_server::router::Router;
use tidemill_server::sys::SysPublisher;
use tidemill_store::logs::Logs;
use tidemill_store::retained::LoadError;
use tidemill_streams::http::StreamApi;
use tokio::task::JoinSet;

use tokio_util::sync::CancellationToken;

/// When the broker stops, its clients have this long to receive DISCONNECT and to close.
const CLIENTS_WAIT: Duration = Duration::from_secs(5);
/// When the broker stops, the log has this long to commit what it accepted.
const LOG_WAIT: Duration = Duration::from_secs(10);

/// The broker does not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The config contradicts itself.
    #[error("config is not valid")]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Bind(#[from] BindError),
    /// Certificates, users or rules cannot be used.
    #[error(transparent)]
    File(#[from] FileError),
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

/// A running broker.
pub struct Running {
    logs: Arc<dyn Logs>,
    data_path: DataPath,
    services: Arc<Services>,
    threads: Arc<ConnectionThreads>,
    addresses: Vec<SocketAddr>,
    admin_address: SocketAddr,
    admin_tls_address: Option<SocketAddr>,
    connections: Arc<ConnectionLimiter>,
    accepting: CancellationToken,
    tasks: JoinSet<()>,
    leave: Option<BoxFuture<'static, ()>>,
    failed: BoxFuture<'static, String>,
}

/// Starts a broker on `foundation`: `wire` builds its owner and its peers around the router and the registry.
///
/// # Errors
///
/// [`StartError`] says what to change; nothing is left running.
pub async fn start(
    config: &Config,
    foundation: Foundation,
    wire: impl FnOnce(&DataPath) -> Result<Wiring, StartError>,
) -> Result<Running, StartError> {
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
    let accepting = CancellationToken::new();
    let api = StreamApi::new(Arc::clone(&services));
    let admin = Admin::bind(config, admin_parts(config, &data_path, &wiring, &threads, &api)?).await?;
    let (admin_address, admin_tls_address) = (admin.address(), admin.tls_address());
    tasks.spawn(admin.serve());
    tasks.spawn(Arc::clone(&data_path.reloads).run());
    tasks.spawn(Arc::clone(&data_path.gate).run());
    tasks.spawn(watch_stream_access(&services, config));
    tasks.spawn(watermark::watch(Arc::clone(&services), Arc::clone(&data_path.troubles)));
    let following =
        Arc::clone(&data_path.router).follow_retained(wiring.view, Arc::clone(&data_path.validity));
    // By a clock that is ahead, the copy would leave out messages as expired.
    tasks.spawn(wiring.knows_time.then(|()| following));
    tasks.spawn(sweep_shared(Arc::clone(&data_path.router)));
    if config.mqtt.sys_interval_secs > 0 {
        let interval = Duration::from_secs(u64::from(config.mqtt.sys_interval_secs));
        tasks.spawn(SysPublisher::new(Arc::clone(&data_path.router), interval, wiring.peer_figures).run());
    }
    let connections = ConnectionLimiter::new(
        Arc::clone(&services),
        descriptors::make_room_for_clients(config.limits.connections),
    );
    let dispatcher =
        Dispatcher::new(&listeners, api, Arc::clone(&threads), Arc::clone(&connections), accepting.clone());
    let dispatcher = dispatcher.map_err(StartError::Threads)?;
    let (addresses, urls): (Vec<_>, Vec<_>) = listeners.iter().map(|one| (one.address(), one.url())).unzip();
    for listener in listeners {
        tasks.spawn(listener.accept(Arc::clone(&dispatcher)));
    }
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
        accepting,
        tasks,
        leave: Some(wiring.leave),
        failed: wiring.failed,
    })
}

/// Reads the certificates, users and rules that the config names, as a start would.
///
/// # Errors
///
/// [`StartError::File`] for the first that cannot be used.
pub fn check_files(config: &Config) -> Result<(), StartError> {
    let metrics = Metrics::new()?;
    let reloads = Reloads::new(metrics.clone(), Arc::default());
    AccessControl::open(config, &reloads, &metrics)?;
    Token::open(&config.admin, &reloads)?;
    tidemill_streams::service::Streams::check(config, &reloads)?;
    Ok(config
        .listeners
        .0
        .iter()
        .try_for_each(|one| Acceptor::open(one, &config.auth, &reloads, &metrics).map(drop))?)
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
        format: data_path.format.clone(),
        router: Arc::clone(&data_path.router),
        metrics: data_path.metrics.clone(),
        view: wiring.view.clone(),
        waiting_for: Arc::clone(&wiring.waiting_for),
        is_reachable: Arc::clone(&wiring.is_reachable),
        troubles: Arc::clone(&wiring.troubles),
        sessions: Arc::clone(&wiring.sessions),
        groups: Arc::clone(&wiring.groups),
        partitions: Arc::clone(&wiring.partitions),
        streams: Arc::clone(api),
        threads: threads.handles().to_vec(),
        token: Token::open(&config.admin, &data_path.reloads)?,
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

impl Running {
    /// The bound addresses of the listeners, in the order of the config; the ports are the real ones.
    #[must_use]
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Open sockets of clients, including those before CONNECT.
    #[must_use]
    pub fn connection_count(&self) -> usize {
        self.connections.count()
    }

    #[must_use]
    pub fn admin_address(&self) -> SocketAddr {
        self.admin_address
    }

    #[must_use]
    pub fn admin_tls_address(&self) -> Option<SocketAddr> {
        self.admin_tls_address
    }

    /// The parts around which owner and peers are built.
    #[must_use]
    pub fn data_path(&self) -> &DataPath {
        &self.data_path
    }

    /// Completes with the reason when the process must exit: the log failed, the membership ended, or a task that all
    /// connections depend on ended.
    pub async fn failed(&mut self) -> String {
        tokio::select! {
            reason = self.logs.failed() => reason,
            reason = &mut self.failed => reason,
            Some(ended) = self.tasks.join_next() => match ended {
                Ok(()) => "a broker task exited unexpectedly".to_owned(),
                Err(error) => format!("a broker task failed: {error}"),
            },
        }
    }

    /// Stops the broker: it accepts no more clients, closes the connected ones (5.0 clients get 0x8B) once everything
    /// queued for them is written, gives back groups and membership, and lets the log commit what it accepted. Takes at
    /// most about 30 s.
    pub async fn stop(mut self) {
        self.services.stopping.store(true, Ordering::Release);
        self.accepting.cancel();
        self.data_path.registry.close_all(ReasonCode::SERVER_SHUTTING_DOWN);
        self.threads.stop(CLIENTS_WAIT).await;

        if let Some(leave) = self.leave.take() {
            leave.await;
        }
        if tokio::time::timeout(LOG_WAIT, self.logs.close()).await.is_err() {
            tracing::warn!("timed out closing the message log");
        }
        self.tasks.shutdown().await;
        tracing::info!("broker stopped");
    }
}

impl std::fmt::Debug for Running {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Running").field("addresses", &self.addresses).finish_non_exhaustive()
    }
}

/// The streams of the config file were checked when the ACL was read.
fn watch_stream_access(services: &Services, config: &Config) -> impl Future<Output = ()> + use<> {
    let (streams, checked) = (Arc::clone(&services.streams), config.streams.clone());
    Arc::clone(&services.gate).watch_streams(move || {
        streams.definitions().into_iter().filter(|stream| !checked.contains(stream)).collect()
    })
}
