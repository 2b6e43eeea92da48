//! Bridges during a rolling upgrade.

use super::{current, expect_format, expect_message, queue_message, released, replace};
use crate::kafka::kafka_bridges::fixture::{
    LIMIT, bridge, bridge_metric, buffered, has_error, is_idle, set_bridges, wait_for_bridge,
};
use crate::kafka::kafka_bridges::inbound::source::{Source, next, subscriber};
use crate::kafka::kafka_bridges::topic::Topic;
use futures::future::join_all;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;
use tidemill_contract::admin::bridges::BridgeState;
use tidemill_contract::config::Config;
use tidemill_contract::streams::Catalog;
use tidemill_e2e::broker::Broker;
use tidemill_e2e::environment::kafka;
use tidemill_e2e::processes::{Processes, Surroundings, unique};
use tidemill_e2e::raw_client::RawClient;

const NAMES: [&str; 3] = ["direct", "buffered", "data"];
/// With this many partitions, each broker owns a part of the buffer and of the inbound route.
const PARTITIONS: i32 = 8;
const PUBLISHERS: usize = 48;

#[tokio::test(flavor = "multi_thread")]
async fn no_acknowledged_message_is_lost_if_d4fde9e_has_the_buffer_in_its_streams_file() {
    let directory = tempfile::tempdir().unwrap();
    Box::pin(upgrade_with_bridges(Some(&directory.path().join("streams.yaml")))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_acknowledged_message_is_lost_if_d4fde9e_has_no_streams_file() {
    Box::pin(upgrade_with_bridges(None)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_bridges_of_77a21fb_keep_running_during_an_upgrade_and_a_rollback() {
    let (target, source, bridges) = create_bridges().await;
    let (surroundings, released) =
        (Surroundings::on(vec![kafka().unwrap(); 3]).unwrap(), released("77a21fb"));
    let with_bridges =
        |_, config: &mut Config| config.bridges = serde_json::from_value(json!(bridges)).unwrap();
    let mut cluster =
        Processes::start_program(&released, &unique("bridges"), surroundings, with_bridges).await.unwrap();
    cluster.wait_for_owners().await.unwrap();
    expect_format(&cluster.brokers[0], 2, &[]).await;
    drop(subscriber(&cluster.brokers[0]).await);

    let steps = [["upgrade-0", "upgrade-1", "upgrade-2"], ["rollback-0", "rollback-1", "rollback-2"]];
    for (program, steps) in [current(), released].iter().zip(steps) {
        for (number, step) in steps.into_iter().enumerate() {
            source.write(0..PARTITIONS, &[step]).await;
            replace(&mut cluster.brokers[number], program, true).await;
            cluster.wait_for_balance().await.unwrap();
            for name in ["direct", "buffered"] {
                let acknowledged = publish(&cluster.brokers, &format!("{name}/{step}"), LIMIT).await;
                assert_eq!(acknowledged.len(), PUBLISHERS);
                target.values_including(&acknowledged).await;
            }
        }
    }
    expect_inbound(&cluster.brokers[0], steps.as_flattened()).await;
}

/// Returns the target topic, the source topic and the bridges of [`NAMES`].
async fn create_bridges() -> (Topic, Source, [Value; 3]) {
    let [target, inbound] = [(); 2].map(|()| Topic::missing(kafka().unwrap()));
    tokio::join!(target.create(1), inbound.create(PARTITIONS));
    let mut source = Source::of(inbound);
    source.set("start", "earliest");
    let mut bridges = [bridge("direct", &target), buffered("buffered", &target), source.bridge.clone()];
    bridges[1]["buffer"] = json!({"partitions": PARTITIONS});
    (target, source, bridges)
}

/// Two brokers have bridges while the third runs `d4fde9e`, which does not support them.
async fn upgrade_with_bridges(streams_file: Option<&Path>) {
    let (name, (target, source, bridges)) = (unique("mixed-bridges"), create_bridges().await);
    let mut cluster = start_released(&name, &bridges, streams_file).await;
    drop(subscriber(&cluster.brokers[2]).await);
    for broker in &mut cluster.brokers[..2] {
        upgrade(broker, &bridges).await;
    }
    cluster.wait_for_balance().await.unwrap();

    source.write(0..PARTITIONS, &["mixed"]).await;
    let (upgraded, error) = (&cluster.brokers[..2], format!("broker {name}-2 does not support bridges"));
    let mut acknowledged = publish(upgraded, "direct/mixed", LIMIT).await;
    assert_eq!(acknowledged.len(), PUBLISHERS);
    // A publisher may have to wait for a buffer partition of the released broker.
    let stored = publish(upgraded, "buffered/mixed", Duration::from_secs(10)).await;
    println!("the mixed cluster acknowledged {} of {PUBLISHERS} buffered messages", stored.len());
    assert!(!stored.is_empty());
    acknowledged.extend(stored);
    for broker in upgraded {
        for name in NAMES {
            wait_for_bridge(broker, name, |status| {
                status.state == BridgeState::Failing && has_error(status, &error)
            })
            .await;
        }
        for (name, metric) in [("buffered", "sent_total"), ("data", "received_total")] {
            assert_eq!(bridge_metric(broker, name, metric).await.unwrap(), 0.0, "{name}");
        }
    }
    queue_message(&cluster.brokers[2], b"on the released broker").await;
    expect_message(&cluster.brokers[2], b"on the released broker").await;

    upgrade(&mut cluster.brokers[2], &bridges).await;
    cluster.wait_for_balance().await.unwrap();
    for broker in &cluster.brokers {
        expect_format(broker, 3, &[]).await;
        join_all(NAMES.map(|name| wait_for_bridge(broker, name, is_idle))).await;
    }
    for topic in ["direct/upgraded", "buffered/upgraded"] {
        let payloads = publish(&cluster.brokers, topic, LIMIT).await;
        assert_eq!(payloads.len(), PUBLISHERS);
        acknowledged.extend(payloads);
    }
    target.values_including(&acknowledged).await;
    source.write(0..PARTITIONS, &["upgraded"]).await;
    expect_inbound(&cluster.brokers[2], &["mixed", "upgraded"]).await;
}

async fn start_released(name: &str, bridges: &[Value], streams_file: Option<&Path>) -> Processes {
    if let Some(file) = streams_file {
        let config: Config = serde_json::from_value(json!({"bridges": bridges})).unwrap();
        let catalog = Catalog::default().changed_to(&config.buffer_streams(), 1).unwrap();
        std::fs::write(file, serde_saphyr::to_string(&catalog).unwrap()).unwrap();
    }
    let surroundings = Surroundings::on(vec![kafka().unwrap(); 3]).unwrap();
    let with_file = |_, config: &mut Config| config.streams_file = streams_file.map(Path::to_owned);
    let cluster =
        Processes::start_program(&released("d4fde9e"), name, surroundings, with_file).await.unwrap();
    cluster.wait_for_owners().await.unwrap();
    cluster
}

async fn upgrade(broker: &mut Broker, bridges: &[Value]) {
    broker.terminate().await.unwrap();
    broker.set_program(&current());
    set_bridges(broker, bridges);
    broker.restart().await.unwrap();
}

/// Each publisher sends its client ID. Returns the payloads that were acknowledged within `limit`.
async fn publish(brokers: &[Broker], topic: &str, limit: Duration) -> BTreeSet<String> {
    let sends = (0..PUBLISHERS).zip(brokers.iter().cycle()).map(async |(number, broker)| {
        let id = format!("{topic}/{number}");
        let (mut client, _) = RawClient::connect(broker.mqtt(), 4, &id, true).await.unwrap();
        client.set_patience(limit);
        client.publish(topic, id.as_bytes(), 1, false).await.is_ok().then_some(id)
    });
    join_all(sends).await.into_iter().flatten().collect()
}

/// Receives each payload from each partition at least once.
async fn expect_inbound(broker: &Broker, payloads: &[&str]) {
    let (mut client, mut received) = (subscriber(broker).await, BTreeSet::new());
    while received.len() < payloads.len() * (0..PARTITIONS).len() {
        let message = next(&mut client).await;
        assert!(payloads.contains(&&*message.payload), "{}", message.payload);
        received.insert((message.topic, message.payload));
    }
}
