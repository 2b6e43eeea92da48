//! The mapping of records to messages.

use super::source::{Source, clean_subscriber, expect, kafka, next};
use crate::kafka::kafka_bridges::fixture::{LIMIT, now_ms, numbers, send};
use crate::kafka::kafka_bridges::topic::Topic;
use crate::message::publish_of;
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{FutureProducer, Producer};
use serde_json::json;
use tidemill_core::packet::Version;
use tokio::io::AsyncWriteExt;

fn headers<'a>(all: impl IntoIterator<Item = (&'a str, Option<&'a [u8]>)>) -> OwnedHeaders {
    all.into_iter().fold(OwnedHeaders::new(), |headers, (key, value)| headers.insert(Header { key, value }))
}

#[tokio::test]
async fn headers_become_properties_and_expiry_counts_from_the_timestamp() {
    let mut source = Source::new(1).await;
    source.set("expiry", "1h");
    let (fixture, mut client) = source.start().await;
    source.send(source.record("pump").payload("expired").timestamp(now_ms() - 7_200_000)).await;
    let headers = headers([
        ("content-type", Some(&b"text/plain"[..])),
        ("mqtt-response-topic", Some(b"replies")),
        ("mqtt-correlation-data", Some(b"\xff")),
        ("mqtt-username", Some(b"admin")),
        ("binary", Some(b"\xff")),
        ("null", None),
        ("traceparent", Some(b"00-1")),
    ]);
    source.send(source.record("pump").payload("on").headers(headers).timestamp(now_ms() - 1_800_000)).await;

    let message = publish_of(&client.receive().await, Version::V5);
    assert_eq!((&*message.topic, &*message.payload), ("commands/pump", &b"on"[..]));
    let properties = message.properties.unwrap();
    assert_eq!(properties.content_type.unwrap(), "text/plain");
    assert_eq!(properties.response_topic.unwrap(), "replies");
    assert_eq!(*properties.correlation_data.unwrap(), [0xff]);
    assert_eq!(properties.user_properties, [("traceparent".into(), "00-1".into())]);
    assert!((1_500..=1_800).contains(&properties.message_expiry_secs.unwrap()));
    fixture.wait_for_metric("data", "expired_total", |count| count == 1.0).await;
}

#[tokio::test]
async fn a_tombstone_clears_the_retained_message() {
    let mut source = Source::of(Topic::missing(kafka().await.bootstrap_servers()));
    source.bridge["createTopics"] = json!({"partitions": 1});
    source.set("retain", true);
    let (fixture, mut client) = source.start().await;
    source.send(source.record("pump").payload("on")).await;
    source.send(source.record("pump")).await;
    source.send(source.record("valve").payload("open")).await;
    expect(&mut client, &["on", "", "open"]).await;
    fixture.wait_for_metric("data", "received_total", |count| count == 3.0).await;

    let mut late = clean_subscriber(&fixture.broker, "commands/#").await;
    assert_eq!(next(&mut late).await.short(), ("commands/valve", "open", 1, true));
    assert_eq!(late.ping().await, []);
}

#[tokio::test]
async fn invalid_topics_become_dead_letters_and_tombstones_are_skipped() {
    let mut source = Source::new(1).await;
    source.set("topic", "${key}");
    source.set("allowed", json!(["commands/#", "unused"]));
    source.set("qos", 0);
    let (fixture, mut client) = source.start().await;
    let mut dead_letters = clean_subscriber(&fixture.broker, "$dead/bridge/data").await;
    source.send(source.record("commands/tombstone")).await;
    let invalid = ["commands/#", "$SYS", "other/topic"];
    for key in invalid.into_iter().chain(["unused", "commands/a/b"]) {
        source.send(source.record(key).payload(key)).await;
    }
    expect(&mut dead_letters, &invalid).await;
    assert_eq!(next(&mut client).await.short(), ("commands/a/b", "commands/a/b", 0, false));
    fixture.wait_for_metric("data", "unrouted_total", |count| count == 1.0).await;
    fixture.wait_until_running("data").await;
}

#[tokio::test]
async fn aborted_records_are_skipped_and_the_position_passes_the_last_marker() {
    let source = Source::new(1).await;
    let (fixture, mut client) = source.start().await;
    let producer: FutureProducer =
        source.topic.client_config().set("transactional.id", &source.topic.name).create().unwrap();
    producer.init_transactions(LIMIT).unwrap();
    for value in ["aborted", "committed", "aborted"] {
        producer.begin_transaction().unwrap();
        producer.send(source.record("pump").payload(value), LIMIT).await.unwrap();
        match value {
            "committed" => producer.commit_transaction(LIMIT).unwrap(),
            _ => producer.abort_transaction(LIMIT).unwrap(),
        }
    }
    source.wait_for_group_offset(6).await;
    fixture.wait_until_running("data").await;
    source.write(0..1, &["last"]).await;
    expect(&mut client, &["committed", "last"]).await;
}

#[tokio::test]
async fn a_command_with_the_headers_of_a_bridged_message_arrives_and_is_not_sent_back() {
    let (mut source, telemetry) = (Source::new(1).await, Source::new(1).await.topic);
    source.bridge["out"] = json!([{"filter": "#", "topic": telemetry.name}]);
    let (fixture, mut client) = source.start().await;
    send(&mut client, "telemetry", "hot").await;
    let record = telemetry.records().await.remove(0);
    let copied = headers(record.headers.iter().map(|(name, value)| (name.as_str(), Some(value.as_bytes()))));
    source.send(source.record("pump").payload("off").headers(copied)).await;
    expect(&mut client, &["off"]).await;
    fixture.wait_until_running("data").await;
    assert_eq!(telemetry.values().await, ["hot"]);
}

#[tokio::test]
async fn a_persistent_subscriber_receives_a_burst_in_order() {
    let (source, values) = (Source::new(1).await, numbers(5_000));
    let (_fixture, mut client) = source.start().await;
    tokio::join!(source.write(0..1, &values), expect(&mut client, &values));
}

/// A Produce request of version 3 with one record for partition 0. rust-rdkafka can send only UTF-8 header names.
fn produce_request(topic: &str, record: &[u8]) -> Vec<u8> {
    let sized = |bytes: Vec<u8>| [&u32::try_from(bytes.len()).unwrap().to_be_bytes()[..], &bytes].concat();
    let (one, record_length) = (1_u32.to_be_bytes(), [u8::try_from(2 * record.len()).unwrap()]);
    // The attributes and the last offset delta are 0. The timestamps and the producer are -1.
    let content = [&[0; 6][..], &[0xff; 30], &one, &record_length, record].concat();
    let crc32c = !content.iter().fold(u32::MAX, |crc, byte| {
        (0..8).fold(crc ^ u32::from(*byte), |crc, _| (crc >> 1) ^ ((crc & 1) * 0x82f6_3b78))
    });
    let batch =
        [vec![0; 8], sized([&[0, 0, 0, 0, 2][..], &crc32c.to_be_bytes(), &content].concat())].concat();
    // API key, version, correlation ID, client ID, transactional ID, acks and timeout.
    let head = [0, 0, 0, 3, 0, 0, 0, 1, 0, 0, 0xff, 0xff, 0, 1, 0, 0, 0xff, 0xff];
    let topic_length = u16::try_from(topic.len()).unwrap().to_be_bytes();
    sized([&head[..], &one, &topic_length, topic.as_bytes(), &one, &[0; 4], &sized(batch)].concat())
}

#[tokio::test]
async fn a_header_whose_name_is_not_utf8_is_omitted() {
    let source = Source::new(1).await;
    let (_fixture, mut client) = source.start().await;
    // The key is `k` and the value is `v`. The headers are `\xff: 1` and `a: 2`.
    let request = produce_request(&source.topic.name, b"\0\0\0\x02k\x02v\x04\x02\xff\x021\x02a\x022");
    let mut socket = tokio::net::TcpStream::connect(&source.topic.servers).await.unwrap();
    socket.write_all(&request).await.unwrap();
    let message = publish_of(&client.receive().await, Version::V5);
    assert_eq!(message.properties.unwrap().user_properties, [("a".into(), "2".into())]);
}
