//! The part of a pass that carries out an administrator's decision to continue without lost topics.

use super::{Context, PassError, events};
use crate::controller::apply::ApplyError;
use crate::controller::dereference::Observed;
use crate::controller::plan::Plan;
use crate::controller::status::events::Notice;
use crate::controller::topics::{
    ANNOTATION_ACCEPT_LOSS, KafkaObservation, is_accepted, lost_topics, remember_topics, report_topics,
};
use crate::controller::validate::{Store, ValidatedCluster};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::api::{Patch, PatchParams};
use kube::{Api, ResourceExt};
use serde_json::json;
use tidemill_contract::names::{ANNOTATION_ACCEPT_LOSS_UNTIL, view_lease};
use tidemill_crds::MqttCluster;

/// Time for the brokers to restart on the new topics. The kubelet delays a restart by up to 5 minutes.
const VALIDITY: SignedDuration = SignedDuration::from_mins(15);

/// Plans the replacements of the lost topics. When they exist, records them and returns true. The pass must then be
/// repeated.
pub(super) async fn accept(
    resource: &MqttCluster,
    cluster: &ValidatedCluster,
    plan: &mut Plan,
    observed: &Observed,
    context: &Context,
) -> Result<bool, PassError> {
    let Some(annotation) = resource.annotations().get(ANNOTATION_ACCEPT_LOSS) else { return Ok(false) };
    let Store::Kafka { topics: names, .. } = &cluster.store else { return Ok(false) };
    let Some(KafkaObservation::Reached { topics }) = &observed.kafka else { return Ok(false) };
    let lost = lost_topics(topics, &observed.known_topics);
    if lost.is_empty() || cluster.paused {
        return Ok(false);
    }
    if let Some(topic) = lost.iter().find(|topic| !is_accepted(topic, annotation)) {
        let problem =
            format!("the annotation {ANNOTATION_ACCEPT_LOSS} does not list the ID of {}", topic.name);
        plan.topics.problems.insert(0, problem);
        return Ok(false);
    }
    plan.topics = report_topics(cluster, topics, &[]);
    if !plan.topics.missing.is_empty() || !plan.missing_leases.is_empty() {
        return Ok(false);
    }

    // The Lease comes first, because the decision is not repeated after the status has changed.
    let lost: Vec<_> = lost.into_iter().map(|topic| topic.name.clone()).collect();
    let of_sessions = [names.log(), names.state()];
    if of_sessions.iter().any(|name| lost.contains(name))
        && let [Some(log), Some(state)] = of_sessions.map(|name| topics.get(&name)?.id.as_ref())
    {
        let (view, until) = (view_lease(&cluster.name), (Timestamp::now() + VALIDITY).as_second());
        let annotations = json!({ANNOTATION_ACCEPT_LOSS_UNTIL: format!("{until} {log} {state}")});
        Api::<Lease>::namespaced(context.client.clone(), &cluster.namespace)
            .patch(
                &view,
                &PatchParams::default(),
                &Patch::Merge(json!({"metadata": {"annotations": annotations}})),
            )
            .await
            .map_err(|source| ApplyError::new("annotation", "Lease", &view, source))?;
    }
    let status = json!({"topics": remember_topics(cluster, topics, &[])});
    let patch = Patch::Merge(json!({"metadata": {"uid": resource.uid()}, "status": status}));
    Api::<MqttCluster>::namespaced(context.client.clone(), &cluster.namespace)
        .patch_status(&cluster.name, &PatchParams::default(), &patch)
        .await
        .map_err(PassError::Status)?;
    let note = format!("the cluster continues without the data of {}", lost.join(", "));
    events::publish(resource, context, Notice::warning("TopicLossAccepted", note)).await;
    Ok(true)
}
