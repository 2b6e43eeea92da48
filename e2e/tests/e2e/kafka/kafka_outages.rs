//! Kafka is away for a while, in every way in which that happens: nothing that was acknowledged is lost, and messages flow
//! again by themselves.

use std::time::Duration;
use tidemill_e2e::environment::is_soak;
use tidemill_e2e::kafka::{KafkaCluster, PLAIN, Settings};
use tidemill_e2e::watched::Watched;

#[tokio::test(flavor = "multi_thread")]
async fn messages_flow_again_after_the_only_kafka_broker_was_frozen_killed_or_out_of_reach() {
    let kafka = KafkaCluster::start(Settings::default()).await.unwrap();
    let watched = Watched::start("outages", kafka.config("outages").unwrap()).await.unwrap();

    // Kafka's controller takes a broker for dead after 9 s; then its partitions have no leader for a moment.
    let freezes: &[u64] = if is_soak() { &[12, 60, 12] } else { &[12] };
    for seconds in freezes {
        kafka.freeze_for(1, Duration::from_secs(*seconds)).await.unwrap();
        watched.expect_flow(&format!("after {seconds} s frozen")).await.unwrap();
    }

    kafka.kill(1).unwrap();
    kafka.restart(1).await.unwrap();
    watched.expect_flow("after a kill").await.unwrap();

    kafka.cut_for(PLAIN, 1, Duration::from_secs(12)).await.unwrap();
    watched.expect_flow("after 12 s out of reach").await.unwrap();

    watched.finish().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn one_of_three_kafka_brokers_may_fail_and_a_partition_below_its_minimum_waits() {
    let kafka = KafkaCluster::start(Settings { brokers: 3, ..Settings::default() }).await.unwrap();
    let usual = Watched::start("usual", kafka.config("usual").unwrap()).await.unwrap();
    let strict = Watched::start("strict", kafka.config("strict").unwrap()).await.unwrap();
    for topic in ["strict.log", "strict.state"] {
        let topic = ["--entity-type", "topics", "--entity-name", topic];
        let change = ["--alter", "--add-config", "min.insync.replicas=3"];
        kafka.tool("kafka.admin.ConfigCommand", &[&topic[..], &change].concat()).await.unwrap();
    }

    kafka.freeze(1).unwrap();
    usual.expect_flow("while one of three is frozen").await.unwrap();
    kafka.thaw(1).unwrap();
    strict.expect_flow("after one of three was frozen").await.unwrap();

    // It still believes that it leads its partitions, and clients still reach it.
    kafka.isolate(2).unwrap();
    usual.expect_flow("while one of three is alone").await.unwrap();
    kafka.reunite(2).unwrap();
    strict.expect_flow("after one of three was alone").await.unwrap();

    kafka.kill(3).unwrap();
    usual.expect_flow("while one of three is down").await.unwrap();
    kafka.restart(3).await.unwrap();
    strict.expect_flow("after one of three was down").await.unwrap();

    usual.finish().await.unwrap();
    strict.finish().await.unwrap();
}
