//! Publishes the Events of a cluster's history, and reads those of its pods.

use super::{Context, REPORT_TIMEOUT};
use crate::controller::apply::FIELD_MANAGER;
use crate::controller::plan::pods::BrokerPod;
use crate::controller::status::events::Notice;
use k8s_openapi::api::events::v1::Event;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use k8s_openapi::jiff::Timestamp;
use kube::api::{ListParams, PostParams};
use kube::{Api, Resource, ResourceExt};
use tidemill_crds::MqttCluster;
use tracing::{debug, warn};

/// The status names no more pods than this.
const PODS_INSPECTED_MAX: usize = 4;

/// Creates one Event. The `Recorder` would merge Events with the same reason, and keep only the first note.
pub(super) async fn publish(cluster: &MqttCluster, context: &Context, notice: Notice) {
    let event = Event {
        metadata: ObjectMeta {
            generate_name: Some(format!("{}-", cluster.name_any())),
            ..ObjectMeta::default()
        },
        type_: Some(notice.type_.to_owned()),
        reason: Some(notice.reason.to_owned()),
        note: Some(notice.note),
        action: Some("Reconcile".to_owned()),
        event_time: Some(MicroTime(Timestamp::now())),
        regarding: Some(cluster.object_ref(&())),
        reporting_controller: Some(FIELD_MANAGER.to_owned()),
        reporting_instance: Some(FIELD_MANAGER.to_owned()),
        ..Event::default()
    };
    let events = Api::<Event>::namespaced(context.client.clone(), &cluster.namespace().unwrap_or_default());
    match tokio::time::timeout(REPORT_TIMEOUT, events.create(&PostParams::default(), &event)).await {
        Ok(Ok(_)) => {}
        Ok(Err(error)) => warn!(cluster = cluster.name_any(), %error, "cannot publish the event"),
        Err(_) => warn!(cluster = cluster.name_any(), "cannot publish the event: request timed out"),
    }
}

/// The warnings of the pods that wait for their volumes. A failed request, such as a forbidden one, is skipped.
pub(super) async fn read_pod_warnings(
    context: &Context,
    pods: &[BrokerPod<'_>],
    now: Timestamp,
) -> Vec<Event> {
    let mut waiting: Vec<_> = pods.iter().filter(|pod| pod.mount_delay(now).is_some()).collect();
    waiting.truncate(PODS_INSPECTED_MAX);
    let mut warnings = Vec::new();
    for pod in waiting {
        let events =
            Api::<Event>::namespaced(context.client.clone(), &pod.pod.namespace().unwrap_or_default());
        let selector = format!("type=Warning,regarding.uid={}", pod.pod.uid().unwrap_or_default());
        let params = ListParams::default().fields(&selector);
        match tokio::time::timeout(REPORT_TIMEOUT, events.list(&params)).await {
            Ok(Ok(list)) => warnings.extend(list.items),
            Ok(Err(error)) => debug!(pod = pod.name, %error, "cannot read the events of the pod"),
            Err(_) => debug!(pod = pod.name, "cannot read the events of the pod: request timed out"),
        }
    }
    warnings
}
