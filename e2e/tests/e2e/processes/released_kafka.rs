//! Data that released brokers stored in Kafka, opened by this one. Needs Kafka and the Kubernetes API server.
//! `broker/tests/data/released/README.md` says how the fixtures are made.

pub(crate) mod fences;
pub(crate) mod topics;

use scenario::Store;
use std::path::Path;
use tidemill_contract::config::Config;
use tidemill_e2e::broker::Broker;
use tidemill_e2e::environment::kafka;
use tidemill_e2e::processes::{Processes, unique};
use tidemill_testkit::released::{find, fixtures, scenario, streams, write};
use tokio::process::Command;
use write::Released;

/// The file of a fixture that has the records of all topics, or the dump of a database.
pub(crate) const RECORDS: &str = "records";

#[tokio::test(flavor = "multi_thread")]
async fn all_that_the_first_release_kept_in_kafka_is_found() {
    let fixture = tempfile::tempdir().unwrap();
    std::fs::copy(fixtures::directory("").join("7b06457.kafka"), fixture.path().join(RECORDS)).unwrap();
    let mut broker = restore(fixture.path()).await;

    find::find_everything(broker.mqtt().address(), Store::KafkaLogAndState).await;

    broker.terminate().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn all_that_a_released_broker_kept_in_kafka_is_found() {
    if let Some((commit, binary)) = fixtures::wanted("kafka") {
        let (prefix, data) = (topic_prefix(), tempfile::tempdir().unwrap());
        write::write(Released::start(command(&binary, &prefix), data.path()).await, Store::Remote).await;
        let records = topics::read(&prefix).await;
        assert!(records.contains("\nindex ") && records.contains("\nretained "));
        assert!(!topics::journal_writes(&records).is_empty(), "a checkpoint covers the whole journal");
        pack(tempfile::tempdir().unwrap().path(), &records, "kafka", &commit);
    }

    // Concurrently, because each fixture waits 30 s for a will.
    let open = async |fixture: tempfile::TempDir| {
        let mut broker = restore(fixture.path()).await;

        find::find_everything(broker.mqtt().address(), Store::Remote).await;

        broker.terminate().await.unwrap();
    };
    futures::future::join_all(fixtures::unpack_since("kafka", "d4fde9e").into_iter().map(open)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn released_streams_in_kafka_keep_their_messages_timestamps_tokens_and_consumers() {
    if let Some((commit, binary)) = fixtures::wanted("kafka-streams") {
        let (prefix, fixture) = (topic_prefix(), tempfile::tempdir().unwrap());
        let broker = Released::start(command(&binary, &prefix), &fixture.path().join("data")).await;
        streams::write(broker, fixture.path()).await;
        pack(fixture.path(), &topics::read(&prefix).await, "kafka-streams", &commit);
    }

    for fixture in fixtures::unpack_since("kafka-streams", "d4fde9e") {
        streams::prepare(fixture.path());
        let mut broker = restore(fixture.path()).await;
        let admin = broker.admin().address();
        streams::find_everything(broker.mqtt().address(), admin, fixture.path()).await;
        broker.kill_and_restart().await.unwrap();
        streams::find_messages(admin, fixture.path(), 1).await;
        broker.terminate().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn qos_2_publishes_that_a_released_cluster_fenced_arrive_once() {
    if let Some((commit, binary)) = fixtures::wanted("kafka-fences") {
        pack(tempfile::tempdir().unwrap().path(), &fences::write(&binary).await, "kafka-fences", &commit);
    }

    for fixture in fixtures::unpack_since("kafka-fences", "d4fde9e") {
        let name = unique("released-fences");
        let records = std::fs::read_to_string(fixture.path().join(RECORDS)).unwrap();
        topics::restore(&format!("e2e.{name}"), &records).await;
        let cluster = Processes::start(&name, 1).await.unwrap();
        cluster.wait_for_owners().await.unwrap();

        fences::find(cluster.brokers[0].mqtt().address()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn qos_2_publishes_that_a_released_cluster_fenced_arrive_once_at_a_broker_without_peers() {
    for fixture in fixtures::unpack_since("kafka-fences", "d4fde9e") {
        let prefix = topic_prefix();
        topics::restore(&prefix, &std::fs::read_to_string(fixture.path().join(RECORDS)).unwrap()).await;
        let kafka = Some(serde_json::from_value(fences::kafka_section(&prefix)).unwrap());
        let config = Config { kafka, ..Config::default() };
        let broker = Broker::start(fixture.path(), config, &[]).await.unwrap().loaded().await.unwrap();

        fences::find(broker.mqtt().address()).await;
    }
}

/// A topic prefix that no other run uses.
pub(crate) fn topic_prefix() -> String {
    format!("e2e.{}.{}", unique("released"), std::time::UNIX_EPOCH.elapsed().unwrap().as_secs())
}

/// The `kafka` section of the config. It is JSON, because the released broker rejects keys that were added later.
pub(crate) fn kafka_section(prefix: &str) -> serde_json::Value {
    serde_json::json!({
        "bootstrapServers": kafka().unwrap(),
        "topicPrefix": prefix,
        "replicationFactor": 1,
        "minInSyncReplicas": 1,
        "createTopics": true,
    })
}

fn command(binary: &Path, prefix: &str) -> Command {
    let mut command = Command::new(binary);
    command.args(["--set", &format!("kafka={}", kafka_section(prefix))]);
    command
}

fn pack(fixture: &Path, records: &str, scenario: &str, commit: &str) {
    std::fs::write(fixture.join(RECORDS), records).unwrap();
    fixtures::pack(fixture, scenario, commit);
}

/// Writes the records of an unpacked fixture to new topics, and starts today's broker on them.
async fn restore(fixture: &Path) -> Broker {
    let prefix = topic_prefix();
    topics::restore(&prefix, &std::fs::read_to_string(fixture.join(RECORDS)).unwrap()).await;
    let kafka = Some(serde_json::from_value(kafka_section(&prefix)).unwrap());
    Broker::start(fixture, Config { kafka, ..Config::default() }, &[]).await.unwrap().loaded().await.unwrap()
}
