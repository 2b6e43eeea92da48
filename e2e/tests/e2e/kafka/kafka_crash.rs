//! What the embedded log promises holds on Kafka: acknowledged messages survive `kill -9` of the broker and every outage of
//! Kafka at any moment, and exactly-once messages are not repeated.
//!
//! `TIDEMILL_CRASH_SEED` decides what clients do and when disaster strikes. `make e2e` fixes it; a run without it
//! prints its own. `make soak` runs more rounds of the same.

use crate::kafka::log_kafka::storage::{connect, settings_of};
use tidemill_contract::config::Config;
use tidemill_core::partition::{Partition, PartitionGroup};
use tidemill_e2e::broker::{Broker, READY_LIMIT};
use tidemill_e2e::crash::plan::Disaster;
use tidemill_e2e::crash::{Scene, expect_no_violation};
use tidemill_e2e::environment::is_soak;
use tidemill_e2e::kafka::{KafkaCluster, PLAIN, Settings};
use tidemill_e2e::raw_client::RawClient;
use tidemill_e2e::wait::{until, until_ok};
use tidemill_store::state::State;

async fn nothing_goes_wrong(disaster: Disaster) {
    let kafka = KafkaCluster::start(Settings::default()).await.unwrap();
    let config = Config { kafka: Some(kafka.config("crash").unwrap()), ..Config::default() };
    let scene = Scene { config, kafka: Some(&kafka) };
    expect_no_violation(scene, if is_soak() { 30 } else { 3 }, disaster).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_acknowledged_is_lost_repeated_at_qos_2_or_reordered_when_the_broker_is_killed_at_random() {
    nothing_goes_wrong(Disaster::BrokerKilled).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_acknowledged_is_lost_repeated_at_qos_2_or_reordered_when_kafka_is_away_at_random() {
    nothing_goes_wrong(Disaster::KafkaAway).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kill_after_the_first_publish_on_new_topics_is_not_a_loss_of_the_state() {
    let (kafka, folder) =
        (KafkaCluster::start(Settings::default()).await.unwrap(), tempfile::tempdir().unwrap());
    // The store gets its format record, but no owner can commit.
    let section = kafka.config("first").unwrap();
    let storage = connect(&settings_of(&section)).await;
    let open = async || Ok(storage.open(PartitionGroup(1), vec![Partition(1), Partition(5)]).await.ok());
    drop(until("the format record", READY_LIMIT, open).await.unwrap());
    drop(storage);
    kafka.block_produce(PLAIN, 1, Some("first.state".to_owned())).unwrap();
    let config = Config { kafka: Some(section), ..Config::default() };
    let mut broker = Broker::spawn(folder.path(), config, &[]).unwrap();
    let attempt = async || RawClient::connect(broker.mqtt(), 4, "early", true).await;
    let (mut client, _) = until_ok("the first CONNACK", READY_LIMIT, attempt).await.unwrap();
    client.publish("early", b"x", 1, false).await.unwrap();

    broker.kill().await.unwrap();
    kafka.block_produce(PLAIN, 1, None).unwrap();
    broker.restart().await.unwrap();

    let connected = RawClient::connect(broker.mqtt(), 4, "device", false).await;
    assert!(connected.is_ok(), "{}", broker.warnings());
}
