//! Joins the cluster: as its only member, or through leases.

#[cfg(feature = "kafka")]
mod installation;
#[cfg(feature = "kubernetes")]
mod leases;

use super::storage::Storage;
use crate::config_file::Environment;
use std::io;
use std::sync::Arc;
use tidemill_admin::StartupPort;
use tidemill_cluster::local::LocalCoordination;
use tidemill_cluster::node::PeerAccess;
use tidemill_cluster::peer::tls::TlsError;
use tidemill_cluster_api::{Coordination, DurableGate, durable_gate};
use tidemill_contract::config::{Config, Coordination as CoordinationKind};
use tidemill_core::member::MemberId;
use tidemill_core::partition::Partitioning;
use tidemill_runtime::data_directory::DataDirectory;
use tokio::task::JoinSet;

/// The broker cannot become a member.
#[derive(Debug, thiserror::Error)]
pub enum MembershipError {
    #[error(transparent)]
    #[cfg(feature = "kubernetes")]
    Lease(#[from] tidemill_leases::LeaseError),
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
    /// Another installation runs on the Kafka topics.
    #[error("{0}")]
    StoreInUse(String),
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

/// A member that may open the store.
pub(super) struct NewMember {
    joined: Joined,
    /// `None` for a standalone broker.
    #[cfg(feature = "kubernetes")]
    api: Option<tidemill_leases::api::LeaseApi>,
}

/// Becomes a member. With leases, waits until this broker holds its member lease and no incompatible member runs.
#[cfg_attr(not(feature = "kubernetes"), expect(unused_variables, reason = "only Leases use them"))]
pub(super) async fn join(
    config: &Config,
    environment: &Environment,
    directory: &DataDirectory,
    partitioning: Partitioning,
    startup_port: Option<&StartupPort>,
) -> Result<NewMember, MembershipError> {
    let name = config.member.as_deref().ok_or(MembershipError::Missing("member"))?;
    match config.coordination {
        CoordinationKind::Local => Ok(NewMember {
            joined: alone(name, partitioning),
            #[cfg(feature = "kubernetes")]
            api: None,
        }),
        #[cfg(not(feature = "kubernetes"))]
        CoordinationKind::Kubernetes => unreachable!("features::check rejects this coordination"),
        #[cfg(feature = "kubernetes")]
        CoordinationKind::Kubernetes => {
            leases::join(name, config, environment, directory, startup_port).await
        }
    }
}

impl NewMember {
    /// Identifies this member and its installation to the store.
    #[cfg_attr(
        not(any(feature = "kafka", feature = "kubernetes")),
        expect(unused_variables, reason = "only Kafka and Leases use the store")
    )]
    pub(super) async fn identify(self, storage: &Storage) -> Result<Joined, MembershipError> {
        #[cfg(feature = "kubernetes")]
        if let Some(api) = &self.api {
            return leases::identify(api, storage, self.joined).await;
        }
        let joined = self.joined;
        #[cfg(feature = "kafka")]
        let joined = installation::check(installation::Installation::standalone(), storage, joined).await?;
        Ok(joined)
    }

    /// Releases the member lease after a failed start, so that the other brokers need not expire it.
    pub(super) async fn leave(self) {
        if self.joined.peers.is_some() {
            self.joined.coordination.leave().await;
        }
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
