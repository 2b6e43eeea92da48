//! The procedures of docs/backup.md on pods, with an S3 server.

use crate::archives::archives::servers::{SECRET, Server};
use anyhow::Result;
use kube::Api;
use rdkafka::admin::AdminOptions;
use serde_json::{Value, json};
use std::time::Duration;
use tidemill_crds::{MqttCluster, MqttClusterStatus};
use tidemill_e2e::backups::Devices;
use tidemill_e2e::environment::kafka;
use tidemill_e2e::kafka::admin_client;
use tidemill_e2e::kubernetes::{
    apply, broker_pods, client, kubectl, manifest, wait_for_condition, wait_until_ready,
};
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::processes::unique;

const LIMIT: Duration = Duration::from_secs(300);
/// This machine's end of the link to the local cluster.
const HOST: &str = "198.18.88.1";
const HTTP_PORT: u16 = 8085;

struct Namespace {
    name: String,
    s3: Server,
}

impl Namespace {
    async fn new() -> Result<Self> {
        let new = Self { name: unique("backups"), s3: Server::s3_at(HOST).await? };
        new.create().await.map(|()| new)
    }

    async fn create(&self) -> Result<()> {
        kubectl(&format!("create namespace {}", self.name), "").await?;
        let keys = format!("AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY={SECRET}");
        kubectl(&format!("-n {} create secret generic s3 --from-file=env=/dev/stdin", self.name), &keys)
            .await
            .map(drop)
    }

    async fn delete(&self) -> Result<()> {
        kubectl(&format!("delete namespace {} --timeout=300s", self.name), "").await.map(drop)
    }

    fn location(&self, path: &str) -> Value {
        json!({"url": format!("s3://archive/{path}"), "endpoint": self.s3.archive.endpoint, "credentialsFile": {"secretName": "s3", "key": "env"}})
    }

    /// Adds the listeners, and the stream of [`Devices`] with a new archive.
    fn spec(&self, mut spec: Value) -> Value {
        spec["auth"] = json!({"anonymous": true});
        spec["listeners"] = json!([{"name": "mqtt", "protocol": "mqtt", "port": 1883}, {"name": "http", "protocol": "http", "port": HTTP_PORT}]);
        spec["streams"] = json!([Devices::stream(&self.location(&unique("archive")))]);
        spec
    }

    async fn apply(&self, name: &str, spec: &Value) -> Result<()> {
        let resource = manifest(name, spec);
        apply(&client().await?, &self.name, &resource.to_string()).await.map(drop)
    }

    async fn start(&self, name: &str, spec: &Value) -> Result<Endpoint> {
        self.apply(name, spec).await?;
        wait_until_ready(&client().await?, &self.name, name, LIMIT).await?;
        Ok(broker_pods(&client().await?, &self.name, name).await?.remove(0).mqtt)
    }

    async fn wait_for(&self, name: &str, condition: &str, text: &str) -> Result<MqttClusterStatus> {
        let clusters = Api::<MqttCluster>::namespaced(client().await?, &self.name);
        wait_for_condition(&clusters, name, condition, LIMIT, |it| it.message.contains(text)).await?;
        Ok(clusters.get(name).await?.status.unwrap_or_default())
    }
}

fn on_kafka(partitions: u16) -> Result<Value> {
    Ok(
        json!({"bootstrapServers": kafka()?, "partitions": partitions, "replicationFactor": 1, "minInSyncReplicas": 1}),
    )
}

async fn audit(devices: &mut Devices, mqtt: &Endpoint) -> Result<()> {
    devices.audit_stream(&Endpoint::new(&mqtt.host, HTTP_PORT), "earliest", 0).await?;
    devices.audit(mqtt).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_is_restored_after_its_namespace_and_its_topics_are_deleted() -> Result<()> {
    let namespace = Namespace::new().await?;
    let mut spec = json!({"replicas": 2, "kafka": on_kafka(4)?, "backup": namespace.location("backups")});
    let mqtt = namespace.start("demo", &namespace.spec(spec.clone())).await?;
    let mut devices = Devices::subscribe(&mqtt).await?;
    devices.publish(&mqtt, 0).await?;
    kubectl(&format!("-n {} exec demo-0 -- tidemill backup create", namespace.name), "").await?;
    let status = namespace.wait_for("demo", "BackupReady", "is complete").await?;

    namespace.delete().await?;
    let admin = admin_client(&kafka()?);
    let topics = ["log", "state", "index", "retained", "backlog", "stream-events"]
        .map(|topic| format!("{}.demo.{topic}", namespace.name));
    assert!(
        admin
            .delete_topics(&topics.each_ref().map(String::as_str), &AdminOptions::new())
            .await?
            .iter()
            .all(Result::is_ok)
    );
    namespace.create().await?;
    spec = namespace.spec(spec);
    spec["restore"] = namespace.location("mistyped");
    namespace.apply("demo", &spec).await?;
    assert_eq!(namespace.wait_for("demo", "Degraded", "has no complete backup").await?.replicas, 0);
    spec["restore"]["url"] = status.backup.unwrap().url.into();

    audit(&mut devices, &namespace.start("demo", &spec).await?).await?;
    namespace.delete().await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_embedded_broker_moves_to_three_brokers_on_kafka_and_back() -> Result<()> {
    let (namespace, embedded) = (Namespace::new().await?, json!({"replicas": 1, "embedded": {}}));
    let (mut source, mut spec) = ("small", namespace.spec(embedded.clone()));
    let mut mqtt = namespace.start(source, &spec).await?;
    let mut devices = Devices::subscribe(&mqtt).await?;
    for (target, store) in [("large", json!({"replicas": 3, "kafka": on_kafka(6)?})), ("back", embedded)] {
        devices.publish(&mqtt, 0).await?;
        spec = namespace.spec(store);
        spec["restore"] = namespace.location("moves");
        spec["restore"]["fromCluster"] = source.into();
        namespace.apply(target, &spec).await?;
        namespace.wait_for(target, "Restored", "set replicas: 0").await?;
        kubectl(&format!("-n {} scale mqttcluster {source} --replicas=0", namespace.name), "").await?;
        (source, mqtt) = (target, namespace.start(target, &spec).await?);
        audit(&mut devices, &mqtt).await?;
    }
    kubectl(&format!("-n {} delete pvc data-small-0 --timeout=120s", namespace.name), "").await?;
    namespace.delete().await
}
