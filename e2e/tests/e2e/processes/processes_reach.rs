//! Kafka away for one broker, for all, and before the start: who is served, who is not, and what the status says.

use std::time::Duration;
use tidemill_contract::admin::BrokerStatus;
use tidemill_contract::admin::trouble::Affected;
use tidemill_e2e::broker::Broker;
use tidemill_e2e::kafka::{KafkaCluster, Listener, Protocol, Settings};
use tidemill_e2e::mosquitto::{Subscriber, publish};
use tidemill_e2e::processes::{Processes, client_of_each_group, group_of};

const PERSISTENT: [&str; 3] = ["-i", "reader", "-c"];
/// Each broker reaches Kafka by a listener of its own.
const WAYS: [Listener; 3] = [
    Listener { name: "ONE", protocol: Protocol::Plaintext },
    Listener { name: "TWO", protocol: Protocol::Plaintext },
    Listener { name: "THREE", protocol: Protocol::Plaintext },
];

async fn start(name: &str) -> (KafkaCluster, Processes) {
    let kafka = start_kafka().await;
    let cluster = start_brokers(name, &kafka).await;
    (kafka, cluster)
}

async fn start_kafka() -> KafkaCluster {
    KafkaCluster::start(Settings { listeners: WAYS.to_vec(), ..Settings::default() }).await.unwrap()
}

async fn start_brokers(name: &str, kafka: &KafkaCluster) -> Processes {
    let servers = WAYS.map(|way| kafka.bootstrap_servers_of(way));
    Processes::start_on(&format!("{name}-{}", std::process::id()), &servers).await.unwrap()
}

fn says_that_kafka_is_away(status: &BrokerStatus) -> bool {
    status.troubles.iter().any(|trouble| trouble.affected == Affected::Storage)
}

/// Lets a persistent session of every group connect, which waits until its state is loaded.
async fn open_all_groups(cluster: &Processes) {
    for name in client_of_each_group("session") {
        let session = Subscriber::start(&cluster.endpoints()[0], "opened", 1, &["-i", &name, "-c"]).await;
        session.unwrap().kill().await.unwrap();
    }
}

/// Number and epoch of the groups that each broker owns.
async fn owned(cluster: &Processes) -> Vec<Vec<(u16, u32)>> {
    let mut owned = Vec::new();
    for broker in &cluster.brokers {
        let groups = broker.status().await.unwrap().partition_groups;
        owned.push(groups.iter().map(|group| (group.group, group.epoch)).collect());
    }
    owned
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_cut_off_from_kafka_alone_gives_its_groups_to_others_and_still_serves_its_clients() {
    let (kafka, cluster) = start("cut").await;
    let endpoints = cluster.endpoints();
    let cut = cluster.owner_of(group_of("reader")).await.unwrap();
    let mut reader = Subscriber::start(&endpoints[cut], "orders", 1, &PERSISTENT).await.unwrap();

    kafka.cut(WAYS[cut], 1).unwrap();
    let given_away = |status: &BrokerStatus| status.partition_groups.is_empty();
    let status = cluster.brokers[cut].wait_for_status("the groups given away", given_away).await.unwrap();

    assert!(status.ready && says_that_kafka_is_away(&status), "{status:?}");
    assert_ne!(cluster.owner_of(group_of("reader")).await.unwrap(), cut);
    publish(&endpoints[(cut + 1) % 3], "orders", "by another way", 1, &[]).await.unwrap();
    assert_eq!(reader.next_message().await.unwrap(), "orders by another way");
    let closed = publish(&endpoints[cut], "orders", "tried in vain", 1, &[]).await.unwrap_err();
    assert!(closed.to_string().contains("connection was lost"), "{closed}");

    kafka.heal(WAYS[cut], 1).unwrap();
    let has_groups = |status: &BrokerStatus| status.partition_groups.iter().any(|group| group.serving);
    let status = cluster.brokers[cut].wait_for_status("groups again", has_groups).await.unwrap();
    assert_eq!(status.troubles, []);
    // What was not acknowledged does not come later.
    publish(&endpoints[cut], "orders", "as before", 1, &[]).await.unwrap();
    assert_eq!(reader.next_message().await.unwrap(), "orders as before");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_group_moves_while_kafka_stands_still_for_all_brokers_and_all_say_so() {
    let (kafka, cluster) = start("frozen").await;
    cluster.wait_for_balance().await.unwrap();
    open_all_groups(&cluster).await;
    let before = owned(&cluster).await;

    kafka.freeze(1).unwrap();
    for broker in &cluster.brokers {
        broker.wait_for_status("the trouble", says_that_kafka_is_away).await.unwrap();
    }
    kafka.freeze_for(1, Duration::from_secs(12)).await.unwrap();
    for broker in &cluster.brokers {
        broker.wait_until_healthy().await.unwrap();
    }

    assert_eq!(owned(&cluster).await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_starts_without_kafka_serves_clean_sessions_across_brokers_and_the_others_later() {
    let kafka = start_kafka().await;
    kafka.freeze(1).unwrap();

    let cluster = start_brokers("early", &kafka).await;
    let endpoints = cluster.endpoints();
    let mut live = Subscriber::start(&endpoints[0], "news", 0, &[]).await.unwrap();
    publish(&endpoints[1], "news", "live", 0, &[]).await.unwrap();
    assert_eq!(live.next_message().await.unwrap(), "news live");

    kafka.thaw(1).unwrap();
    cluster.owner_of(group_of("reader")).await.unwrap();
    let mut reader = Subscriber::start(&endpoints[2], "orders", 1, &PERSISTENT).await.unwrap();
    publish(&endpoints[1], "orders", "stored", 1, &[]).await.unwrap();
    assert_eq!(reader.next_message().await.unwrap(), "orders stored");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_that_starts_without_kafka_serves_what_needs_no_log_and_the_rest_once_kafka_is_there() {
    let kafka = KafkaCluster::start(Settings::default()).await.unwrap();

    kafka.freeze(1).unwrap();

    let broker = Broker::on_kafka(kafka.config("late").unwrap()).await.unwrap();
    let mut live = Subscriber::start(broker.mqtt(), "news", 0, &[]).await.unwrap();
    publish(broker.mqtt(), "news", "live", 0, &[]).await.unwrap();
    assert_eq!(live.next_message().await.unwrap(), "news live");
    broker.wait_for_status("the trouble", says_that_kafka_is_away).await.unwrap();
    let endpoint = broker.mqtt().clone();
    let stored = tokio::spawn(async move { publish(&endpoint, "news", "stored", 1, &[]).await });
    assert_eq!(live.next_message().await.unwrap(), "news stored");
    assert!(!stored.is_finished(), "nobody knows yet whether a session wants it");

    kafka.thaw(1).unwrap();

    stored.await.unwrap().unwrap();
    broker.wait_until_healthy().await.unwrap();
    let reader = Subscriber::start(broker.mqtt(), "orders", 1, &PERSISTENT).await.unwrap();
    reader.kill().await.unwrap();
    publish(broker.mqtt(), "orders", "kept", 1, &[]).await.unwrap();
    let mut reader = Subscriber::start(broker.mqtt(), "orders", 1, &PERSISTENT).await.unwrap();
    assert_eq!(reader.next_message().await.unwrap(), "orders kept");
}
