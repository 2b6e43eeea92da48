//! Start offsets, the consumer group, and changes of the topic.

use super::source::{Source, clean_subscriber, expect, kafka, next};
use crate::kafka::kafka_bridges::fixture::{Fixture, numbers};
use crate::kafka::kafka_bridges::topic::Topic;
use rdkafka::admin::AdminOptions;
use tidemill_contract::admin::bridges::BridgeState;

/// Runs the class of `kafka-consumer-groups.sh`.
async fn consumer_groups(source: &Source, arguments: &[&str]) -> String {
    let arguments = [&["--group", &source.topic.name], arguments].concat();
    let class = "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand";
    kafka().await.tool(class, &arguments).await.unwrap()
}

async fn wait_until_paused(fixture: &Fixture, lag: u64) {
    fixture.wait_for("data", |status| status.state == BridgeState::Paused && status.backlog == lag).await;
}

#[tokio::test]
async fn the_kafka_tool_shows_the_lag_and_its_reset_survives_a_restart() {
    let mut source = Source::new(1).await;
    source.write(0..1, &["1", "2"]).await;
    let (mut fixture, mut client) = source.start().await;
    source.write(0..1, &["3"]).await;
    expect(&mut client, &["3"]).await;
    fixture.set_bridges(source.set("paused", true));
    wait_until_paused(&fixture, 0).await;
    source.write(0..1, &["4", "5"]).await;
    wait_until_paused(&fixture, 2).await;

    let table = consumer_groups(&source, &["--describe"]).await;
    let row = table.lines().find(|line| line.starts_with(&source.topic.name)).expect(&table);
    assert_eq!(row.split_whitespace().collect::<Vec<_>>()[2..6], ["0", "3", "5", "2"], "{table}");
    consumer_groups(&source, &["--reset-offsets", "--all-topics", "--to-offset", "1", "--execute"]).await;

    fixture.broker.kill_and_restart().await.unwrap();
    wait_until_paused(&fixture, 2).await;
    let mut client = clean_subscriber(&fixture.broker, "commands/#").await;
    fixture.set_bridges(source.set("paused", false));
    expect(&mut client, &["2", "3", "4", "5"]).await;
    source.wait_for_group_offset(5).await;
}

#[tokio::test]
async fn a_clean_restart_repeats_nothing_and_honors_a_reset() {
    let source = Source::new(1).await;
    let (mut fixture, mut client) = source.start().await;
    source.write(0..1, &numbers(100)).await;
    expect(&mut client, &numbers(100)).await;
    fixture.broker.terminate().await.unwrap();

    source.write(0..1, &["last"]).await;
    fixture.broker.restart().await.unwrap();
    source.wait_for_group_offset(101).await;
    fixture.wait_for_metric("data", "received_total", |count| count == 1.0).await;

    fixture.broker.terminate().await.unwrap();
    source.write(0..1, &["bad", "bad", "good"]).await;
    source.set_group_offset(103).await;
    fixture.broker.restart().await.unwrap();
    source.wait_for_group_offset(104).await;
    fixture.wait_for_metric("data", "received_total", |count| count == 1.0).await;
}

#[tokio::test]
async fn the_default_group_applies_to_a_renamed_bridge_but_not_to_another_installation() {
    let mut source = Source::new(1).await;
    source.set("group", ());
    let (fixture, mut client) = source.start().await;
    source.write(0..1, &["1"]).await;
    expect(&mut client, &["1"]).await;
    fixture.set_bridges(source.set("paused", true));
    wait_until_paused(&fixture, 0).await;
    source.write(0..1, &["2", "3"]).await;

    source.bridge["name"] = "renamed".into();
    fixture.set_bridges(source.set("paused", false));
    expect(&mut client, &["2", "3"]).await;

    source.bridge["name"] = "data".into();
    let other = Fixture::start(source.set("start", "earliest")).await;
    other.wait_for_metric("data", "received_total", |count| count == 3.0).await;
}

#[tokio::test]
async fn a_new_route_prefers_group_offsets_and_a_restored_route_keeps_its_positions() {
    let mut source = Source::new(2).await;
    source.write(0..1, &["consumed"]).await;
    source.write(0..2, &["old"]).await;
    source.set_group_offset(1).await;
    let fixture = Fixture::start(&[]).await;
    let mut client = clean_subscriber(&fixture.broker, "commands/#").await;
    fixture.set_bridges(source.set("start", "earliest"));
    expect(&mut client, &["old", "old"]).await;

    let other = Source::new(1).await;
    fixture.set_bridges(other.bridges());
    fixture
        .wait_for("data", |status| status.tasks.iter().all(|task| task.name.ends_with(&other.topic.name)))
        .await;
    source.write(0..2, &["new"]).await;
    fixture.set_bridges(source.set("group", "unused"));
    expect(&mut client, &["new", "new"]).await;
}

#[tokio::test]
async fn a_position_outside_the_partition_continues_at_the_nearest_offset() {
    let mut source = Source::new(1).await;
    source.write(0..1, &["1"]).await;
    source.set_group_offset(100).await;
    let (fixture, mut client) = source.start().await;
    fixture.wait_for_metric("data", "offset_resets_total", |count| count == 1.0).await;
    source.write(0..1, &["2"]).await;
    expect(&mut client, &["2"]).await;

    fixture.set_bridges(source.set("paused", true));
    wait_until_paused(&fixture, 0).await;
    source.write(0..1, &["3", "4", "5"]).await;
    source.topic.admin.delete_records(&source.offset(4), &AdminOptions::new()).await.unwrap();
    fixture.set_bridges(source.set("paused", false));
    expect(&mut client, &["5"]).await;
    fixture.wait_for_metric("data", "offset_resets_total", |count| count == 2.0).await;
    let reason = fixture.wait_until_running("data").await.last_error.unwrap().reason;
    assert!(reason.contains("offset 2 is out of range; continuing at 4"), "{reason}");
}

#[tokio::test]
async fn a_recreated_topic_is_read_from_its_first_record() {
    let mut source = Source::new(2).await;
    let (_fixture, mut client) = source.start().await;
    source.write(0..1, &["old", "old"]).await;
    expect(&mut client, &["old", "old"]).await;

    let deleted = source.topic.admin.delete_topics(&[&source.topic.name], &AdminOptions::new()).await;
    deleted.unwrap().remove(0).unwrap();
    source.topic.create(1).await;
    source.reconnect();
    source.write(0..1, &numbers(3)).await;
    // The consumer can continue at the old offset until the bridge sees the new topic ID.
    while next(&mut client).await.payload != "1" {}
    expect(&mut client, &["2", "3"]).await;
}

#[tokio::test]
async fn a_topic_and_partitions_that_are_created_while_the_broker_is_stopped_are_read_completely() {
    let mut source = Source::of(Topic::missing(kafka().await.bootstrap_servers()));
    let mut fixture = Fixture::start(source.bridges()).await;
    fixture.wait_until_failing("data", "does not exist").await;
    fixture.broker.terminate().await.unwrap();

    source.topic.create(1).await;
    source.send(source.record("0").payload("with an old timestamp").timestamp(1)).await;
    source.write(0..1, &numbers(49)).await;
    fixture.broker.restart().await.unwrap();
    fixture.wait_for_metric("data", "received_total", |count| count == 50.0).await;
    fixture.broker.terminate().await.unwrap();

    source.topic.set_partitions(3).await;
    source.reconnect();
    source.write(1..3, &numbers(10)).await;
    fixture.broker.restart().await.unwrap();
    fixture.wait_for_metric("data", "received_total", |count| count == 20.0).await;
}
