//! A bridge from Kafka to a cluster of broker processes.

use crate::client::Client;
use crate::kafka_bridges::fixture::{LIMIT, numbers};
use crate::kafka_bridges::inbound::source::{Source, clean_subscriber, expect, next};
use crate::kafka_bridges::topic::Topic;
use anyhow::ensure;
use rustix::process::Signal;
use serde_json::json;
use std::collections::BTreeSet;
use tidemill_contract::admin::bridges::{BridgeState, BridgeStatus};
use tidemill_contract::config::Config;
use tidemill_e2e::broker::{Broker, get};
use tidemill_e2e::environment::kafka;
use tidemill_e2e::processes::{Processes, Surroundings, unique};
use tidemill_e2e::wait::until;

const RECEIVED: &str = "tidemill_bridge_received_total{bridge=\"data\"}";

async fn start(partitions: i32, retain: bool) -> (Source, Processes) {
    let mut source = Source::of(Topic::missing(kafka().unwrap()));
    source.topic.create(partitions).await;
    source.write(0..partitions, &["before the route"]).await;
    source.bridge["kafka"] = json!({});
    source.set("retain", retain);
    let add_bridge =
        |_, config: &mut Config| config.bridges.push(serde_json::from_value(source.bridge.clone()).unwrap());
    let surroundings = Surroundings::on(vec![kafka().unwrap(); 3]).unwrap();
    let cluster = Processes::start_with(&unique("inbound"), surroundings, add_bridge).await.unwrap();
    wait_until_running(&cluster).await;
    (source, cluster)
}

async fn wait_until_running(cluster: &Processes) {
    cluster.wait_for_balance().await.unwrap();
    let check = async |broker: &Broker| {
        let status: BridgeStatus = serde_json::from_str(&get(broker.admin(), "/v1/bridges/data").await?.1)?;
        ensure!(status.state == BridgeState::Running && status.backlog == 0, "{status:?}");
        Ok(Some(()))
    };
    for broker in &cluster.brokers {
        until("a running bridge", LIMIT, || check(broker)).await.unwrap();
    }
}

/// Receives messages until each partition has delivered `payload`. Returns the number of messages.
async fn receive_from_each(client: &mut Client, partitions: usize, payload: &str) -> usize {
    let (mut topics, mut count) = (BTreeSet::new(), 0);
    while topics.len() < partitions {
        let message = next(client).await;
        topics.extend((message.payload == payload).then_some(message.topic));
        count += 1;
    }
    count
}

#[tokio::test(flavor = "multi_thread")]
async fn brokers_share_the_partitions_and_miss_no_record_after_an_early_failover() {
    let (mut source, mut cluster) = start(6, false).await;
    let mut client = clean_subscriber(&cluster.brokers[1], "commands/#").await;
    cluster.brokers[0].kill().await.unwrap();
    source.topic.set_partitions(12).await;
    // Kafka applies metadata changes in order. When it lists a later topic, it has the new partitions.
    Topic::missing(kafka().unwrap()).create(1).await;
    source.reconnect();
    source.write(0..12, &["first"]).await;
    assert_eq!(receive_from_each(&mut client, 12, "first").await, 12);

    cluster.brokers[0].restart().await.unwrap();
    wait_until_running(&cluster).await;
    source.write(0..12, &["second"]).await;
    assert_eq!(receive_from_each(&mut client, 12, "second").await, 12);
    wait_until_running(&cluster).await;
    for broker in &cluster.brokers {
        assert!(broker.metric(RECEIVED).await.unwrap() > 0.0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_owner_that_was_frozen_beyond_its_lease_publishes_no_old_record() {
    let (source, mut cluster) = start(8, true).await;
    let mut client = clean_subscriber(&cluster.brokers[1], "commands/#").await;
    // Kafka answers the pending fetch request of the frozen broker with old records.
    cluster.brokers[0].signal(Signal::STOP).unwrap();
    source.write(0..8, &numbers(10)).await;
    cluster.wait_until_replaced(0).await.unwrap();
    source.write(0..8, &["newest"]).await;
    receive_from_each(&mut client, 8, "newest").await;

    cluster.brokers[0].signal(Signal::CONT).unwrap();
    cluster.brokers[0].wait_for_end(LIMIT).await.unwrap();
    assert_eq!(client.ping().await, []);
    for broker in &cluster.brokers[1..] {
        expect(&mut clean_subscriber(broker, "commands/#").await, &["newest"; 8]).await;
    }
}
