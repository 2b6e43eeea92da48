//! Checks an installation of the operator, for `helm test`.

use crate::controller::Scope;
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::ListParams;
use kube::{Api, Client};
use std::time::Duration;
use tidemill_crds::{MqttCluster, MqttUser};

/// Includes the time that a standby needs to replace a failed leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_PAUSE: Duration = Duration::from_millis(500);

#[derive(Debug, thiserror::Error)]
pub enum CheckError {
    #[error("cannot list {0} resources; check the tidemill-crds chart and the operator's RBAC rules")]
    List(&'static str, #[source] Box<kube::Error>),
    #[error("cannot read the leader election Lease; check the operator's RBAC rules")]
    Lease(#[source] Box<kube::Error>),
    #[error("no operator renewed the Lease {0} within {secs} s; check the operator's pods", secs = LEADER_TIMEOUT.as_secs())]
    NoLeader(String),
}

/// Checks that the custom resources can be listed in all `scopes`, and that a leader renews `lease`.
///
/// # Errors
///
/// The first [`CheckError`].
pub async fn check(client: &Client, scopes: &[Scope], lease: &str) -> Result<(), CheckError> {
    let one = ListParams::default().limit(1);
    for scope in scopes {
        let clusters = scope.api::<MqttCluster>(client).list_metadata(&one).await;
        clusters.map_err(|error| CheckError::List("MqttCluster", Box::new(error)))?;
        let users = scope.api::<MqttUser>(client).list_metadata(&one).await;
        users.map_err(|error| CheckError::List("MqttUser", Box::new(error)))?;
    }
    let leases = Api::<Lease>::default_namespaced(client.clone());
    let renew_time = async || {
        let found = leases.get_opt(lease).await.map_err(|error| CheckError::Lease(Box::new(error)))?;
        Ok(found.and_then(|lease| lease.spec?.renew_time))
    };
    let renewal = async {
        let first = renew_time().await?;
        while renew_time().await?.is_none_or(|time| Some(time) == first) {
            tokio::time::sleep(POLL_PAUSE).await;
        }
        Ok(())
    };
    tokio::time::timeout(LEADER_TIMEOUT, renewal).await.map_err(|_| CheckError::NoLeader(lease.to_owned()))?
}
