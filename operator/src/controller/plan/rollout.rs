//! What the StatefulSet and its pods show about earlier rollouts. Pure.

use super::is_ready;
use crate::controller::names::{
    ANNOTATION_EARLIER_TEMPLATE, ANNOTATION_POD_DEFAULTS, ANNOTATION_READY_IMAGE,
};
use k8s_openapi::api::apps::v1::{StatefulSet, StatefulSetStatus};
use k8s_openapi::api::core::v1::{ContainerState, Pod, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

/// Whether the pod template gets the defaults that earlier operators did not set. Adding them restarts the brokers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PodDefaults {
    Applied,
    /// Only if the template without them no longer has this hash, so that the brokers restart anyway. `None`: no hash is
    /// recorded yet, and the template counts as unchanged.
    Deferred {
        template_hash: Option<String>,
    },
}

/// `is_unchanged`: the config and the image stay the same in this pass.
///
/// The hash stays until the rollout with the defaults is complete. Reverting the change before then restores the earlier
/// template, which restarts none of the brokers that still have it.
pub(super) fn pod_defaults(set: &StatefulSet, is_unchanged: bool) -> PodDefaults {
    let has_defaults = template_annotation(set, ANNOTATION_POD_DEFAULTS).is_some();
    match annotation(&set.metadata, ANNOTATION_EARLIER_TEMPLATE) {
        Some(_) if has_defaults && is_rolled_out(set) => PodDefaults::Applied,
        Some(hash) => PodDefaults::Deferred { template_hash: Some(hash.to_owned()) },
        None if !has_defaults && is_unchanged => PodDefaults::Deferred { template_hash: None },
        None => PodDefaults::Applied,
    }
}

/// The last image that was rolled out and became ready.
pub(super) fn ready_image(set: &StatefulSet, pods: &[Pod]) -> Option<String> {
    let image = match annotation(&set.metadata, ANNOTATION_READY_IMAGE) {
        _ if is_rolled_out(set) => template_image(set),
        Some(recorded) => Some(recorded).filter(|image| !image.is_empty()),
        // An earlier operator recorded nothing. Webhooks may rewrite the images of pods, so these are the last resort.
        None if pods.iter().any(cannot_pull) => {
            let ready = pods.iter().find(|pod| is_ready(pod)).and_then(|pod| image(pod.spec.as_ref()?));
            ready.or_else(|| template_image(set))
        }
        None => template_image(set),
    };
    image.map(str::to_owned)
}

pub(super) fn template_image(set: &StatefulSet) -> Option<&str> {
    image(set.spec.as_ref()?.template.spec.as_ref()?)
}

fn template_annotation<'a>(set: &'a StatefulSet, name: &str) -> Option<&'a str> {
    annotation(set.spec.as_ref()?.template.metadata.as_ref()?, name)
}

/// Whether all pods have the present template, and at least one is ready.
fn is_rolled_out(set: &StatefulSet) -> bool {
    current_status(set).is_some_and(|status| {
        status.updated_replicas == Some(status.replicas) && status.ready_replicas.unwrap_or_default() > 0
    })
}

/// The status, if it describes the present spec.
pub(super) fn current_status(set: &StatefulSet) -> Option<&StatefulSetStatus> {
    set.status.as_ref().filter(|status| status.observed_generation == set.metadata.generation)
}

fn cannot_pull(pod: &Pod) -> bool {
    let mut reasons = container_states(pod).filter_map(|state| state.waiting.as_ref()?.reason.as_deref());
    reasons.any(|reason| ["ErrImagePull", "ImagePullBackOff", "InvalidImageName"].contains(&reason))
}

fn container_states(pod: &Pod) -> impl Iterator<Item = &ContainerState> {
    let containers = pod.status.iter().flat_map(|status| status.container_statuses.iter().flatten());
    containers.filter_map(|container| container.state.as_ref())
}

fn image(pod: &PodSpec) -> Option<&str> {
    pod.containers.iter().find(|container| container.name == "broker")?.image.as_deref()
}

pub(super) fn annotation<'a>(metadata: &'a ObjectMeta, name: &str) -> Option<&'a str> {
    metadata.annotations.as_ref()?.get(name).map(String::as_str)
}
