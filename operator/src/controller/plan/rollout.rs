//! What the StatefulSet shows about earlier rollouts. Pure.

use super::config_files::broker;
use crate::controller::names::ANNOTATION_READY_IMAGE;
use k8s_openapi::api::apps::v1::{StatefulSet, StatefulSetStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

/// The last image that was rolled out and became ready.
pub(super) fn ready_image(set: &StatefulSet) -> Option<String> {
    let image = match annotation(&set.metadata, ANNOTATION_READY_IMAGE) {
        Some(recorded) if !is_rolled_out(set) => Some(recorded).filter(|image| !image.is_empty()),
        Some(_) | None => template_image(set),
    };
    image.map(str::to_owned)
}

pub(super) fn template_image(set: &StatefulSet) -> Option<&str> {
    broker(set.spec.as_ref()?.template.spec.as_ref()?)?.image.as_deref()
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

pub(super) fn annotation<'a>(metadata: &'a ObjectMeta, name: &str) -> Option<&'a str> {
    metadata.annotations.as_ref()?.get(name).map(String::as_str)
}
