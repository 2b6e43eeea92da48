//! The target is unavailable, or the broker crashes.

use super::fixture::{
    CONGESTION, CRASH, Fixture, SASL, STARTUP, assert_unacknowledged, bridge, bridge_through, expect_pubacks,
    kafka, numbers, open, persistent, publish_numbers, send, send_packet, with_will,
};
use super::topic::Topic;
use crate::client::publish;
use crate::message::Seen;
use serde_json::json;
use tidemill_contract::admin::bridges::BridgeState;
use tidemill_contract::admin::trouble::Affected;
use tidemill_core::packet::{AckKind, Packet, PublishPacket, QoS, Version};
use tidemill_e2e::broker::get;

#[tokio::test]
async fn a_broker_that_is_killed_before_kafka_responds_has_not_acknowledged() {
    let (kafka, topic) = (kafka().await, Topic::new(1).await);
    let mut fixture = Fixture::start(&[bridge_through(CRASH, "data", &topic).await]).await;
    let mut client = open(&fixture.broker, persistent("pump")).await;
    send(&mut client, "data", "1").await;
    fixture.wait_until_running("data").await;

    kafka.cut(CRASH, 1).unwrap();
    client.publish("data", b"2", Some(2)).await;
    fixture.wait_for("data", |status| status.backlog == 1 && status.backlog_age_ms > 200).await;
    fixture.broker.kill().await.unwrap();
    assert_eq!(client.receive_or_end().await, None);

    kafka.heal(CRASH, 1).unwrap();
    fixture.broker.restart().await.unwrap();
    let mut client = open(&fixture.broker, persistent("pump")).await;
    send_packet(&mut client, PublishPacket { dup: true, ..publish("data", b"2", Some(2)) }).await;
    fixture.wait_for_metric("data", "sent_total", |sent| sent == 1.0).await;
    assert_eq!(topic.distinct_values().await, numbers(2));
}

#[tokio::test]
async fn a_qos_2_retransmission_after_a_crash_is_bridged_with_the_same_message_id() {
    // The bridge `reference` records the ID of the first transmission. The bridge `data` cannot write yet.
    let reference = Topic::new(1).await;
    let topic = Topic::missing(reference.servers.clone());
    let mut bridges = [bridge("data", &topic), bridge("reference", &reference)];
    bridges[1]["out"][0]["filter"] = "data".into();
    let mut fixture = Fixture::start(&bridges).await;
    let mut subscriber = open(&fixture.broker, persistent("subscriber")).await;
    subscriber.subscribe(&[("data", QoS::ExactlyOnce)]).await;
    let packet =
        |dup| Packet::Publish(PublishPacket { dup, qos: QoS::ExactlyOnce, ..publish("data", b"1", Some(9)) });
    let mut client = open(&fixture.broker, persistent("pump")).await;
    client.send(packet(false)).await;
    assert_eq!(Seen::of(&subscriber.receive().await, Version::V5).payload, "1");
    fixture.wait_for_metric("reference", "sent_total", |sent| sent == 1.0).await;

    fixture.broker.kill().await.unwrap();
    assert_eq!(client.receive_or_end().await, None);
    topic.create(1).await;
    fixture.broker.restart().await.unwrap();
    let mut client = open(&fixture.broker, persistent("pump")).await;
    // The second message reuses the packet ID and must get a new message ID.
    for dup in [true, false] {
        client.send(packet(dup)).await;
        assert_eq!(client.receive().await.first_byte, 0x50);
        client.ack(AckKind::PubRel, 9).await;
        assert_eq!(client.receive().await.first_byte, 0x70);
    }

    let first = reference.records().await.remove(0);
    let [retransmitted, next] = topic.records().await.try_into().unwrap();
    assert_eq!(retransmitted.headers["mqtt-message-id"], first.headers["mqtt-message-id"]);
    assert_ne!(next.headers["mqtt-message-id"], first.headers["mqtt-message-id"]);
}

#[tokio::test]
async fn a_full_backlog_does_not_block_other_bridges_wills_or_connections() {
    const BACKLOG_MAX: u64 = 16_384;
    const MESSAGES: u32 = 20_000;
    let (kafka, topic, other) = (kafka().await, Topic::new(1).await, Topic::new(1).await);
    let fixture =
        Fixture::start(&[bridge_through(CONGESTION, "data", &topic).await, bridge("other", &other)]).await;
    let mut sensor = fixture.client("sensor").await;
    send(&mut sensor, "data", "before").await;
    kafka.cut(CONGESTION, 1).unwrap();
    for _ in 0..MESSAGES {
        sensor.publish("data", b"QoS 0", None).await;
    }
    sensor.ping().await;
    fixture.wait_for_metric("data", "dropped_total", |dropped| dropped > 0.0).await;
    let mut blocked = fixture.client("blocked").await;
    blocked.publish("data", b"QoS 1", Some(1)).await;

    let mut subscriber = fixture.client("subscriber").await;
    subscriber.subscribe(&[("data/will", QoS::AtMostOnce)]).await;
    for payload in numbers(50) {
        let connect = with_will("data/will", persistent("device"));
        send(&mut open(&fixture.broker, connect).await, "other", &payload).await;
        assert_eq!(Seen::of(&subscriber.receive().await, Version::V5).topic, "data/will");
    }
    assert_eq!(other.values().await, numbers(50));
    let status = fixture.wait_for("data", |status| status.state == BridgeState::Failing).await;
    assert!(status.backlog.abs_diff(BACKLOG_MAX) < 1_000, "{status:?}");
    assert_eq!(get(fixture.broker.admin(), "/readyz").await.unwrap().0, 200);
    assert_unacknowledged(&mut blocked).await;

    kafka.heal(CONGESTION, 1).unwrap();
    expect_pubacks(&mut blocked, 1).await;
    assert_eq!(topic.distinct_values().await, ["before", "QoS 0", "QoS 1"]);
}

#[tokio::test]
async fn a_broker_starts_while_the_target_is_unreachable() {
    let (kafka, topic) = (kafka().await, Topic::new(1).await);
    kafka.cut(STARTUP, 1).unwrap();
    let fixture = Fixture::start(&[bridge_through(STARTUP, "data", &topic).await]).await;
    expect_backlog_until(&fixture, &topic, || kafka.heal(STARTUP, 1).unwrap()).await;
}

#[tokio::test]
async fn a_broker_starts_before_the_password_file_of_a_bridge_exists() {
    let (folder, topic) = (tempfile::tempdir().unwrap(), Topic::new(1).await);
    let file = folder.path().join("password");
    let mut bridge = bridge_through(SASL, "data", &topic).await;
    bridge["kafka"]["sasl"] =
        json!({"mechanism": "SCRAM-SHA-256", "username": "bridge", "passwordFile": file});
    let fixture = Fixture::start(&[bridge]).await;
    fixture.wait_for_issue(Affected::Bridges, file.to_str().unwrap()).await;
    expect_backlog_until(&fixture, &topic, || std::fs::write(&file, "secret").unwrap()).await;
}

/// Checks acknowledgements, health issues and metrics before and after `repair`.
async fn expect_backlog_until(fixture: &Fixture, topic: &Topic, repair: impl FnOnce()) {
    let mut client = fixture.client("pump").await;
    publish_numbers(&mut client, "data", 5).await;
    fixture.wait_for_issue(Affected::Bridges, "bridge data: ").await;
    fixture.wait_for_metric("data", "backlog_messages", |backlog| backlog == 5.0).await;
    fixture.wait_for_metric("data", "backlog_age_seconds", |age| age > 0.0).await;
    fixture.wait_for_metric("data", "up", |up| up == 0.0).await;
    assert_unacknowledged(&mut client).await;

    repair();
    expect_pubacks(&mut client, 5).await;
    assert_eq!(topic.values().await, numbers(5));
    for (metric, expected) in [("up", 1.0), ("sent_total", 5.0), ("backlog_messages", 0.0)] {
        fixture.wait_for_metric("data", metric, |value| value == expected).await;
    }
    fixture.broker.wait_until_healthy().await.unwrap();
}
