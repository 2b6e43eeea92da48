//! The part of a pass that applies or deletes the NetworkPolicy.

use crate::controller::apply::{ApplyError, apply_object, delete};
use crate::controller::build::network_policy::build_network_policy;
use crate::controller::validate::ValidatedCluster;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::{Api, Client};

pub(super) async fn write(client: &Client, cluster: &ValidatedCluster) -> Result<(), ApplyError> {
    let ValidatedCluster { namespace, name, .. } = cluster;
    if let Some(policy) = build_network_policy(cluster) {
        return apply_object(client, namespace, &policy).await.map(drop);
    }
    match Api::<NetworkPolicy>::namespaced(client.clone(), namespace).get_metadata_opt(name).await {
        Ok(Some(found)) if cluster.owns(&found.metadata) => {
            delete::<NetworkPolicy>(client, namespace, name, found.metadata.uid).await
        }
        Ok(_) => Ok(()),
        // RBAC rules that an administrator maintains need not include a feature that no cluster uses.
        Err(kube::Error::Api(status)) if status.is_forbidden() => Ok(()),
        Err(source) => Err(ApplyError::new("reading", "NetworkPolicy", name, source)),
    }
}
