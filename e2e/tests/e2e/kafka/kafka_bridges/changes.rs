//! The config file or a Kafka topic changes while the broker runs.

use super::fixture::{
    Fixture, PREVIOUS, add_route, assert_unacknowledged, bridge, bridge_through, expect_pubacks, kafka,
    numbers, puback, publish_numbers, send,
};
use super::topic::Topic;
use serde_json::json;
use std::collections::BTreeSet;
use tidemill_contract::admin::bridges::{BridgeList, BridgeState};
use tidemill_contract::admin::trouble::Affected;
use tidemill_e2e::broker::{get, get_json};

async fn bridge_names(fixture: &Fixture) -> Vec<String> {
    let list: BridgeList = get_json(fixture.broker.admin(), "/v1/bridges").await.unwrap();
    list.bridges.into_iter().map(|bridge| bridge.name).collect()
}

#[tokio::test]
async fn an_added_bridge_creates_its_topic_and_continues_after_an_invalid_change() {
    let topic = Topic::absent().await;
    let fixture = Fixture::start(&[]).await;
    let mut client = fixture.client("pump").await;
    client.publish("data", b"not bridged", Some(1)).await;
    puback(&mut client).await;

    let mut bridges = [bridge("data", &topic)];
    bridges[0]["createTopics"] = json!({"partitions": 3});
    fixture.set_bridges(&bridges);
    assert_eq!(fixture.wait_until_running("data").await.topics[0].partitions, Some(3));
    assert_eq!(bridge_names(&fixture).await, ["data"]);
    send(&mut client, "data", "1").await;

    bridges[0]["out"][0]["key"] = "${unknown}".into();
    fixture.set_bridges(&bridges);
    fixture.wait_for_issue(Affected::Config, "bridges[data]").await;
    send(&mut client, "data", "2").await;
    assert_eq!(topic.values().await, numbers(2));
}

#[tokio::test]
async fn the_backlog_is_sent_to_a_new_address() {
    let topic = Topic::new(1).await;
    let fixture = Fixture::start(&[bridge_through(PREVIOUS, "data", &topic).await]).await;
    let mut client = fixture.client("pump").await;
    send(&mut client, "data", "before").await;
    kafka().await.cut(PREVIOUS, 1).unwrap();
    publish_numbers(&mut client, "data", 20).await;
    fixture.wait_for("data", |status| status.backlog == 20).await;

    fixture.set_bridges(&[bridge("data", &topic)]);

    expect_pubacks(&mut client, 20).await;
    assert_eq!(topic.values().await[1..], numbers(20));
}

#[tokio::test]
async fn removing_a_bridge_disconnects_only_publishers_with_unacknowledged_messages() {
    let topic = Topic::new(1).await;
    let missing = Topic::missing(topic.servers.clone());
    let fixture = Fixture::start(&[bridge("data", &topic), bridge("failing", &missing)]).await;
    let (mut idle, mut waiting) = (fixture.client("idle").await, fixture.client("waiting").await);
    send(&mut idle, "data", "1").await;
    publish_numbers(&mut waiting, "failing", 1).await;
    fixture.wait_for("failing", |status| status.backlog == 1).await;

    fixture.set_bridges(&[]);

    assert!(waiting.disconnect_reason().await >= 0x80);
    idle.publish("data", b"not bridged", Some(1)).await;
    assert!(puback(&mut idle).await < 0x80);
    assert_eq!(topic.values().await, numbers(1));
    assert_eq!(bridge_names(&fixture).await, [""; 0]);
    assert_eq!(get(fixture.broker.admin(), "/v1/bridges/data").await.unwrap().0, 404);
    fixture.broker.wait_until_healthy().await.unwrap();
}

#[tokio::test]
async fn a_missing_topic_blocks_no_other_topic_and_new_partitions_are_used() {
    let existing = Topic::new(1).await;
    let late = Topic::missing(existing.servers.clone());
    let mut bridge = bridge("data", &existing);
    add_route(&mut bridge, json!({"filter": "late/#", "topic": late.name, "key": "${topic}"}));
    let fixture = Fixture::start(&[bridge]).await;
    let mut client = fixture.client("gateway").await;
    publish_numbers(&mut client, "late", 5).await;
    fixture.wait_for("data", |status| status.state == BridgeState::Failing && status.backlog == 5).await;
    fixture.wait_for_issue(Affected::Bridges, &late.name).await;
    send(&mut fixture.client("pump").await, "data", "1").await;
    assert_eq!(existing.values().await, numbers(1));
    assert_unacknowledged(&mut client).await;

    late.create(1).await;
    expect_pubacks(&mut client, 5).await;
    assert_eq!(late.values().await, numbers(5));
    assert!(fixture.wait_until_running("data").await.last_error.is_some());

    late.set_partitions(4).await;
    fixture.wait_for("data", |status| status.topics.iter().any(|topic| topic.partitions == Some(4))).await;
    for key in numbers(30) {
        send(&mut client, &format!("late/{key}"), "").await;
    }
    let partitions: BTreeSet<_> = late.records().await.iter().map(|record| record.partition).collect();
    assert_eq!(partitions, (0..4).collect());
}
