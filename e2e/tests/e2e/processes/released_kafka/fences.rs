//! QoS 2 publishes that were in flight when a member of a released cluster was killed. After its restart the member has
//! appended fences and stored the attempts in version 3 of the state. A broker without peers writes neither.

use super::scenario::{PUBREC, message, session};
use super::write::{Released, STORED};
use super::{topic_prefix, topics};
use crate::client::Client;
use crate::message::publish_of;
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{Api, DeleteParams, ListParams, ResourceExt};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tempfile::TempDir;
use tidemill_core::packet::{PublishPacket, QoS, Version};
use tidemill_e2e::broker::free_port;
use tidemill_e2e::certificates::Authority;
use tidemill_e2e::environment::kubeconfig;
use tidemill_e2e::processes::{quick_leases, unique};
use tokio::process::Command;
use tokio::time::sleep;

/// A kill does not always interrupt a publish.
pub(crate) const ATTEMPTS: usize = 5;
const PUBLISHERS: usize = 16;
/// The keys of QoS 2 publishes (kind 6) and of fences (kind 12) begin with these bytes.
const PUBLISH_KEY: &str = "0106";
const FENCE_KEY: &str = "010c";

fn publish(number: usize) -> PublishPacket {
    message(&format!("once/{number:02}"), "in flight", QoS::ExactlyOnce)
}

async fn connect(mqtt: SocketAddr, client_id: &str) -> Client {
    Client::connect_with(mqtt, session(Version::V3_1_1, client_id)).await.0
}

/// The `kafka` section of the config, with the partition numbers of `Processes`, which opens the fixture.
pub(crate) fn kafka_section(prefix: &str) -> Value {
    let mut kafka = super::kafka_section(prefix);
    (kafka["partitions"], kafka["partitionGroups"]) = (json!(8), json!(6));
    kafka
}

/// Returns the records. It repeats the scenario until the kill has interrupted a publish.
pub(crate) async fn write(binary: &Path) -> String {
    for _ in 0..ATTEMPTS {
        let prefix = topic_prefix();
        kill_during_publishes(binary, &unique("fences"), &json!({"kafka": kafka_section(&prefix)})).await;
        let records = topics::read(&prefix).await;
        let state: std::collections::BTreeMap<_, _> = topics::lines(&records, "state")
            .map(|fields| (fields[4].to_owned(), fields[5].to_owned()))
            .chain(topics::journal_writes(&records))
            .collect();
        if is_interrupted(&Vec::from_iter(state)) {
            return records;
        }
    }
    panic!("no kill has left a fence and a publish of version 3");
}

/// Whether the hexadecimal state entries include a fence and a publish of version 3.
pub(crate) fn is_interrupted(state: &[(String, String)]) -> bool {
    let has =
        |key: &str, value: &str| state.iter().any(|one| one.0.starts_with(key) && one.1.starts_with(value));
    has(FENCE_KEY, "01") && has(PUBLISH_KEY, "03")
}

/// The only member of a cluster.
pub(crate) struct Member {
    binary: PathBuf,
    directory: TempDir,
}

impl Member {
    /// Creates the config and the Leases. `store` is a config that selects the store.
    pub(crate) async fn create(binary: &Path, cluster: &str, store: &Value) -> Self {
        let member = Self { binary: binary.to_owned(), directory: tempfile::tempdir().unwrap() };
        let tls = Authority::create(member.directory.path()).unwrap().member("broker-0").unwrap();
        let (mut config, leases) = (store.clone(), quick_leases());
        config["cluster"] = json!(cluster);
        config["coordination"] = json!("kubernetes");
        config["peers"] = json!({"address": format!("127.0.0.1:{}", free_port().unwrap()), "tls": tls});
        config["membership"] = json!({"namespace": "default", "renewIntervalSecs": leases.renew_interval_secs,
            "stopAfterSecs": leases.stop_after_secs, "leaseDurationSecs": leases.lease_duration_secs});
        std::fs::write(member.config_file(), config.to_string()).unwrap();
        delete_leases(cluster).await;
        let mut operator = Command::new(binary.with_file_name("tidemill-operator"));
        operator
            .args(["leases", "--new-cluster", "--members", "broker-0", "--config"])
            .arg(member.config_file());
        assert!(operator.env("KUBECONFIG", kubeconfig().unwrap()).status().await.unwrap().success());
        member
    }

    pub(crate) async fn start(&self) -> Released {
        let mut broker = Command::new(&self.binary);
        broker.arg("--config").arg(self.config_file()).env("KUBECONFIG", kubeconfig().unwrap());
        Released::start(broker, &self.directory.path().join("data")).await
    }

    fn config_file(&self) -> PathBuf {
        self.directory.path().join("broker.yaml")
    }
}

/// Deletes the Leases of an earlier run with the same cluster name.
async fn delete_leases(cluster: &str) {
    let leases = Api::<Lease>::namespaced(tidemill_e2e::kubernetes::client().await.unwrap(), "default");
    for lease in leases.list_metadata(&ListParams::default()).await.unwrap() {
        if lease.name_any().starts_with(&format!("{cluster}.")) {
            leases.delete(&lease.name_any(), &DeleteParams::default()).await.unwrap();
        }
    }
}

pub(crate) async fn kill_during_publishes(binary: &Path, cluster: &str, store: &Value) {
    let member = Member::create(binary, cluster, store).await;
    let broker = member.start().await;
    let mut witness = connect(broker.mqtt, "witness").await;
    witness.subscribe(&[("once/#", QoS::ExactlyOnce)]).await;
    witness.leave().await;
    let mut publishers = Vec::new();
    for number in 0..PUBLISHERS {
        publishers.push(connect(broker.mqtt, &format!("publisher-{number}")).await);
    }
    let (first, others) = publishers.split_first_mut().unwrap();
    first.publish_packet(publish(0), 1).await;
    first.expect_ack(PUBREC, 1).await;
    // The publishes are at different stages when the broker is killed.
    // The pauses shrink, because the stores differ in speed.
    for (index, publisher) in others.iter_mut().enumerate() {
        publisher.publish_packet(publish(index + 1), 1).await;
        sleep(Duration::from_millis(16 >> (index / 2))).await;
    }
    broker.kill().await;

    let broker = member.start().await;
    sleep(5 * STORED).await;
    broker.kill().await;
}

/// Every publisher retries. The subscriber must receive each message exactly once.
pub(crate) async fn find(mqtt: SocketAddr) {
    for number in 0..PUBLISHERS {
        let mut publisher = connect(mqtt, &format!("publisher-{number}")).await;
        publisher.publish_whole(PublishPacket { dup: true, ..publish(number) }, 1).await;
    }
    let mut sender = Client::connect(mqtt, Version::V5, "sender").await;
    sender.publish_whole(publish(PUBLISHERS), 1).await;

    let mut witness = connect(mqtt, "witness").await;
    let mut topics = Vec::new();
    while topics.last() != Some(&publish(PUBLISHERS).topic) {
        topics.push(publish_of(&witness.receive().await, witness.version).topic);
    }
    topics.sort();
    assert_eq!(topics, (0..=PUBLISHERS).map(|number| publish(number).topic).collect::<Vec<_>>());
}
