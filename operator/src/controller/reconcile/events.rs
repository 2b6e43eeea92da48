//! Publishes the Events of a cluster's history.

use super::{Context, REPORT_TIMEOUT};
use crate::controller::apply::FIELD_MANAGER;
use crate::controller::status::events::Notice;
use k8s_openapi::api::events::v1::Event;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use k8s_openapi::jiff::Timestamp;
use kube::api::PostParams;
use kube::{Api, Resource, ResourceExt};
use tidemill_crds::MqttCluster;
use tracing::warn;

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
