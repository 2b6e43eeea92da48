//! The admin port: `/healthz`, `/readyz`, `/metrics`, and `/v1` on loopback, with a token or with a client certificate.
//!
//! Log filters select this crate as `tidemill_broker::admin`, so each module that logs sets its `LOG_TARGET`.

mod audit;
mod backups;
mod bans;
mod bridges;
mod broker_parts;
mod callers;
mod clients;
mod connections;
mod console;
mod events;
mod explain;
mod extract;
mod findings;
pub mod groups;
mod health;
mod import;
mod listeners;
mod local_token;
mod openapi;
mod overview;
mod owned_partitions;
pub mod paging;
pub mod partitions;
mod publish;
pub mod query;
pub mod queue_limits;
mod readiness;
pub mod refusal;
mod retained;
mod route;
mod search;
pub mod sessions;
mod settings;
mod startup;
pub mod state_import;
mod streams;
mod subscribers;
mod survey;
mod tail;
mod tenants;
mod tls;
mod topics;
mod traces;
mod upload;
mod users;

pub use broker_parts::BrokerParts;
pub use callers::Tokens;
pub use openapi::listener_document;
pub use owned_partitions::OwnedPartitions;
pub use startup::StartupPort;
pub use tidemill_streams::http::moment;

use axum::Json;
use axum::extract::State;
use axum::extract::connect_info::Connected;
use axum::http::{Method, StatusCode, header};
use axum::middleware::{from_fn_with_state, map_response};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::serve::{IncomingStream, Listener};
use callers::{Proof, Remote};
use connections::AdminListener;
use groups::GroupDirectory;
use health::Health;
use local_token::PathSockets;
use partitions::{ClusterPartitions, PartitionDirectory};
use query::Brokers;
use readiness::{RetainedWait, RoutesWait};
use route::Route;
use sessions::SessionDirectory;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Instant;
use tidemill_auth::access::AccessControl;
use tidemill_bridges::Bridges;
use tidemill_cluster_api::{ClusterView, MemberInfo, OwnerSide, Validity};
use tidemill_contract::admin::store::{StoreState, StoreStatus};
use tidemill_contract::admin::trouble::HealthIssue;
use tidemill_contract::admin::{
    BrokerStatus, KafkaProducerStatus, MemberStatus, OwnedGroup, StorageFormatStatus,
};
use tidemill_contract::config::Config;
use tidemill_core::format::STORAGE_FORMAT;
use tidemill_core::member::Member;
use tidemill_core::partition::Partitioning;
use tidemill_metrics::Metrics;
use tidemill_runtime::lifecycle::{Lifecycle, Phase};
use tidemill_runtime::sockets;
use tidemill_server::router::{Router, RouterProbe};
use tidemill_streams::http::{StreamApi, harden, problem};
use tls::TlsListener;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::watch;

const LOG_TARGET: &str = "tidemill_broker::admin";

/// The admin port cannot be opened.
#[derive(Debug, thiserror::Error)]
#[error("cannot bind the admin port to {address}")]
pub struct AdminError {
    pub address: String,
    /// Often another process uses the port.
    #[source]
    pub source: io::Error,
}

/// The bound admin port.
pub struct Admin {
    state: Arc<AdminState>,
    socket: TcpListener,
    address: SocketAddr,
    routes: axum::Router,
    /// `::1`, if the address is `localhost`.
    twin: Option<(AdminListener, axum::Router)>,
    /// The loopback port for the admin role, if the admin port does not offer that role.
    local: Option<(AdminListener, axum::Router)>,
    /// Where `/v1` is served to clients with a certificate.
    tls: Option<(TlsListener, axum::Router)>,
    token_path: PathSockets,
}

/// What readiness still waits for, by name; empty if nothing.
pub type WaitingFor = dyn Fn() -> Vec<String> + Send + Sync;

/// What keeps users from being served now; empty if nothing.
pub type ListTroubles = dyn Fn() -> Vec<HealthIssue> + Send + Sync;

/// Whether a link to a member is up.
pub type IsReachable = dyn Fn(&Member) -> bool + Send + Sync;

/// Where the admin API gets its information about the cluster.
#[derive(Clone)]
pub struct ClusterSources {
    pub view: watch::Receiver<Arc<ClusterView>>,
    /// What else readiness waits for; called for each request.
    pub waiting_for: Arc<WaitingFor>,
    /// Called for each request.
    pub is_reachable: Arc<IsReachable>,
    /// Called for each request.
    pub troubles: Arc<ListTroubles>,
    /// `None` unless the store is a database.
    pub store: Option<watch::Receiver<StoreStatus>>,
    pub sessions: Arc<dyn SessionDirectory>,
    pub groups: Arc<dyn GroupDirectory>,
    pub partitions: Arc<dyn PartitionDirectory>,
    pub all_partitions: Arc<dyn ClusterPartitions>,
    pub brokers: Brokers,
    /// `None` if backups are not configured.
    pub backups: Option<Arc<tidemill_backup::online::Backups>>,
}

/// The parts of the broker that the admin port reports on.
pub struct AdminParts {
    pub partitioning: Partitioning,
    pub validity: Arc<Validity>,
    /// Readiness asks it whether the routes of all partitions are known.
    pub router: Arc<Router>,
    pub owner: Arc<dyn OwnerSide>,
    pub metrics: Metrics,
    pub lifecycle: Lifecycle,
    pub cluster: ClusterSources,
    pub streams: Arc<StreamApi>,
    pub bridges: Arc<Bridges>,
    /// The threads that serve connections; the health check publishes on each.
    pub threads: Vec<Handle>,
    pub tokens: Option<Tokens>,
    /// The config that is in effect.
    pub config: watch::Receiver<Arc<Config>>,
    pub kafka_producers: fn(&Config) -> Vec<KafkaProducerStatus>,
}

/// What the handlers of the admin port work with.
struct AdminState {
    parts: AdminParts,
    health: Health,
    ban_locks: bans::BanLocks,
    tenant_usage: tenants::usage::Exchange,
    user_locks: users::write::NameLocks,
    /// An update of the tenant records must not undo a release.
    tenant_writes: tokio::sync::Mutex<()>,
    departure: explain::Departure,
    imports: import::Imports,
    statistics: overview::Statistics,
    routes: RoutesWait,
    retained: RetainedWait,
}

impl Admin {
    /// Binds the admin port, or takes it over from `startup`.
    ///
    /// # Errors
    ///
    /// [`AdminError`]: the broker must not start without it.
    pub async fn bind(
        whole: &Config,
        parts: AdminParts,
        startup: Option<StartupPort>,
    ) -> Result<Self, AdminError> {
        let config = &whole.admin;
        let failed = |source| AdminError { address: config.address.clone(), source };
        let probe = RouterProbe::new(&parts.router).map_err(|error| failed(io::Error::other(error)))?;
        let socket = match startup.map(|startup| startup.socket) {
            Some(socket) => socket,
            None => sockets::bind(&config.address).await.map_err(failed)?,
        };
        let address = socket.local_addr().map_err(failed)?;
        let health = Health::new(probe, parts.threads.clone());
        let routes = RoutesWait::begin(Instant::now());
        let state = Arc::new(AdminState {
            retained: RetainedWait::default(),
            ban_locks: Default::default(),
            tenant_usage: Default::default(),
            user_locks: Default::default(),
            tenant_writes: tokio::sync::Mutex::default(),
            departure: Default::default(),
            imports: Default::default(),
            statistics: overview::Statistics::new(),
            parts,
            health,
            routes,
        });
        state.brokers().set_admin(&state);
        tenants::usage::connect(&state);
        let routes = |proof| build_routes(&state, proof);
        let tls = match &config.tls {
            Some(tls) => {
                let admin_common_names = tls.admin_common_names.clone().unwrap_or_default().into();
                Some((TlsListener::bind(tls).await?, routes(Some(Proof::Certificate { admin_common_names }))))
            }
            None => None,
        };
        let tokens = state.parts.tokens.clone();
        let generated = tokens.as_ref().and_then(|tokens| tokens.generated.clone());
        // The generated token only restricts access. It does not expose `/v1` beyond loopback.
        let serves_api = config.accepts_tokens() || address.ip().is_loopback();
        let proof = serves_api.then(|| tokens.clone().map_or(Proof::LocalName(None), Proof::Token));
        let twin = sockets::bind_twin(&config.address, address.port());
        let has_local = config.token_file.is_none() && (config.accepts_tokens() || !serves_api);
        let local = if has_local { bind_local(address.port()).await } else { None };
        let local_proof = match tokens {
            Some(tokens) if generated.is_some() => Proof::Token(tokens),
            tokens => Proof::LocalName(tokens),
        };
        let ports = twin.iter().chain(&local).chain(serves_api.then_some(&socket));
        let ports = ports.filter_map(|socket| socket.local_addr().ok());
        let token_path = generated.map(|path| PathSockets::bind(&path, ports)).unwrap_or_default();
        let twin = twin.map(|socket| (AdminListener::new(socket), routes(proof.clone())));
        let local = local.map(|socket| (AdminListener::new(socket), routes(Some(local_proof))));
        Ok(Self { twin, socket, address, routes: routes(proof), local, tls, token_path, state })
    }

    /// The bound address; its port is the real one if 0 was configured.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The bound address of `admin.tls`, if that is configured.
    #[must_use]
    pub fn tls_address(&self) -> Option<SocketAddr> {
        self.tls.as_ref().and_then(|(listener, _)| listener.local_addr().ok())
    }

    /// The URL of the console for an administrator on this machine.
    #[must_use]
    pub fn console_url(&self) -> String {
        let local = self.local.as_ref().and_then(|(listener, _)| listener.local_addr().ok());
        match local.unwrap_or(self.address) {
            address if address.ip().is_unspecified() => format!("http://localhost:{}/", address.port()),
            address => format!("http://{address}/"),
        }
    }

    /// Serves requests until the future is dropped.
    pub async fn serve(self) {
        let plain = (AdminListener::new(self.socket), self.routes);
        tokio::join!(
            serve(Some(plain)),
            serve(self.twin),
            serve(self.local),
            self.token_path.serve(),
            Tokens::follow_provider(self.state.parts.tokens.as_ref()),
            bans::sync::maintain(&self.state),
            backups::coordinate(&self.state),
            overview::history::record(&self.state),
            tenants::maintain(&self.state),
            users::cleanup::maintain(&self.state),
            explain::watch_departures(&self.state),
            traces::peers::maintain(&self.state),
            serve(self.tls)
        );
    }
}

/// The routes of one port. Without `proof`, it serves neither `/v1` nor the console.
fn build_routes(state: &Arc<AdminState>, proof: Option<Proof>) -> axum::Router {
    let console = proof.as_ref().map(|_| console::routes());
    let api = proof.map(|proof| {
        let admit = from_fn_with_state((proof, state.parts.metrics.clone()), callers::admit);
        route::build_router(api_routes(), &state.parts.metrics).route_layer(admit)
    });
    axum::Router::new()
        .route("/healthz", get(healthz))
        .route("/readyz", get(readyz))
        .route("/metrics", get(metrics))
        .merge(api.unwrap_or_default())
        .fallback(not_found)
        .method_not_allowed_fallback(wrong_method)
        .layer(map_response(async |response| harden(response)))
        // The console sets its own security headers.
        .merge(console.unwrap_or_default())
        .with_state(Arc::clone(state))
}

/// All routes below `/v1`. Add a route here, not to the router, so that it appears in the OpenAPI document.
fn api_routes() -> Vec<Route> {
    let mut routes = vec![
        Route::new(Method::GET, "/v1/status", status, "status", "Get the status of this broker")
            .json::<BrokerStatus>(200, "The status of the broker."),
    ];
    routes.extend(callers::routes());
    routes.extend(bans::routes());
    routes.extend(users::routes());
    routes.extend(tenants::routes());
    routes.extend(backups::routes());
    routes.extend(overview::routes());
    routes.extend(topics::routes());
    routes.extend(subscribers::routes());
    routes.extend(listeners::routes());
    routes.extend(publish::routes());
    routes.extend(settings::routes());
    routes.extend(retained::routes());
    routes.extend(clients::routes());
    routes.extend(events::routes());
    routes.extend(findings::routes());
    routes.extend(sessions::routes());
    routes.extend(explain::routes());
    routes.extend(groups::routes());
    routes.extend(partitions::routes());
    routes.extend(streams::routes());
    routes.extend(bridges::routes());
    routes.extend(traces::routes());
    routes.extend(tail::routes());
    routes.extend(import::routes());
    routes.extend(openapi::routes());
    routes
}

async fn serve<L: Listener<Addr = SocketAddr>>(port: Option<(L, axum::Router)>)
where
    Remote: for<'a> Connected<IncomingStream<'a, L>>,
{
    let Some((listener, routes)) = port else { return };
    if let Err(error) = axum::serve(listener, routes.into_make_service_with_connect_info::<Remote>()).await {
        tracing::error!(target: LOG_TARGET, %error, "admin port failed");
    }
}

/// Binds the port above the admin port on loopback.
async fn bind_local(admin_port: u16) -> Option<TcpListener> {
    let address = (Ipv4Addr::LOCALHOST, admin_port.checked_add(1)?);
    match TcpListener::bind(address).await {
        Ok(socket) => Some(socket),
        Err(error) => {
            tracing::warn!(
                target: LOG_TARGET,
                port = address.1,
                %error,
                "cannot bind the loopback port for /v1; /v1 is unavailable"
            );
            None
        }
    }
}

/// Alive means that a message published on each connection thread reaches a receiver.
async fn healthz(State(state): State<Arc<AdminState>>) -> Response {
    match state.health.check().await {
        Ok(()) => (StatusCode::OK, "ok\n").into_response(),
        Err(error) => problem(StatusCode::SERVICE_UNAVAILABLE, "not alive", error.to_string()),
    }
}

async fn readyz(State(state): State<Arc<AdminState>>) -> Response {
    let waiting_for = state.waiting_for();
    if waiting_for.is_empty() {
        return (StatusCode::OK, "ready\n").into_response();
    }
    problem(StatusCode::SERVICE_UNAVAILABLE, "not ready", format!("waiting for {}", waiting_for.join(", ")))
}

async fn metrics(State(state): State<Arc<AdminState>>) -> Response {
    match state.parts.metrics.render() {
        Ok(text) => ([(header::CONTENT_TYPE, "text/plain; version=0.0.4")], text).into_response(),
        Err(error) => problem(StatusCode::INTERNAL_SERVER_ERROR, "metrics", error.to_string()),
    }
}

async fn status(State(state): State<Arc<AdminState>>) -> Json<BrokerStatus> {
    let view = state.parts.cluster.view.borrow().clone();
    let waiting_for = state.waiting_for();
    let config = state.parts.config.borrow().clone();
    Json(BrokerStatus {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        member: view.own.id.to_string(),
        incarnation: view.own.incarnation.to_string(),
        epoch: view.own_epoch.0,
        ready: waiting_for.is_empty(),
        waiting_for,
        partition_groups: state.owned_groups(&view),
        members: view
            .members
            .values()
            .map(|info| member_status(info, &view, &*state.parts.cluster.is_reachable))
            .collect(),
        connections: state.parts.metrics.connections(),
        troubles: (state.parts.cluster.troubles)(),
        storage_format: Some(StorageFormatStatus {
            active: STORAGE_FORMAT,
            supported: STORAGE_FORMAT,
            waiting_for: Vec::new(),
        }),
        store: store_status(&state.parts.cluster),
        kafka_producers: (state.parts.kafka_producers)(&config),
    })
}

/// Kafka has a status only after a data loss. It has no probe, so its state follows the health issues.
fn store_status(cluster: &ClusterSources) -> Option<StoreStatus> {
    use tidemill_contract::admin::trouble::Affected;
    let mut status = cluster.store.as_ref()?.borrow().clone();
    if status.kind == "kafka" {
        status.last_loss.as_ref()?;
        if let Some(issue) =
            (cluster.troubles)().into_iter().find(|issue| issue.affected == Affected::Storage)
        {
            (status.state, status.reason) = (StoreState::Unreachable, Some(issue.reason));
        }
    }
    Some(status)
}

async fn not_found(request: axum::extract::Request) -> Response {
    let detail = format!("path {} not found", request.uri().path());
    problem(StatusCode::NOT_FOUND, "not found", detail)
}

async fn wrong_method(request: axum::extract::Request) -> Response {
    let detail = format!("{} does not support the method {}", request.uri().path(), request.method());
    problem(StatusCode::METHOD_NOT_ALLOWED, "method not allowed", detail)
}

impl AdminState {
    fn brokers(&self) -> &Brokers {
        &self.parts.cluster.brokers
    }

    fn gate(&self) -> &Arc<AccessControl> {
        &self.brokers().local().parts.gate
    }

    fn waiting_for(&self) -> Vec<String> {
        let mut waiting_for = (self.parts.cluster.waiting_for)();
        match self.parts.lifecycle.phase() {
            Phase::Starting => waiting_for.push("listeners".to_owned()),
            Phase::Serving => {}
            Phase::Unready | Phase::Draining | Phase::Closing | Phase::Stopping => {
                return vec!["the shutdown to finish".to_owned()];
            }
        }
        if !self.parts.validity.is_valid() {
            waiting_for.push("membership".to_owned());
        }
        let unknown = self.parts.router.unknown_partitions();
        let troubles = (self.parts.cluster.troubles)();
        if self.retained.lasts(self.parts.router.has_loaded_retained(), &troubles) {
            waiting_for.push("retained messages".to_owned());
        }
        if self.routes.lasts(unknown.len(), &troubles, Instant::now()) {
            waiting_for.push(format!("routes of {} partitions", unknown.len()));
        }
        waiting_for
    }

    fn owned_groups(&self, view: &ClusterView) -> Vec<OwnedGroup> {
        let unknown = self.parts.router.unknown_partitions();
        let partitioning = self.parts.partitioning;
        let groups = partitioning.groups().zip(&view.owners);
        let owned = groups.filter_map(|(group, owner)| Some((group, owner.as_ref()?)));
        owned
            .filter(|(_, owner)| owner.member == view.own)
            .map(|(group, owner)| OwnedGroup {
                group: group.0,
                epoch: owner.epoch.0,
                serving: partitioning.partitions_of(group).all(|partition| !unknown.contains(&partition)),
            })
            .collect()
    }
}

fn member_status(info: &MemberInfo, view: &ClusterView, is_reachable: &IsReachable) -> MemberStatus {
    let state = match (info.leaving, info.serving) {
        (true, _) => "Leaving",
        (false, true) => "Serving",
        (false, false) => "Joining",
    };
    MemberStatus {
        member: info.member.id.to_string(),
        epoch: info.epoch.0,
        state: state.to_owned(),
        reachable: info.member == view.own || is_reachable(&info.member),
    }
}
