//! Adds bridges of each kind to the running cluster. One change has all of them, so the test waits for the kubelet once.

use super::{NAMESPACE, cluster_yaml};
use crate::kafka::kafka_bridges::topic::Topic;
use anyhow::Result;
use rdkafka::producer::{FutureProducer, FutureRecord};
use serde_json::json;
use std::time::Duration;
use tidemill_crds::MqttCluster;
use tidemill_e2e::environment::kafka;
use tidemill_e2e::kubernetes::{apply, kubectl, wait_for_brokers, wait_for_condition};
use tidemill_e2e::mosquitto::{Endpoint, Subscriber, publish};
use tidemill_e2e::wait::until;

const TIMEOUT: Duration = Duration::from_secs(240);
const SECRET: &str =
    "apiVersion: v1\nkind: Secret\nmetadata: {name: pods-hub}\nstringData: {password: example}\n";

/// New bridges restart no broker, and every broker uses them when `BridgesReady` is true.
pub(super) async fn add_bridges(kube: &kube::Client, name: &str) -> Result<()> {
    let pods = wait_for_brokers(kube, NAMESPACE, name, 3, None).await?;
    let containers = format!("get pod {name}-0 {name}-1 {name}-2 -o jsonpath={{..containerID}}");
    let before = kubectl(&containers, "").await?;
    let [direct, buffered, commands] = [kafka()?, kafka()?, kafka()?].map(Topic::missing);
    commands.create(1).await;
    kubectl("apply -f -", SECRET).await?;
    let create = json!({"partitions": 1, "replicationFactor": 1});
    let out = |topic: &Topic| json!([{"filter": "plant/#", "topic": topic.name, "key": "${topic}"}]);
    // The remote broker is a pod of this cluster. It accepts any password, but the bridge must read the file to connect.
    let url = format!("mqtt://{}:{}", pods[0].mqtt.host, pods[0].mqtt.port);
    let bridges = json!([
        {"name": "direct", "kafka": {}, "createTopics": create, "out": out(&direct)},
        {
            "name": "buffered",
            "kafka": {},
            "createTopics": create,
            "buffer": {"partitions": 2, "key": "topic"},
            "exactlyOnce": {},
            "out": out(&buffered),
            "in": [{"from": commands.name, "topic": "devices/${key}/cmd", "start": "earliest"}],
        },
        {
            "name": "hub",
            "mqtt": {"url": url, "clientId": "site", "username": "site", "passwordSecretName": "pods-hub"},
            "out": [{"filter": "plant/#", "topic": "hub/${topic}"}],
        },
    ]);

    apply(kube, NAMESPACE, &format!("{}  bridges: {bridges}\n", cluster_yaml())).await?;
    wait_for_bridges(kube, name).await?;

    let mut hub = Subscriber::start(&pods[0].mqtt, "hub/#", 1, &[]).await?;
    for pod in &pods {
        publish(&pod.mqtt, "plant/pump", &pod.name, 1, &[]).await?;
        assert_eq!(hub.next_message().await?, format!("hub/plant/pump {}", pod.name));
    }
    let expected: Vec<_> = pods.iter().map(|pod| (Some("plant/pump".to_owned()), pod.name.clone())).collect();
    for topic in [direct, buffered] {
        let read = async || Ok(Some(topic.records().await).filter(|records| records.len() >= pods.len()));
        let records = until("a record from each broker", TIMEOUT, read).await?;
        assert_eq!(records.iter().map(|it| (it.key.clone(), it.text())).collect::<Vec<_>>(), expected);
    }
    receive_a_command(&commands, &pods[1].mqtt).await?;
    assert_eq!(kubectl(&containers, "").await?, before, "no broker was restarted");
    Ok(())
}

async fn wait_for_bridges(kube: &kube::Client, name: &str) -> Result<()> {
    let clusters = kube::Api::<MqttCluster>::namespaced(kube.clone(), NAMESPACE);
    wait_for_condition(&clusters, name, "BridgesReady", TIMEOUT, |it| it.status == "True").await?;
    assert_eq!(
        clusters.get(name).await?.status.unwrap_or_default().streams,
        [],
        "buffers are not listed as streams"
    );
    Ok(())
}

async fn receive_a_command(commands: &Topic, broker: &Endpoint) -> Result<()> {
    let mut device = Subscriber::start(broker, "devices/+/cmd", 1, &[]).await?;
    let producer: FutureProducer = commands.client_config().create()?;
    let record = FutureRecord::to(&commands.name).key("pump").payload("stop");
    producer.send(record, TIMEOUT).await.map_err(|(error, _)| error)?;
    assert_eq!(device.next_message().await?, "devices/pump/cmd stop");
    Ok(())
}
