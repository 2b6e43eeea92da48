//! QoS 2 publishes that were in flight when a member of a released cluster was killed. After its restart the member has
//! appended fences and stored the attempts in version 3 of the state. A broker without peers writes neither.

use super::scenario::{PUBREC, message, session};
use super::write::{Released, STORED};
use super::{topic_prefix, topics};
use crate::client::Client;
use crate::message::publish_of;
use serde_json::json;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;
use tidemill_core::packet::{PublishPacket, QoS, Version};
use tidemill_e2e::broker::free_port;
use tidemill_e2e::certificates::Authority;
use tidemill_e2e::environment::kubeconfig;
use tidemill_e2e::processes::{quick_leases, unique};
use tokio::process::Command;
use tokio::time::sleep;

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
pub(crate) fn kafka_section(prefix: &str) -> serde_json::Value {
    let mut kafka = super::kafka_section(prefix);
    (kafka["partitions"], kafka["partitionGroups"]) = (json!(8), json!(6));
    kafka
}

/// Returns the records. It repeats the scenario until the kill has interrupted a publish.
pub(crate) async fn write(binary: &Path) -> String {
    for _ in 0..5 {
        let prefix = topic_prefix();
        kill_during_publishes(binary, &prefix).await;
        let records = topics::read(&prefix).await;
        let state: std::collections::BTreeMap<_, _> =
            topics::lines(&records, "state").map(|fields| (fields[4], fields[5])).collect();
        let has = |key: &str, value: &str| {
            state.iter().any(|one| one.0.starts_with(key) && one.1.starts_with(value))
        };
        if has(FENCE_KEY, "01") && has(PUBLISH_KEY, "03") {
            return records;
        }
    }
    panic!("no kill has left a fence and a publish of version 3");
}

async fn kill_during_publishes(binary: &Path, prefix: &str) {
    let folder = tempfile::tempdir().unwrap();
    let (config_file, peers) =
        (folder.path().join("broker.yaml"), format!("127.0.0.1:{}", free_port().unwrap()));
    let (tls, leases) =
        (Authority::create(folder.path()).unwrap().member("broker-0").unwrap(), quick_leases());
    let config = json!({
        "cluster": unique("fences"),
        "coordination": "kubernetes",
        "kafka": kafka_section(prefix),
        "peers": {"address": peers, "tls": tls},
        "membership": {"namespace": "default", "renewIntervalSecs": leases.renew_interval_secs,
            "stopAfterSecs": leases.stop_after_secs, "leaseDurationSecs": leases.lease_duration_secs},
    });
    std::fs::write(&config_file, config.to_string()).unwrap();
    let mut operator = Command::new(binary.with_file_name("tidemill-operator"));
    operator.args(["leases", "--new-cluster", "--members", "broker-0", "--config"]).arg(&config_file);
    assert!(operator.env("KUBECONFIG", kubeconfig().unwrap()).status().await.unwrap().success());
    let start = async || {
        let mut broker = Command::new(binary);
        broker.arg("--config").arg(&config_file).env("KUBECONFIG", kubeconfig().unwrap());
        Released::start(broker, &folder.path().join("data")).await
    };

    let broker = start().await;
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
    for (index, publisher) in others.iter_mut().enumerate() {
        publisher.publish_packet(publish(index + 1), 1).await;
        sleep(Duration::from_millis(5)).await;
    }
    broker.kill().await;

    let broker = start().await;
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
