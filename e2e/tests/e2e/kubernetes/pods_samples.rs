//! The sample Kafka and the smallest sample cluster, applied as they are. Only Kafka's CPU request and image differ. The
//! image is made of the same jars, because the local cluster reaches no registry.

use std::time::Duration;
use tidemill_e2e::audit::{Audit, Load};
use tidemill_e2e::kubernetes::{client, deploy, kubectl, wait_for_brokers, wait_until_ready};

const KAFKA: &str = include_str!("../../../../deploy/samples/kafka.yaml");
const CLUSTER: &str = include_str!("../../../../deploy/samples/minimal.yaml");
/// That of the sample Kafka. The cluster is in it, too, and goes with it.
const NAMESPACE: &str = "kafka";
const PATIENCE: Duration = Duration::from_secs(300);

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_on_the_sample_kafka_loses_nothing_when_a_node_of_it_is_replaced() {
    // A node with two cores also has to fit the requests of the brokers.
    let kafka = KAFKA.replace("apache/kafka:", "localhost/tidemill-kafka:").replace("cpu: 500m", "cpu: 100m");
    kubectl("apply -f -", &kafka).await.unwrap();
    let rolled_out = "rollout status statefulset/kafka --namespace kafka --timeout=300s";
    kubectl(rolled_out, "").await.unwrap();
    let kube = client().await.unwrap();
    let name = deploy(&kube, NAMESPACE, CLUSTER, PATIENCE).await.unwrap();
    let pods = wait_for_brokers(&kube, NAMESPACE, &name, 3, None).await.unwrap();
    let load = Load { name: name.clone(), publishers: 6, pause: Duration::from_millis(50) };
    let audit = Audit::start(pods.iter().map(|pod| pod.mqtt.clone()).collect(), load).await.unwrap();
    audit.wait_for_progress(100, PATIENCE).await.unwrap();

    kubectl("delete pod kafka-1 --namespace kafka", "").await.unwrap();
    audit.wait_for_progress(100, PATIENCE).await.unwrap();
    kubectl(rolled_out, "").await.unwrap();

    audit.finish(Duration::from_secs(60)).await.unwrap();
    wait_until_ready(&kube, NAMESPACE, &name, PATIENCE).await.unwrap();
    let status = kubectl("exec kafka-0 --namespace kafka -- cat /proc/1/status", "").await.unwrap();
    println!("figure: a node of Kafka: {}", status.lines().find(|line| line.starts_with("VmRSS")).unwrap());

    kubectl("delete namespace kafka --wait=false", "").await.unwrap();
    // Nodes that stop together wait for each other as long as they are allowed to.
    kubectl("delete pods --all --namespace kafka --grace-period=1 --wait=false", "").await.unwrap();
}
