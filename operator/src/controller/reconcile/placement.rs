//! Reads the nodes and zones of the broker pods.

use super::REPORT_TIMEOUT;
use crate::controller::plan::pods::BrokerPod;
use crate::controller::status::zones::Placement;
use futures::future::join_all;
use k8s_openapi::api::core::v1::Node;
use kube::{Api, Client, ResourceExt};

const ZONE: &str = "topology.kubernetes.io/zone";

/// Omits the pods that are not scheduled.
pub(super) async fn read(client: &Client, pods: &[BrokerPod<'_>]) -> Vec<Placement> {
    join_all(pods.iter().map(|pod| place(client, pod))).await.into_iter().flatten().collect()
}

async fn place(client: &Client, pod: &BrokerPod<'_>) -> Option<Placement> {
    let node = pod.pod.spec.as_ref()?.node_name.clone()?;
    let zone = match pod.pod.labels().get(ZONE) {
        Some(zone) => Some(zone.clone()),
        None => zone_of(client, &node).await,
    };
    Some(Placement { pod: pod.name.to_owned(), node, zone })
}

/// An operator that is limited to namespaces may not read nodes.
async fn zone_of(client: &Client, node: &str) -> Option<String> {
    let nodes = Api::<Node>::all(client.clone());
    tokio::time::timeout(REPORT_TIMEOUT, nodes.get_metadata(node))
        .await
        .ok()?
        .ok()?
        .labels()
        .get(ZONE)
        .cloned()
}
