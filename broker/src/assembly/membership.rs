//! Joins the cluster: as its only member, or through leases.

use super::storage::Storage;
use crate::config_file::Environment;
use std::io;
use std::sync::Arc;
use tidemill_cluster::local::LocalCoordination;
use tidemill_cluster::node::PeerAccess;
use tidemill_cluster::peer::tls::{PeerTls, TlsError};
use tidemill_cluster_api::{Coordination, DurableGate};
use tidemill_contract::config::{Config, Coordination as CoordinationKind, Peers};
use tidemill_core::member::{MemberEpoch, MemberId};
use tidemill_core::partition::Partitioning;
use tidemill_leases::api::LeaseApi;
use tidemill_leases::identity::Location;
use tidemill_leases::{
    LeaseConfig, LeaseCoordination, LeaseError, durable_gate, hold_limit_of, mode_of, timings_of,
};
use tidemill_runtime::background::Background;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// The broker cannot become a member.
#[derive(Debug, thiserror::Error)]
pub enum MembershipError {
    #[error(transparent)]
    Lease(#[from] LeaseError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The port of the links cannot be opened.
    #[error("cannot bind the peer port to {address}")]
    Bind {
        address: String,
        #[source]
        source: io::Error,
    },
    /// A key that leases need is missing. The check of the config refuses it earlier.
    #[error("{0} is missing")]
    Missing(&'static str),
    #[error("cannot start the thread for Leases")]
    Thread(#[source] io::Error),
    /// The membership ended before it began.
    #[error("cannot join the cluster: {0}")]
    Ended(String),
}

/// This broker's membership, with what keeps it.
pub struct Joined {
    pub coordination: Arc<dyn Coordination>,
    /// How long a durable SUBACK waits at most until all members know its routes.
    pub durable_gate: DurableGate,
    /// `None` for a broker that has no peers.
    pub peers: Option<PeerAccess>,
    /// The tasks that keep the membership.
    pub tasks: JoinSet<()>,
}

/// Becomes a member. With leases, waits until this broker holds its member lease.
pub(super) async fn join(
    config: &Config,
    environment: &Environment,
    storage: &Storage,
    partitioning: Partitioning,
) -> Result<Joined, MembershipError> {
    let name = config.member.as_deref().ok_or(MembershipError::Missing("member"))?;
    match config.coordination {
        CoordinationKind::Local => Ok(alone(name, partitioning)),
        CoordinationKind::Kubernetes => by_leases(name, config, environment, storage).await,
    }
}

fn alone(name: &str, partitioning: Partitioning) -> Joined {
    Joined {
        coordination: LocalCoordination::new(MemberId::new(name), partitioning),
        durable_gate: Arc::new(|_| durable_gate(None, 1)),
        peers: None,
        tasks: JoinSet::new(),
    }
}

async fn by_leases(
    name: &str,
    config: &Config,
    environment: &Environment,
    storage: &Storage,
) -> Result<Joined, MembershipError> {
    let peers = config.peers.as_ref().ok_or(MembershipError::Missing("peers"))?;
    let tls = Arc::new(PeerTls::new(peers.tls.clone()));
    tls.configs().await?;
    let listener = bind(peers).await?;
    let timings = timings_of(&config.membership);
    let lease_config = LeaseConfig {
        member: MemberId::new(name),
        place: Location::find(environment.pod_uid.clone(), storage.directory.path())?,
        endpoint: endpoint(peers, &listener)?,
        group_count: config.group_count(),
        timings,
        mode: mode_of(&config.membership),
        hold_limit: hold_limit_of(&config.membership),
        strict_identity: config.membership.strict_identity,
        format: storage.format.clone(),
        allow_rollback: config.allow_rollback,
    };
    // Renewals and grants must not wait for owners that load their state. The client runs where it is created.
    let thread = Background::start_dedicated("leases").map_err(MembershipError::Thread)?;
    let (cluster, namespace) = (config.cluster.0.clone(), config.membership.namespace.clone());
    let api = thread.run(async move { LeaseApi::connect(&cluster, namespace.as_deref()).await });
    let api = api.await.map_err(|error| MembershipError::Ended(error.to_string()))??;
    let (leases, driver) = LeaseCoordination::new(lease_config, api);
    let mut tasks = JoinSet::new();
    tasks.spawn(async move { drop(thread.run(driver.run(CancellationToken::new())).await) });
    wait_until_joined(&leases).await?;
    Ok(Joined {
        coordination: leases,
        durable_gate: Arc::new(move |view| durable_gate(timings, view.members.len())),
        peers: Some(PeerAccess { tls, listener }),
        tasks,
    })
}

async fn wait_until_joined(leases: &LeaseCoordination) -> Result<(), MembershipError> {
    let mut views = leases.view();
    tokio::select! {
        joined = views.wait_for(|view| view.own_epoch > MemberEpoch(0)) => match joined {
            Ok(_) => Ok(()),
            Err(_) => Err(MembershipError::Ended("the Lease management task exited".to_owned())),
        },
        reason = leases.ended() => Err(MembershipError::Ended(reason)),
    }
}

async fn bind(peers: &Peers) -> Result<TcpListener, MembershipError> {
    let failed = |source| MembershipError::Bind { address: peers.address.clone(), source };
    tidemill_runtime::sockets::bind(&peers.address).await.map_err(failed)
}

/// The address that peers dial: the configured one, else that of `listener`.
fn endpoint(peers: &Peers, listener: &TcpListener) -> Result<String, MembershipError> {
    let failed = |source| MembershipError::Bind { address: peers.address.clone(), source };
    match &peers.advertised {
        Some(advertised) => Ok(advertised.clone()),
        None => {
            let address = listener.local_addr().map_err(failed)?;
            if address.ip().is_unspecified() {
                return Err(MembershipError::Missing("peers.advertised (peers cannot connect to 0.0.0.0)"));
            }
            Ok(address.to_string())
        }
    }
}
