//! The target or a destination of the messages is unavailable.

use super::source::{
    BACKLOG, CRASH, Source, TARGET, UNAVAILABLE, clean_subscriber, expect, kafka, subscriber,
};
use crate::kafka::kafka_bridges::fixture::{Fixture, bridge, numbers};
use crate::kafka::kafka_bridges::topic::Topic;
use serde_json::json;
use tidemill_contract::admin::BrokerStatus;
use tidemill_contract::admin::bridges::BridgeState;
use tidemill_e2e::environment::is_soak;
use tidemill_e2e::kafka::{KafkaCluster, Listener, Settings};
use tidemill_e2e::processes::unique;

/// Starts a broker that reaches its log through `listener`. The persistent subscriber is offline.
/// The topic prefix is `store-` and the name of the source topic.
async fn start_with_kafka_log(source: &Source, listener: Listener) -> Fixture {
    let mut store = kafka().await.config(&format!("store-{}", source.topic.name)).unwrap();

    let groups = usize::from(store.partition_groups.unwrap());
    store.bootstrap_servers = kafka().await.bootstrap_servers_of(listener);
    let fixture = Fixture::with_config(json!({"kafka": store, "bridges": source.bridges()})).await;
    drop(subscriber(&fixture.broker).await);
    let is_open =
        |status: &BrokerStatus| status.partition_groups.iter().filter(|it| it.serving).count() == groups;
    fixture.broker.wait_for_status("all groups", is_open).await.unwrap();
    fixture.wait_until_running("data").await;
    fixture
}

#[tokio::test]
async fn a_route_recovers_when_the_target_responds_again_or_its_address_changes() {
    let (kafka, mut source) = (kafka().await, Source::new(1).await);
    let direct = source.bridge.clone();
    source.bridge["kafka"]["bootstrapServers"] = kafka.bootstrap_servers_of(TARGET).into();
    let (mut fixture, mut client) = source.start().await;
    source.write(0..1, &["1"]).await;
    expect(&mut client, &["1"]).await;

    kafka.cut(TARGET, 1).unwrap();
    source.write(0..1, &["2"]).await;
    fixture.wait_until_failing("data", "cannot connect to Kafka").await;
    kafka.heal(TARGET, 1).unwrap();
    expect(&mut client, &["2"]).await;
    fixture.wait_until_running("data").await;

    kafka.cut(TARGET, 1).unwrap();
    fixture.set_bridges(&[direct]);
    source.write(0..1, &["3"]).await;
    expect(&mut client, &["3"]).await;
    fixture.broker.terminate().await.unwrap();
}

#[tokio::test]
async fn a_route_that_is_added_during_an_outage_keeps_its_start_across_a_restart() {
    let mut source = Source::new(1).await;
    let direct = source.bridge.clone();
    source.write(0..1, &["before the route"]).await;
    source.bridge["kafka"]["bootstrapServers"] = kafka().await.bootstrap_servers_of(UNAVAILABLE).into();
    kafka().await.cut(UNAVAILABLE, 1).unwrap();
    let mut fixture = Fixture::start(source.bridges()).await;
    drop(subscriber(&fixture.broker).await);
    fixture.wait_until_failing("data", "cannot connect to Kafka").await;
    fixture.broker.terminate().await.unwrap();

    source.write(0..1, &["1"]).await;
    fixture.set_bridges(&[direct]);
    fixture.broker.restart().await.unwrap();

    expect(&mut subscriber(&fixture.broker).await, &["1"]).await;
}

#[tokio::test]
async fn a_record_is_published_again_if_the_broker_is_killed_during_its_append() {
    let (kafka, source) = (kafka().await, Source::new(1).await);
    let mut fixture = start_with_kafka_log(&source, CRASH).await;
    kafka.block_produce(CRASH, 1, Some(format!("store-{}.log", source.topic.name))).unwrap();
    // The bridge skips tombstones. It must store a position after the first one, but not after the second one.
    let tombstone = || source.record("pump");
    for record in [tombstone(), source.record("pump").payload("1"), tombstone()] {
        source.send(record).await;
    }
    fixture.wait_for("data", |status| status.backlog == 2 && status.backlog_age_ms > 1_500).await;
    source.wait_for_group_offset(1).await;
    fixture.broker.kill().await.unwrap();
    kafka.block_produce(CRASH, 1, None).unwrap();
    fixture.broker.restart().await.unwrap();
    fixture.wait_for_metric("data", "received_total", |count| count == 1.0).await;
    expect(&mut subscriber(&fixture.broker).await, &["1"]).await;
}

#[tokio::test]
async fn memory_is_bounded_while_the_log_is_unavailable() {
    const PARTITIONS: i32 = 200;
    let (rounds, each, bytes) = if is_soak() { (200, 250, 40) } else { (20, 5, 16_000) };
    let (kafka, source) = (kafka().await, Source::new(PARTITIONS).await);
    let total = rounds * each * u64::from(PARTITIONS.unsigned_abs());
    let fixture = start_with_kafka_log(&source, BACKLOG).await;
    let before = fixture.broker.resident_bytes().unwrap();
    kafka.cut(BACKLOG, 1).unwrap();
    let values: Vec<_> = (0..each).map(|_| "x".repeat(bytes)).collect();
    for _ in 0..rounds {
        source.write(0..PARTITIONS, &values).await;
    }
    fixture.wait_for("data", |status| status.backlog == total && status.backlog_age_ms > 4_000).await;
    let growth_mb = (fixture.broker.resident_bytes().unwrap() - before) / 1e6;
    println!("a backlog of {total} records uses {growth_mb:.0} MB");
    assert!(growth_mb < 220.0, "{growth_mb} MB");

    kafka.heal(BACKLOG, 1).unwrap();
    let mut backlog = total;
    while backlog > 0 {
        backlog = fixture
            .wait_for("data", |status| status.backlog <= backlog.saturating_sub(100_000))
            .await
            .backlog;
    }
    fixture.wait_for_metric("data", "received_total", |count| count >= total as f64).await;
}

#[tokio::test]
async fn memory_is_bounded_for_a_backlog_that_expands_much() {
    let mut source = Source::new(1).await;
    let fixture = Fixture::start(&[]).await;
    let before = fixture.broker.peak_bytes().unwrap();
    source.compress("zstd");
    for _ in 0..30 {
        source.write(0..1, &vec!["x".repeat(20_000); 1_000]).await;
    }

    fixture.set_bridges(source.set("start", "earliest"));

    fixture.wait_for_metric("data", "received_total", |count| count == 30_000.0).await;
    let growth_mb = (fixture.broker.peak_bytes().unwrap() - before) / 1e6;
    println!("a backlog of 600 MB uses {growth_mb:.0} MB");
    assert!(growth_mb < 220.0, "{growth_mb} MB");
}

#[tokio::test]
async fn a_blocked_partition_and_a_missing_topic_do_not_stop_other_partitions() {
    let mut source = Source::new(2).await;
    source.bridge["in"].as_array_mut().unwrap().push(json!({"from": unique("missing"), "topic": "other"}));
    source.set("start", "earliest");
    // The messages of partition 0 wait for a second bridge, whose topic does not exist yet.
    let target = Topic::missing(source.topic.servers.clone());
    let mut outbound = bridge("out", &target);
    outbound["out"][0]["filter"] = "commands/0".into();
    let fixture = Fixture::start(&[outbound, source.bridge.clone()]).await;
    let mut client = clean_subscriber(&fixture.broker, "commands/1").await;
    let values: Vec<_> = numbers(3_000).iter().map(|number| format!("{number:10000}")).collect();
    source.write(0..1, &values).await;
    fixture.wait_for("data", |status| status.state == BridgeState::Failing && status.backlog == 3_000).await;

    source.write(1..2, &["free"]).await;
    expect(&mut client, &["free"]).await;
    target.create(1).await;
    fixture.wait_for_metric("data", "received_total", |count| count == 3_001.0).await;
    assert!(target.distinct_values().await == values);
}

#[tokio::test]
async fn a_route_continues_at_a_truncation_after_the_partition_has_grown_again() {
    let kafka = KafkaCluster::start(Settings::default()).await.unwrap();
    let mut source = Source::of(Topic::missing(kafka.bootstrap_servers()));
    source.topic.create(2).await;
    let (mut fixture, mut client) = source.start().await;
    source.write(0..2, &["kept"]).await;
    let segment = kafka.data(1).join(format!("{}-0/{:020}.log", source.topic.name, 0));
    let kept = std::fs::read(&segment).unwrap();
    expect(&mut client, &["kept", "kept"]).await;
    source.write(0..1, &["lost", "lost"]).await;
    expect(&mut client, &["lost", "lost"]).await;
    assert!(client.ping().await.is_empty());
    fixture.broker.terminate().await.unwrap();

    kafka.stop(1).await.unwrap();
    std::fs::write(&segment, kept).unwrap();
    kafka.restart(1).await.unwrap();
    source.reconnect();
    source.write(0..1, &["1", "2", "3"]).await;
    fixture.broker.restart().await.unwrap();

    let mut client = subscriber(&fixture.broker).await;
    expect(&mut client, &["1", "2", "3"]).await;
    // The other partition only has a new leader epoch.
    source.write(1..2, &["4"]).await;
    expect(&mut client, &["4"]).await;
    fixture.wait_for_metric("data", "offset_resets_total", |count| count == 1.0).await;
}
