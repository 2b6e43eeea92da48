//! The part of a pass that carries out the next step of a rolling restart.

use super::Context;
use super::events::publish;
use crate::controller::apply::{ApplyError, describe, failed};
use crate::controller::plan::step::{PodToEvict, Step};
use crate::controller::status::events::Notice;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::Eviction;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{DeleteOptions, ObjectMeta, Preconditions};
use kube::api::{Patch, PatchParams, PostParams};
use kube::{Api, ResourceExt};
use serde_json::{Value, json};
use std::time::Duration;
use tidemill_crds::MqttCluster;

/// A client may retry a rejected eviction by itself for minutes.
const EVICTION_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the step that the status reports. A rejected eviction becomes [`Step::Wait`].
pub(super) async fn take_step(
    resource: &MqttCluster,
    set: &StatefulSet,
    step: Step,
    context: &Context,
) -> Result<Step, ApplyError> {
    let namespace = set.namespace().unwrap_or_default();
    match &step {
        Step::Idle | Step::Wait { .. } | Step::Incompatible { .. } => {}
        Step::Evict(pods) => {
            let api = Api::<Pod>::namespaced(context.client.clone(), &namespace);
            for pod in pods {
                if let Some(reason) = evict(&api, pod).await? {
                    let obstacle = format!("the eviction of {} to be allowed: {reason}", pod.name);
                    return Ok(Step::Wait { obstacle, until: None });
                }
                let note = format!("evicted {} to restart it with the new pod template", pod.name);
                publish(resource, context, Notice::normal("RolloutStep", note)).await;
            }
        }
        Step::Finish { revision } => {
            let replicas = set.status.as_ref().map(|status| status.replicas);
            let patch = Patch::Merge(json!({
                "metadata": {"resourceVersion": set.resource_version()},
                "status": {"currentRevision": revision, "currentReplicas": replicas},
            }));
            let api = Api::<StatefulSet>::namespaced(context.client.clone(), &namespace);
            match api.patch_status(&set.name_any(), &PatchParams::default(), &patch).await {
                Ok(_) => {}
                // The other write triggers another pass.
                Err(kube::Error::Api(status)) if status.code == 409 => {}
                Err(source) => return Err(failed("status update", set, source)),
            }
        }
    }
    Ok(step)
}

/// Returns the reason if the eviction has to be repeated later.
async fn evict(api: &Api<Pod>, pod: &PodToEvict) -> Result<Option<String>, ApplyError> {
    // `Api::evict` misspells `deleteOptions`, so the API server would ignore the precondition.
    let eviction = Eviction {
        metadata: ObjectMeta { name: Some(pod.name.clone()), ..ObjectMeta::default() },
        delete_options: Some(DeleteOptions {
            preconditions: Some(Preconditions { uid: pod.uid.clone(), resource_version: None }),
            ..DeleteOptions::default()
        }),
    };
    let params = PostParams::default();
    let request = api.create_subresource::<_, Value>("eviction", &pod.name, &params, &eviction);
    let Ok(response) = tokio::time::timeout(EVICTION_TIMEOUT, request).await else {
        return Ok(Some("the API server has not accepted it; check the PodDisruptionBudget".to_owned()));
    };
    match response {
        Ok(_) => Ok(None),
        Err(error) => {
            // 429: a disruption budget. 500: several budgets select the pod. 404 and 409: the pod was replaced.
            if matches!(&error, kube::Error::Api(status) if [404, 409, 429, 500].contains(&status.code)) {
                Ok(Some(describe(&error)))
            } else {
                Err(failed("eviction", &eviction, error))
            }
        }
    }
}
