//! What the embedded log promises holds on Kafka: acknowledged messages survive `kill -9` of the broker and every outage of
//! Kafka at any moment, and exactly-once messages are not repeated.
//!
//! `TIDEMILL_CRASH_SEED` decides what clients do and when disaster strikes. `make e2e` fixes it; a run without it
//! prints its own. `make soak` runs more rounds of the same.

use tidemill_contract::config::Config;
use tidemill_e2e::crash::plan::Disaster;
use tidemill_e2e::crash::{Scene, expect_no_violation};
use tidemill_e2e::environment::is_soak;
use tidemill_e2e::kafka::{KafkaCluster, Settings};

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
