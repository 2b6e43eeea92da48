//! Objects of others that have the names of a cluster's.

use k8s_openapi::api::core::v1::Service;
use kube::Api;
use kube::api::{DeleteParams, PostParams};
use serde_json::json;
use std::time::Duration;
use tidemill_crds::MqttCluster;
use tidemill_e2e::kubernetes::{apply, client, wait_for_condition};
use tidemill_e2e::wait::until_true;

const NAMESPACE: &str = "default";

#[tokio::test(flavor = "multi_thread")]
async fn a_service_of_somebody_else_is_left_alone_and_named() {
    let kube = client().await.unwrap();
    let services: Api<Service> = Api::namespaced(kube.clone(), NAMESPACE);
    let clusters: Api<MqttCluster> = Api::namespaced(kube.clone(), NAMESPACE);
    let foreign = json!({
        "metadata": {"name": "taken-mqtt"},
        "spec": {"selector": {"app": "another"}, "ports": [{"port": 1883}]},
    });
    let foreign = serde_json::from_value(foreign).unwrap();
    let before = services.create(&PostParams::default(), &foreign).await.unwrap();

    let spec = "apiVersion: tidemill.dev/v1alpha1\nkind: MqttCluster\nmetadata: {name: taken}\n\
                spec: {replicas: 1, auth: {anonymous: true}, embedded: {}}\n";
    let name = apply(&kube, NAMESPACE, spec).await.unwrap();
    let (text, limit) = ("Service taken-mqtt is not owned by this MqttCluster", Duration::from_secs(60));
    wait_for_condition(&clusters, &name, "Degraded", limit, |it| it.message.contains(text)).await.unwrap();
    clusters.delete(&name, &DeleteParams::foreground()).await.unwrap();
    let gone = until_true("the cluster gone", Duration::from_secs(60), async || {
        Ok(clusters.get_opt(&name).await?.is_none())
    });
    gone.await.unwrap();

    assert_eq!(services.get("taken-mqtt").await.unwrap(), before);
    services.delete("taken-mqtt", &DeleteParams::default()).await.unwrap();
}
