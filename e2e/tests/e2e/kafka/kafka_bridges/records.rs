//! The content and the partition of records.

use super::fixture::{Fixture, LIMIT, as_alice, bridge, now_ms, open, password_file, send, send_packet};
use super::topic::Topic;
use crate::client::{connect, publish, will};
use futures::future::try_join_all;
use rdkafka::producer::{FutureProducer, FutureRecord};
use serde_json::json;
use std::collections::BTreeMap;
use tidemill_core::packet::{Connect, PublishPacket, PublishProperties, Version};

#[tokio::test]
async fn a_record_has_the_key_payload_headers_and_time_of_the_message() {
    let topic = Topic::new(1).await;
    let mut bridge = bridge("data", &topic);
    bridge["out"][0]["headers"] = json!({"site": "${level:2}"});
    let fixture = Fixture::start(&[bridge]).await;
    let user_properties = [("traceparent", "00-1"), ("site", "other"), ("MQTT-Topic", "other")];
    let properties = Some(Box::new(PublishProperties {
        content_type: Some("image/png".into()),
        response_topic: Some("replies".into()),
        correlation_data: Some("request-1".into()),
        user_properties: user_properties.map(|(name, value)| (name.into(), value.into())).into(),
        ..PublishProperties::default()
    }));
    let packet = PublishPacket { properties, ..publish("data/north", &[0, 255], Some(1)) };

    let before = now_ms();
    send_packet(&mut fixture.client("pump-7").await, packet).await;
    let after = now_ms();

    let [record] = topic.records().await.try_into().unwrap();
    assert_eq!(record.key.as_deref(), Some("pump-7"));
    assert_eq!(record.value, Some(vec![0, 255]));
    assert!((before - 1_000..=after + 1_000).contains(&record.timestamp_ms), "{record:?}");
    let expected = json!({
        "mqtt-topic": "data/north", "mqtt-client-id": "pump-7", "mqtt-qos": "1",
        "mqtt-response-topic": "replies", "mqtt-correlation-data": "request-1",
        "content-type": "image/png", "traceparent": "00-1", "site": "north",
    });
    assert_eq!(json!(record.headers), expected);
}

#[tokio::test]
async fn only_a_cleared_retained_message_on_a_route_with_tombstones_has_a_null_value() {
    let topic = Topic::new(1).await;
    let mut bridge = bridge("data", &topic);
    bridge["out"] = json!([
        {"filter": "data/state", "topic": topic.name, "tombstones": true},
        {"filter": "data/#", "topic": topic.name, "key": "none"},
    ]);
    let fixture = Fixture::start(&[bridge]).await;
    let mut client = fixture.client("pump").await;
    for (name, retain) in [("data/state", true), ("data/state", false), ("data/other", true)] {
        send_packet(&mut client, PublishPacket { retain, ..publish(name, b"", Some(1)) }).await;
    }

    let records = topic.records().await;
    let actual: Vec<_> = records.iter().map(|record| (record.key.as_deref(), record.value.clone())).collect();
    assert_eq!(actual, [(Some("pump"), None), (Some("pump"), Some(vec![])), (None, Some(vec![]))]);
}

#[tokio::test]
async fn only_an_authenticated_connection_sets_the_username_header() {
    let topic = Topic::new(1).await;
    let passwords = password_file();
    // Without a password file, the broker accepts the username but does not verify it.
    for auth in [json!({"anonymous": false, "passwordFiles": [passwords.path()]}), json!({"anonymous": true})]
    {
        let fixture = Fixture::with_config(json!({"auth": auth, "bridges": [bridge("data", &topic)]})).await;
        let login = as_alice(Connect { will: will("data/will", 0), ..connect(Version::V5, "pump") });
        let mut client = open(&fixture.broker, login).await;
        let mut packet = publish("data", b"", Some(1));
        packet
            .properties
            .get_or_insert_default()
            .user_properties
            .push(("mqtt-username".into(), "bob".into()));
        send_packet(&mut client, packet).await;
        drop(client);
        fixture.wait_for_metric("data", "sent_total", |sent| sent == 2.0).await;
    }

    let records = topic.records().await;
    let names: Vec<_> =
        records.iter().map(|record| record.headers.get("mqtt-username").map(String::as_str)).collect();
    assert_eq!(names, [Some("alice"), Some("alice"), None, None]);
}

#[tokio::test]
async fn keys_have_the_same_partition_as_with_the_murmur2_partitioner() {
    let topic = Topic::new(7).await;
    let mut bridge = bridge("data", &topic);
    bridge["out"][0]["key"] = "${rest}".into();
    let fixture = Fixture::start(&[bridge]).await;
    let keys: Vec<_> = (0..60).map(|number| format!("{number}{}", "€".repeat(number % 5))).collect();
    let mut client = fixture.client("gateway").await;
    for key in &keys {
        send(&mut client, &format!("data/{key}"), "").await;
    }
    let records = topic.records().await.into_iter();
    let actual: BTreeMap<_, _> = records.map(|record| (record.key.unwrap(), record.partition)).collect();

    let producer: FutureProducer = topic.client_config().set("partitioner", "murmur2").create().unwrap();
    let sends =
        keys.iter().map(|key| producer.send(FutureRecord::to(&topic.name).key(key).payload(""), LIMIT));
    let partitions = try_join_all(sends).await.unwrap().into_iter().map(|delivery| delivery.partition);
    assert_eq!(actual, keys.into_iter().zip(partitions).collect());
}

#[tokio::test]
async fn check_bridge_prints_the_partition_and_writes_nothing() {
    let topic = Topic::absent().await;
    let fixture = Fixture::start(&[bridge("data", &topic)]).await;
    let mut command = fixture.check_bridge("data", "data/1");
    command.args(["--client-id", "pump-7"]);
    let output = command.output().await.unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");

    topic.create(5).await;
    let output = command.output().await.unwrap();
    assert!(output.status.success(), "{output:?}");

    send(&mut fixture.client("pump-7").await, "data/1", "").await;
    let [record] = topic.records().await.try_into().unwrap();
    let stdout = String::from_utf8(output.stdout).unwrap();
    for expected in [
        "route: out[0] (data/#)",
        &format!("topic: {}", topic.name),
        "key: \"pump-7\"",
        &format!("partition: {} of 5", record.partition),
    ] {
        assert!(stdout.lines().any(|line| line == expected), "{expected} is not in:\n{stdout}");
    }
}

#[tokio::test]
async fn the_bridge_of_a_tenant_writes_only_its_messages_without_the_prefix() {
    let (topic, passwords) = (Topic::new(1).await, password_file());
    let mut bridge = bridge("data", &topic);
    bridge["tenant"] = "a".into();
    let fixture = Fixture::with_config(json!({
        "auth": {"anonymous": true, "passwordFiles": [passwords.path()]},
        "tenants": [{"name": "a", "users": "alice", "queue": {"ageSecs": 60}}],
        "bridges": [bridge],
    }))
    .await;
    let login = as_alice(connect(Version::V5, "pump"));
    let mut outsider = fixture.client("outsider").await;
    outsider.publish("data/foreign", b"", Some(1)).await;
    assert_eq!(super::fixture::puback(&mut outsider).await, 0x10);
    send_packet(&mut open(&fixture.broker, login).await, publish("data/own", b"", Some(1))).await;
    let records = topic.records().await;
    let names: Vec<_> =
        records.iter().map(|record| (record.key.as_deref(), &*record.headers["mqtt-topic"])).collect();
    assert_eq!(names, [(Some("pump"), "data/own")]);
}
