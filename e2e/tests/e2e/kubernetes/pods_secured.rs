//! Operator and broker pods on a Kafka with TLS and SCRAM, from Secrets.

use anyhow::ensure;
use serde_json::json;
use std::time::Duration;
use tidemill_e2e::audit::{Audit, Load};
use tidemill_e2e::kafka::{KafkaCluster, Listener, Protocol, Reach, Settings};
use tidemill_e2e::kubernetes::{
    apply, client, deploy, kubectl, manifest, wait_for_brokers, wait_until_ready,
};
use tidemill_e2e::wait::until;

const NAMESPACE: &str = "default";
const SECURE: Listener = Listener { name: "SECURE", protocol: Protocol::SaslSsl };
const PATIENCE: Duration = Duration::from_secs(180);

async fn put_secret(name: &str, key: &str, value: &str) {
    let secret =
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": {key: value}});
    kubectl("apply -f -", &secret.to_string()).await.unwrap();
}

fn cluster(kafka: &KafkaCluster, packet_bytes: u32) -> String {
    let spec = json!({
        "replicas": 2,
        "auth": {"anonymous": true},
        "limits": {"maximumPacketBytes": packet_bytes},
        "kafka": {
            "bootstrapServers": kafka.bootstrap_servers_of(SECURE),
            "partitions": 4,
            "replicationFactor": 1,
            "minInSyncReplicas": 1,
            "tls": {"caSecretName": "kafka-ca"},
            "sasl": {"mechanism": "SCRAM-SHA-512", "secretName": "tidemill"},
        },
    });
    manifest("secured", &spec).to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_secret_is_used_by_brokers_and_operator_without_a_restart() {
    let users = vec![("tidemill".to_owned(), "first".to_owned())];
    let settings = Settings { listeners: vec![SECURE], users, reach: Reach::FromPods, ..Settings::default() };
    let kafka = KafkaCluster::start(settings).await.unwrap();
    let authority = std::fs::read_to_string(kafka.authority().member("somebody").unwrap().ca_file).unwrap();
    put_secret("kafka-ca", "ca.crt", &authority).await;
    put_secret("tidemill", "password", "first").await;
    let kube = client().await.unwrap();
    let name = deploy(&kube, NAMESPACE, &cluster(&kafka, 1 << 20), PATIENCE).await.unwrap();
    let pods = wait_for_brokers(&kube, NAMESPACE, &name, 2, None).await.unwrap();
    let load = Load { name: name.clone(), publishers: 4, pause: Duration::from_millis(20) };
    let audit = Audit::start(pods.iter().map(|pod| pod.mqtt.clone()).collect(), load).await.unwrap();

    let changed = "SCRAM-SHA-512=[password=second]";
    let user = ["--alter", "--entity-type", "users", "--entity-name", "tidemill", "--add-config", changed];
    kafka.tool("kafka.admin.ConfigCommand", &user).await.unwrap();
    put_secret("tidemill", "password", "second").await;
    for pod in &pods {
        let is_used = || async {
            let log = kubectl(&format!("logs {}", pod.name), "").await?;
            ensure!(log.contains("reloaded the Kafka certificates and credentials"), "{log}");
            Ok(Some(()))
        };
        until("the new password", PATIENCE, is_used).await.unwrap();
    }
    // Every client has to prove its name again.
    kafka.stop(1).await.unwrap();
    kafka.restart(1).await.unwrap();

    audit.wait_for_progress(100, PATIENCE).await.unwrap();
    audit.finish(Duration::from_secs(60)).await.unwrap();
    assert_eq!(wait_for_brokers(&kube, NAMESPACE, &name, 2, None).await.unwrap(), pods);

    // Brokers with a larger limit start only on topics that the operator has altered, with the new password.
    apply(&kube, NAMESPACE, &cluster(&kafka, 4 << 20)).await.unwrap();
    wait_for_brokers(&kube, NAMESPACE, &name, 2, Some(&pods[0].uid)).await.unwrap();
    wait_until_ready(&kube, NAMESPACE, &name, PATIENCE).await.unwrap();

    kubectl("delete mqttcluster secured --cascade=foreground", "").await.unwrap();
}
