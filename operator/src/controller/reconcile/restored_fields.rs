//! Transfers the fields of a restored object to the operator's field manager. Pure.
//!
//! A server-side apply removes only fields that no other manager owns. After a restore, the restore tool owns all fields.

use crate::controller::apply::FIELD_MANAGER;
use crate::controller::build::access::build_service_account;
use crate::controller::build::pod::ANNOTATION_EVICTABLE_VOLUMES;
use crate::controller::build::services::build_services;
use crate::controller::certificates::renewal::ANNOTATION_REQUEST;
use crate::controller::ownership::Orphan;
use crate::controller::validate::ValidatedCluster;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{FieldsV1, ManagedFieldsEntry};
use serde_json::{Map, Value};
use tidemill_contract::names::LABEL_CLUSTER;

const APPLY: &str = "Apply";
/// Prefixes of the paths that Kubernetes or another controller sets. The API server keeps an allocated node port if an
/// apply omits it. Node ports are not listed, because a second owner would prevent the removal of their Service port.
const FOREIGN_PATHS: [&str; 9] = [
    "/f:status",
    "/f:secrets",
    "/f:imagePullSecrets",
    "/f:spec/f:clusterIP",
    "/f:spec/f:ipFamilies",
    "/f:spec/f:healthCheckNodePort",
    "/f:spec/f:loadBalancerClass",
    "/f:spec/f:revisionHistoryLimit",
    "/f:spec/f:persistentVolumeClaimRetentionPolicy",
];

/// The new `managedFields` of `orphan`. `None` if they need no change.
pub(super) fn transfer(cluster: &ValidatedCluster, orphan: &Orphan) -> Option<Vec<ManagedFieldsEntry>> {
    let mut entries = orphan.managed_fields.clone();
    let is_own = |entry: &ManagedFieldsEntry| {
        entry.manager.as_deref() == Some(FIELD_MANAGER) && entry.operation.as_deref() == Some(APPLY)
    };
    // The operator never applies a Lease.
    if orphan.kind == "Lease" || entries.iter().any(is_own) {
        return None;
    }
    // The manager that created the object owns the cluster label.
    let label = format!("f:{LABEL_CLUSTER}");
    let restorer = entries.iter_mut().find(|entry| {
        entry.fields_v1.as_ref().is_some_and(|it| it.0["f:metadata"]["f:labels"].get(&label).is_some())
    })?;
    let keys = specified_keys(cluster, orphan);
    let taken = take_managed(restorer.fields_v1.as_mut()?.0.as_object_mut()?, "", &keys);
    let own = ManagedFieldsEntry {
        manager: Some(FIELD_MANAGER.to_owned()),
        operation: Some(APPLY.to_owned()),
        fields_v1: Some(FieldsV1(Value::Object(taken))),
        ..restorer.clone()
    };
    entries.push(own);
    Some(entries)
}

/// The keys of the labels and annotations that the spec sets on `orphan` or on its pod template.
fn specified_keys(cluster: &ValidatedCluster, orphan: &Orphan) -> Vec<String> {
    let annotations = match orphan.kind {
        "StatefulSet" => {
            return cluster.pod.labels.keys().chain(cluster.pod.annotations.keys()).cloned().collect();
        }
        "ServiceAccount" => build_service_account(cluster).metadata.annotations,
        "Service" => build_services(cluster)
            .into_iter()
            .find(|service| service.metadata.name.as_ref() == Some(&orphan.name))
            .and_then(|service| service.metadata.annotations),
        _ => None,
    };
    annotations.unwrap_or_default().into_keys().collect()
}

/// Removes the fields that the operator manages from the set `fields` at `parent`, and returns them.
fn take_managed(fields: &mut Map<String, Value>, parent: &str, keys: &[String]) -> Map<String, Value> {
    let mut taken = Map::new();
    for (name, mut value) in std::mem::take(fields) {
        let path = format!("{parent}/{name}");
        if let Some(children) = value.as_object_mut().filter(|children| !children.is_empty()) {
            let managed = take_managed(children, &path, keys);
            if !managed.is_empty() {
                taken.insert(name.clone(), Value::Object(managed));
            }
            // An empty object would mean that the manager owns the field itself.
            if !children.is_empty() {
                fields.insert(name, value);
            }
        } else if is_managed(&path, keys) {
            taken.insert(name, value);
        } else {
            fields.insert(name, value);
        }
    }
    taken
}

fn is_managed(path: &str, keys: &[String]) -> bool {
    let local = path.strip_prefix("/f:spec/f:template").unwrap_or(path);
    let Some(field) = local.strip_prefix("/f:metadata") else {
        return !FOREIGN_PATHS.iter().any(|foreign| path.starts_with(*foreign));
    };
    let key = field.strip_prefix("/f:annotations/f:").or_else(|| field.strip_prefix("/f:labels/f:"));
    key.is_some_and(|key| {
        (key.starts_with("tidemill.dev/") && key != ANNOTATION_REQUEST)
            || key == ANNOTATION_EVICTABLE_VOLUMES
            || keys.iter().any(|it| it == key)
    })
}
