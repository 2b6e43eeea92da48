//! A bridge from Kafka to a cluster of broker processes.

use crate::client::Client;
use crate::kafka::kafka_bridges::fixture::{LIMIT, bridge_metric, is_idle, numbers, wait_for_bridge};
use crate::kafka::kafka_bridges::inbound::source::{Source, clean_subscriber, expect, next};
use crate::kafka::kafka_bridges::topic::Topic;
use crate::processes::processes_buffers::start_cluster;
use rustix::process::Signal;
use std::collections::BTreeSet;
use tidemill_e2e::environment::kafka;
use tidemill_e2e::processes::{Processes, unique};
use tidemill_e2e::stores::bridge_kafka;
use tidemill_e2e::wait::until;

async fn start(partitions: i32, retain: bool) -> (Source, Processes) {
    let mut source = Source::of(Topic::missing(kafka().unwrap()));
    source.topic.create(partitions).await;
    source.write(0..partitions, &["before the route"]).await;
    source.bridge["kafka"] = bridge_kafka().unwrap();
    let cluster = start_cluster(&unique("inbound"), source.set("retain", retain)).await;
    wait_until_running(&cluster).await;
    (source, cluster)
}

async fn wait_until_running(cluster: &Processes) {
    cluster.wait_for_balance().await.unwrap();
    for broker in &cluster.brokers {
        wait_for_bridge(broker, "data", is_idle).await;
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
    source.reconnect();
    source.write(0..12, &["first"]).await;
    assert_eq!(receive_from_each(&mut client, 12, "first").await, 12);

    cluster.brokers[0].restart().await.unwrap();
    wait_until_running(&cluster).await;
    source.write(0..12, &["second"]).await;
    assert_eq!(receive_from_each(&mut client, 12, "second").await, 12);
    wait_until_running(&cluster).await;
    for broker in &cluster.brokers {
        assert!(bridge_metric(broker, "data", "received_total").await.unwrap() > 0.0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_owner_that_was_frozen_beyond_its_lease_publishes_no_old_record() {
    let (source, cluster) = start(8, true).await;
    let mut client = clean_subscriber(&cluster.brokers[1], "commands/#").await;
    // The broker is frozen while it fetches and publishes a steady load.
    let is_publishing = || async {
        Ok((bridge_metric(&cluster.brokers[0], "data", "received_total").await? > 0.0).then_some(()))
    };
    tokio::select! {
        () = async { loop { source.write(0..8, &["old"]).await } } => {}
        outcome = until("inbound messages on broker 0", LIMIT, is_publishing) => outcome.unwrap(),
    }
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
