//! Messages that cannot be mapped, or that the topic does not accept.

use super::fixture::{Fixture, bridge, numbers, open, puback, send};
use super::topic::Topic;
use crate::client::{Client, connect};
use crate::message::publish_of;
use serde_json::json;
use std::collections::BTreeMap;
use tidemill_core::packet::{QoS, Version};

const IMPLEMENTATION_SPECIFIC_ERROR: u8 = 0x83;

#[tokio::test]
async fn an_oversized_record_is_the_only_dead_letter_of_its_batch() {
    reject_before_and_after_restart(("max.message.bytes", "2000"), "data/large", &[b'x'; 5_000]).await;
}

#[tokio::test]
async fn a_record_without_a_key_for_a_compacted_topic_is_the_only_dead_letter_of_its_batch() {
    reject_before_and_after_restart(("cleanup.policy", "compact"), "data/keyless", b"invalid").await;
}

/// Before the restart, the broker has not read the new topic setting yet, so Kafka rejects the record. After the
/// restart, the broker knows the setting.
async fn reject_before_and_after_restart((key, value): (&str, &str), invalid_topic: &str, invalid: &[u8]) {
    let topic = Topic::new(1).await;
    let mut bridge = bridge("data", &topic);
    bridge["out"] = json!([
        {"filter": "data/keyless", "topic": topic.name, "key": "none"},
        {"filter": "data/#", "topic": topic.name},
    ]);
    let mut fixture = Fixture::running(&[bridge]).await;
    topic.set(key, value).await;
    let valid = numbers(80);

    publish_batch(&fixture, &valid[..40], invalid_topic, invalid).await;
    fixture.broker.kill_and_restart().await.unwrap();
    publish_batch(&fixture, &valid[40..], invalid_topic, invalid).await;

    assert_eq!(topic.distinct_values().await, valid);
}

/// Publishes the invalid message in the middle of the valid ones.
async fn publish_batch(fixture: &Fixture, valid: &[String], invalid_topic: &str, invalid: &[u8]) {
    let mut subscriber = subscribe(fixture).await;
    let mut client = fixture.client("pump").await;
    let mut batch: Vec<_> = valid.iter().map(|payload| ("data", payload.as_bytes(), 0)).collect();
    batch.insert(valid.len() / 2, (invalid_topic, invalid, IMPLEMENTATION_SPECIFIC_ERROR));
    for (id, (topic, payload, _)) in (1..).zip(&batch) {
        client.publish(topic, payload, Some(id)).await;
    }
    for (index, (_, _, reason)) in batch.iter().enumerate() {
        assert_eq!(puback(&mut client).await, *reason, "message {index}");
    }
    expect_dead_letter(&mut subscriber, "rejected", invalid_topic, invalid).await;
    fixture.wait_for_metric("data", "dead_letters_total", |count| count == 1.0).await;
}

#[tokio::test]
async fn a_topic_outside_allowed_or_a_missing_value_causes_a_dead_letter() {
    let (allowed, other) = (Topic::new(1).await, Topic::new(1).await);
    let mut bridge = bridge("data", &allowed);
    bridge["out"] = json!([
        {"filter": "data/+", "topic": "${level:2}", "allowed": [allowed.name], "key": "${payload.id}"},
    ]);
    let fixture = Fixture::start(&[bridge]).await;
    let mut subscriber = subscribe(&fixture).await;
    let (to_allowed, to_other) = (format!("data/{}", allowed.name), format!("data/{}", other.name));
    let valid = r#"{"id": 7}"#;

    for (version, reason) in [(Version::V5, IMPLEMENTATION_SPECIFIC_ERROR), (Version::V3_1_1, 0)] {
        let mut client = open(&fixture.broker, connect(version, "pump")).await;
        for (topic, payload) in [(&to_other, valid), (&to_allowed, "{}")] {
            client.publish(topic, payload.as_bytes(), Some(1)).await;
            assert_eq!(puback(&mut client).await, reason);
            expect_dead_letter(&mut subscriber, "unmappable", topic, payload.as_bytes()).await;
        }
        send(&mut client, &to_allowed, valid).await;
    }

    assert_eq!(allowed.values().await, [valid; 2]);
    assert_eq!(other.values().await, [""; 0]);
    let status = fixture.wait_for("data", |status| status.dead_letters.len() == 4).await;
    assert_eq!(status.dead_letters[0].topic, to_other);
    assert_eq!(status.dead_letters[0].client_id, "pump");
}

pub(super) async fn subscribe(fixture: &Fixture) -> Client {
    let mut subscriber = fixture.client("monitor").await;
    subscriber.subscribe(&[("$dead/bridge/data", QoS::AtLeastOnce)]).await;
    subscriber
}

pub(super) async fn expect_dead_letter(subscriber: &mut Client, reason: &str, topic: &str, payload: &[u8]) {
    let packet = publish_of(&subscriber.receive().await, Version::V5);
    subscriber.puback(packet.packet_id.unwrap().get()).await;
    assert_eq!(packet.payload, payload);
    let properties = packet.properties.unwrap().user_properties;
    let properties: BTreeMap<&str, &str> =
        properties.iter().map(|(name, value)| (&**name, &**value)).collect();
    assert_eq!(properties["dead-letter-reason"], reason);
    assert_eq!(properties["dead-letter-topic"], topic);
    assert_eq!(properties["dead-letter-client-id"], "pump");
    assert_ne!(properties["dead-letter-detail"], "");
}
