//! The part of a pass that gives objects their owner back, after a restore or an orphaning delete.

use super::restored_fields::transfer;
use crate::controller::apply::{ApplyError, FIELD_MANAGER};
use crate::controller::dereference::Observed;
use crate::controller::ownership::{Orphan, orphans};
use crate::controller::validate::ValidatedCluster;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{ConfigMap, Secret, Service, ServiceAccount};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use kube::api::{ApiResource, DynamicObject, Patch, PatchParams};
use kube::{Api, Client};
use serde_json::json;
use tracing::info;

/// Returns whether an object was adopted. `observed` is then outdated, and the pass must be repeated.
pub(super) async fn adopt(
    client: &Client,
    cluster: &ValidatedCluster,
    observed: &Observed,
) -> Result<bool, ApplyError> {
    let orphans = if cluster.paused { Vec::new() } else { orphans(cluster, observed) };
    let params = PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() };
    for orphan in &orphans {
        let Orphan { kind, name, uid, owner, .. } = orphan;
        // The UID makes the patch fail for another object with this name.
        let mut metadata = json!({"uid": uid, "ownerReferences": [owner]});
        if let Some(entries) = transfer(cluster, orphan) {
            metadata["managedFields"] = json!(entries);
        }
        let patch = Patch::Merge(json!({"metadata": metadata}));
        Api::<DynamicObject>::namespaced_with(client.clone(), &cluster.namespace, &resource(kind))
            .patch_metadata(name, &params, &patch)
            .await
            .map_err(|source| ApplyError::new("adoption", kind, name, source))?;
        info!(kind, name, "adopted an object without an owner");
    }
    Ok(!orphans.is_empty())
}

fn resource(kind: &str) -> ApiResource {
    let resources = [
        ApiResource::erase::<ConfigMap>(&()),
        ApiResource::erase::<Lease>(&()),
        ApiResource::erase::<NetworkPolicy>(&()),
        ApiResource::erase::<PodDisruptionBudget>(&()),
        ApiResource::erase::<Role>(&()),
        ApiResource::erase::<RoleBinding>(&()),
        ApiResource::erase::<Secret>(&()),
        ApiResource::erase::<Service>(&()),
        ApiResource::erase::<ServiceAccount>(&()),
        ApiResource::erase::<StatefulSet>(&()),
    ];
    resources.into_iter().find(|resource| resource.kind == kind).expect("every kind of a cluster is listed")
}
