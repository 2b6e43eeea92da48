//! Joins a cluster through Kubernetes Leases, and opens the peer port.

use super::{Joined, MembershipError, NewMember};
use crate::assembly::storage::Storage;
use crate::config_file::Environment;
use std::sync::Arc;
use tidemill_admin::StartupPort;
use tidemill_cluster::node::PeerAccess;
use tidemill_cluster::peer::tls::PeerTls;
use tidemill_cluster_api::Coordination;
use tidemill_contract::config::{Config, Peers};
use tidemill_core::member::{MemberEpoch, MemberId};
use tidemill_leases::api::LeaseApi;
use tidemill_leases::identity::Location;
use tidemill_leases::{LeaseConfig, LeaseCoordination, durable_gate, hold_limit_of, mode_of, timings_of};
use tidemill_membership::compatibility::IncompatibleMembers;
use tidemill_runtime::background::Background;
use tidemill_runtime::data_directory::DataDirectory;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

pub(super) async fn join(
    name: &str,
    config: &Config,
    environment: &Environment,
    directory: &DataDirectory,
    startup_port: Option<&StartupPort>,
) -> Result<NewMember, MembershipError> {
    let peers = config.peers.as_ref().ok_or(MembershipError::Missing("peers"))?;
    let tls = Arc::new(PeerTls::new(peers.tls.clone()));
    tls.configs().await?;
    let listener = bind(peers).await?;
    let timings = timings_of(&config.membership);
    let lease_config = LeaseConfig {
        member: MemberId::new(name),
        place: Location::find(environment.pod_uid.clone(), directory.path())?,
        endpoint: endpoint(peers, &listener)?,
        group_count: config.group_count(),
        timings,
        mode: mode_of(&config.membership),
        hold_limit: hold_limit_of(&config.membership),
        strict_identity: config.membership.strict_identity,
        allow_rollback: config.allow_rollback,
    };
    // Renewals and grants must not wait for owners that load their state. The client runs where it is created.
    let thread = Background::start_dedicated("leases").map_err(MembershipError::Thread)?;
    let (cluster, namespace) = (config.cluster.0.clone(), config.membership.namespace.clone());
    let api = thread.run(async move { LeaseApi::connect(&cluster, namespace.as_deref()).await });
    let api = api.await.map_err(|error| MembershipError::Ended(error.to_string()))??;
    let (leases, driver) = LeaseCoordination::new(lease_config, api.clone());
    let mut tasks = JoinSet::new();
    tasks.spawn(async move { drop(thread.run(driver.run(CancellationToken::new())).await) });
    wait_until_joined(&leases, startup_port).await?;
    let joined = Joined {
        coordination: leases,
        durable_gate: Arc::new(move |view| durable_gate(timings, view.members.len())),
        peers: Some(PeerAccess { tls, listener }),
        tasks,
    };
    Ok(NewMember { joined, api: Some(api) })
}

/// See [`NewMember::identify`].
pub(super) async fn identify(
    api: &LeaseApi,
    storage: &Storage,
    joined: Joined,
) -> Result<Joined, MembershipError> {
    if let Some(database) = &storage.database {
        let (heartbeats, store) = (api.store_heartbeats(), Arc::clone(&database.store));
        heartbeats.previous.get().into_iter().flatten().for_each(|text| store.add_previous_heartbeat(text));
        let digest = ring::digest::digest(&ring::digest::SHA256, &api.authorities().concat());
        store
            .set_installation(digest.as_ref()[..4].iter().fold(0, |hash, byte| hash << 8 | u64::from(*byte)));
        heartbeats.current.get_or_init(|| Box::new(move || store.heartbeat_text()));
    }
    #[cfg(feature = "kafka")]
    let installation =
        super::installation::Installation::cluster(api.namespace(), api.cluster(), api.authorities());
    #[cfg(feature = "kafka")]
    let joined = super::installation::check(installation, storage, joined).await?;
    Ok(joined)
}

async fn wait_until_joined(
    leases: &LeaseCoordination,
    startup_port: Option<&StartupPort>,
) -> Result<(), MembershipError> {
    let (mut views, mut incompatible) = (leases.view(), leases.incompatible_members());
    incompatible.mark_changed();
    loop {
        tokio::select! {
            biased;
            reason = leases.ended() => return Err(MembershipError::Ended(reason)),
            Ok(()) = incompatible.changed() => {
                let detail = report_wait(&incompatible.borrow_and_update().clone());
                if let Some(port) = startup_port {
                    port.set_detail(detail);
                }
            }
            joined = views.wait_for(|view| view.own_epoch > MemberEpoch(0)) => {
                return joined.map(drop).map_err(|_| MembershipError::Ended("the Lease management task exited".to_owned()));
            }
        }
    }
}

/// Logs the members that delay the start, and returns the text for `/readyz`.
fn report_wait(members: &IncompatibleMembers) -> Option<String> {
    if !members.older.is_empty() {
        tracing::warn!(%members, "waiting for older brokers to stop");
        Some(format!("waiting for older brokers to stop: {members}"))
    } else if !members.newer.is_empty() {
        tracing::warn!(%members, "waiting for newer brokers to stop");
        Some(format!("waiting for newer brokers to stop: {members}"))
    } else {
        None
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
