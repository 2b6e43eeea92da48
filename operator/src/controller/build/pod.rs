//! The parts of the pod template that come from `spec.pod`, and their defaults.

use super::label_selector;
use crate::controller::names::ANNOTATION_POD_DEFAULTS;
use crate::controller::pod::ValidatedPod;
use crate::controller::validate::ValidatedCluster;
use k8s_openapi::api::core::v1::{
    Affinity, PodAffinityTerm, PodAntiAffinity, PodTemplateSpec, ResourceRequirements,
    WeightedPodAffinityTerm,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

const REQUESTS: [(&str, &str); 2] = [("cpu", "100m"), ("memory", "256Mi")];
/// The cluster autoscaler does not remove a node while a pod on it has an emptyDir that this annotation does not list.
pub(crate) const ANNOTATION_EVICTABLE_VOLUMES: &str =
    "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes";

/// An empty `spec.pod` changes nothing.
pub(super) fn add_settings(template: &mut PodTemplateSpec, pod: &ValidatedPod) {
    let pod = pod.clone();
    let metadata = template.metadata.get_or_insert_default();
    metadata.labels.get_or_insert_default().extend(pod.labels);
    metadata.annotations.get_or_insert_default().extend(pod.annotations);
    let spec = template.spec.get_or_insert_default();
    spec.image_pull_secrets = Some(pod.image_pull_secrets).filter(|secrets| !secrets.is_empty());
    spec.node_selector = Some(pod.node_selector).filter(|selector| !selector.is_empty());
    spec.tolerations = Some(pod.tolerations).filter(|tolerations| !tolerations.is_empty());
    spec.affinity = pod.affinity.filter(|affinity| *affinity != Affinity::default());
    if let Some(spread) =
        spec.topology_spread_constraints.as_mut().filter(|_| !pod.topology_spread_constraints.is_empty())
    {
        let brokers = std::mem::replace(spread, pod.topology_spread_constraints)
            .pop()
            .and_then(|default| default.label_selector);
        spread
            .iter_mut()
            .filter(|one| one.label_selector.is_none())
            .for_each(|one| one.label_selector.clone_from(&brokers));
    }
    spec.priority_class_name = pod.priority_class_name;
    spec.volumes.get_or_insert_default().extend(pod.volumes);
    if let Some(broker) = spec.containers.first_mut() {
        broker.env.get_or_insert_default().extend(pod.env);
        broker.volume_mounts.get_or_insert_default().extend(pod.volume_mounts);
    }
}

/// Adds each default unless the spec sets that field.
pub(super) fn add_defaults(template: &mut PodTemplateSpec, cluster: &ValidatedCluster) {
    let annotations = template.metadata.get_or_insert_default().annotations.get_or_insert_default();
    annotations.insert(ANNOTATION_POD_DEFAULTS.to_owned(), "1".to_owned());
    let spec = template.spec.get_or_insert_default();
    let local = spec.volumes.iter().flatten().filter(|volume| volume.empty_dir.is_some());
    let local: Vec<_> = local.map(|volume| volume.name.as_str()).collect();
    if !local.is_empty() {
        annotations.entry(ANNOTATION_EVICTABLE_VOLUMES.to_owned()).or_insert_with(|| local.join(","));
    }
    if let Some(broker) = spec.containers.first_mut() {
        let requests = REQUESTS.map(|(name, amount)| (name.to_owned(), Quantity(amount.to_owned())));
        broker.resources.get_or_insert(ResourceRequirements {
            requests: Some(requests.into()),
            ..ResourceRequirements::default()
        });
    }
    if cluster.has_leases() {
        spec.termination_grace_period_seconds = cluster.config.drain.grace_period().as_secs().try_into().ok();
        spec.affinity.get_or_insert_default().pod_anti_affinity.get_or_insert_with(|| zone_spread(cluster));
    }
}

/// Not a second topology spread constraint: the scheduler applies those only to nodes that have the labels of all of
/// them, so nodes without a zone would lose the spread over nodes.
fn zone_spread(cluster: &ValidatedCluster) -> PodAntiAffinity {
    let term = PodAffinityTerm {
        topology_key: "topology.kubernetes.io/zone".to_owned(),
        label_selector: Some(label_selector(cluster)),
        ..PodAffinityTerm::default()
    };
    let preferred = vec![WeightedPodAffinityTerm { weight: 100, pod_affinity_term: term }];
    PodAntiAffinity {
        preferred_during_scheduling_ignored_during_execution: Some(preferred),
        ..PodAntiAffinity::default()
    }
}
