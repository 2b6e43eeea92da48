//! The part of a pass that applies or deletes the objects of `spec.monitoring`. A failure blocks no other change.
//!
//! The kinds of the Prometheus Operator are not watched, because their CRDs and their permissions are optional.

use crate::controller::apply::{FIELD_MANAGER, describe};
use crate::controller::build::monitoring::{MonitoringObject, build_monitoring};
use crate::controller::status::events::Notice;
use crate::controller::status::{ConditionStatus, Finding, merge_conditions};
use crate::controller::validate::ValidatedCluster;
use futures::future::join_all;
use k8s_openapi::jiff::Timestamp;
use kube::api::{
    ApiResource, DeleteParams, DynamicObject, GroupVersionKind, Patch, PatchParams, Preconditions,
};
use kube::{Api, Client};
use std::time::Duration;
use tidemill_crds::MqttClusterStatus;
use tidemill_crds::condition::MONITORING_READY;

/// Exceeds the default timeout of an admission webhook, which is 10 s.
const WRITE_TIMEOUT: Duration = Duration::from_secs(12);

struct Failure {
    reason: &'static str,
    message: String,
}

impl Failure {
    fn new(object: &MonitoringObject, reason: &'static str, cause: &str) -> Self {
        Self { reason, message: format!("{} {}: {cause}", object.kind, object.name) }
    }

    fn of_request(object: &MonitoringObject, error: &kube::Error) -> Self {
        let code = if let kube::Error::Api(status) = error { status.code } else { 0 };
        let cause = describe(error);
        match code {
            404 if !object.group.is_empty() => {
                Self::new(object, "CrdMissing", "the CRD is not installed; install the Prometheus Operator")
            }
            403 => {
                let remedy = "check that the operator has the RBAC rules of the current chart";
                Self::new(object, "Forbidden", &format!("{cause}; {remedy}"))
            }
            _ => Self::new(object, "RequestFailed", &cause),
        }
    }
}

/// Writes the objects and adds the condition `MonitoringReady` to `status`. Returns an Event for a new failure.
pub(super) async fn reconcile(
    client: &Client,
    cluster: &ValidatedCluster,
    old: Option<&MqttClusterStatus>,
    status: &mut MqttClusterStatus,
    now: Timestamp,
) -> Option<Notice> {
    let old = old.map_or(&[][..], |old| &old.conditions);
    let previous = old.iter().find(|condition| condition.type_ == MONITORING_READY);
    if cluster.paused {
        status.conditions.extend(previous.cloned());
        return None;
    }
    let finding = write_all(client, cluster).await?;
    let is_new = previous.is_none_or(|previous| previous.reason != finding.reason);
    let notice = (is_new && finding.status == ConditionStatus::False)
        .then(|| Notice::warning("MonitoringFailed", &finding.message));
    status.conditions.extend(merge_conditions(old, vec![finding], cluster.generation, now));
    notice
}

/// `None` if no object is enabled and no deletion has failed.
async fn write_all(client: &Client, cluster: &ValidatedCluster) -> Option<Finding> {
    let objects = build_monitoring(cluster);
    let writes: Vec<_> = objects.iter().map(|object| write_in_time(client, cluster, object)).collect();
    let failures: Vec<_> = join_all(writes).await.into_iter().filter_map(Result::err).collect();
    if let Some(first) = failures.first() {
        let messages: Vec<_> = failures.iter().map(|failure| failure.message.as_str()).collect();
        return Some(Finding::new(
            MONITORING_READY,
            ConditionStatus::False,
            first.reason,
            &messages.join("; "),
        ));
    }
    let enabled = objects.iter().filter(|object| object.manifest != Ok(None));
    let names: Vec<_> = enabled.map(|object| format!("{} {}", object.kind, object.name)).collect();
    let message = format!("applied {}", names.join(", "));
    (!names.is_empty()).then(|| Finding::new(MONITORING_READY, ConditionStatus::True, "Applied", &message))
}

async fn write_in_time(
    client: &Client,
    cluster: &ValidatedCluster,
    object: &MonitoringObject,
) -> Result<(), Failure> {
    let written = tokio::time::timeout(WRITE_TIMEOUT, write(client, cluster, object)).await;
    let cause = "the request timed out; check the API server and its admission webhooks";
    written.map_err(|_| Failure::new(object, "RequestFailed", cause))?
}

async fn write(
    client: &Client,
    cluster: &ValidatedCluster,
    object: &MonitoringObject,
) -> Result<(), Failure> {
    let manifest = object.manifest.as_ref().map_err(|cause| Failure::new(object, "SpecInvalid", cause))?;
    let failed = |error| Failure::of_request(object, &error);
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(object.group, "v1", object.kind));
    let api = Api::<DynamicObject>::namespaced_with(client.clone(), &cluster.namespace, &resource);
    let found = api.get_metadata_opt(&object.name).await;
    let Some(manifest) = manifest else {
        // A disabled object needs neither its CRD nor a permission. The next pass repeats a failed read.
        let Some(own) = found.ok().flatten().filter(|found| cluster.owns(&found.metadata)) else {
            return Ok(());
        };
        let preconditions = Preconditions { uid: own.metadata.uid, resource_version: None };
        return match api.delete(&object.name, &DeleteParams::background().preconditions(preconditions)).await
        {
            Err(kube::Error::Api(status)) if status.is_not_found() => Ok(()),
            deleted => deleted.map(drop).map_err(failed),
        };
    };
    if found
        .map_err(failed)?
        .is_some_and(|it| !cluster.owns(&it.metadata) && !cluster.may_adopt(&it.metadata))
    {
        let cause =
            "the object is not owned by this MqttCluster; delete it, or disable it in spec.monitoring";
        return Err(Failure::new(object, "NameConflict", cause));
    }
    let params = PatchParams::apply(FIELD_MANAGER).force();
    api.patch(&object.name, &params, &Patch::Apply(manifest)).await.map(drop).map_err(failed)
}
