//! The content, the status and the configuration of buffers.

use super::fixture::{
    Fixture, LIMIT, as_alice, bridge, buffered, exactly_once, expect_pubacks, fill_buffer, numbers, open,
    password_file, puback, publish_numbers, send, send_numbers, send_packet, with_will,
};
use super::topic::Topic;
use crate::client::{connect, publish};
use crate::http::{content_headers, try_request};
use serde_json::json;
use std::pin::pin;
use std::time::Duration;
use tidemill_contract::admin::bridges::BridgeState;
use tidemill_contract::admin::trouble::Affected;
use tidemill_core::packet::{QoS, Version};
use tidemill_e2e::streams::{Refused, StreamClient};
use tidemill_e2e::wait::until_true;
use tokio::time::timeout;

#[tokio::test]
async fn the_buffer_stores_the_username_and_a_user_property_cannot_set_it() {
    let (topic, passwords) = (Topic::absent().await, password_file());
    let auth = json!({"anonymous": true, "passwordFiles": [passwords.path()]});
    let mut fixture =
        Fixture::with_config(json!({"auth": auth, "bridges": [buffered("data", &topic)]})).await;
    let anonymous = connect(Version::V5, "pump");
    let alice = as_alice(anonymous.clone());
    for login in [alice, anonymous] {
        let mut client = open(&fixture.broker, login).await;
        send(&mut client, "data", "").await;
        let mut packet = publish("data", b"", Some(1));
        packet.properties.get_or_insert_default().user_properties =
            ["mqtt-username", "$username"].map(|name| (name.into(), "bob".into())).into();
        send_packet(&mut client, packet).await;
    }

    fixture.broker.kill().await.unwrap();
    topic.create(1).await;
    fixture.broker.restart().await.unwrap();

    fixture.wait_for_metric("data", "sent_total", |sent| sent == 4.0).await;
    let records = topic.records().await;
    let header =
        |name| Vec::from_iter(records.iter().map(|record| record.headers.get(name).map(String::as_str)));
    assert_eq!(header("mqtt-username"), [Some("alice"), Some("alice"), None, None]);
    assert_eq!(header("$username"), [None, Some("bob"), None, Some("bob")]);
    assert!(header("mqtt-message-id").is_sorted_by(|one, next| one < next && one.unwrap().len() == 32));
}

#[tokio::test]
async fn a_paused_route_reports_and_sends_its_backlog_and_takes_no_new_messages() {
    let topic = Topic::absent().await;
    let mut bridges = [buffered("data", &topic), bridge("marker", &topic)];
    let fixture = Fixture::start(&bridges[..1]).await;
    let mut client = fixture.client("pump").await;
    send_numbers(&mut client, "data", 1..=5).await;
    let status = fixture
        .wait_for("data", |status| {
            status.state == BridgeState::Failing && status.backlog_age_ms > 500 && status.backlog == 5
        })
        .await;
    let [task] = status.tasks.try_into().unwrap();
    assert_eq!((&*task.name, task.backlog, task.backlog_age_ms), ("buffer/0", 5, status.backlog_age_ms));
    fixture.wait_for_metric("data", "backlog_messages", |backlog| backlog == 5.0).await;
    fixture.wait_for_metric("data", "backlog_age_seconds", |age| (0.5..600.0).contains(&age)).await;
    fixture.wait_for_issue(Affected::Bridges, &topic.name).await;

    // The second bridge shows that the broker has applied the config.
    bridges[0]["out"][0]["paused"] = true.into();
    fixture.set_bridges(&bridges);
    fixture.wait_for("marker", |_| true).await;
    client.publish("data", b"not bridged", Some(1)).await;
    assert!(puback(&mut client).await < 0x80);
    fixture.wait_for_metric("data", "dropped_total", |count| count == 1.0).await;
    topic.create(1).await;
    assert_eq!(topic.values_through("5").await, numbers(5));
    for (metric, expected) in [("up", 1.0), ("backlog_messages", 0.0), ("backlog_age_seconds", 0.0)] {
        fixture.wait_for_metric("data", metric, |value| value == expected).await;
    }

    fixture.set_bridges(&[buffered("data", &topic)]);
    fixture.broker.wait_for_response("/v1/bridges/marker", 404).await.unwrap();
    send(&mut client, "data", "6").await;
    assert_eq!(topic.values_through("6").await, numbers(6));
}

#[tokio::test]
async fn a_buffer_can_be_added_to_a_running_bridge_but_not_removed() {
    let topic = Topic::absent().await;
    let fixture = Fixture::start(&[bridge("data", &topic)]).await;
    let mut waiting = fixture.client("waiting").await;
    publish_numbers(&mut waiting, "data", 3).await;
    fixture.wait_for("data", |status| status.backlog == 3).await;

    fixture.set_bridges(&[buffered("data", &topic)]);
    fixture.wait_for("data", |status| !status.tasks.is_empty()).await;
    let mut client = fixture.client("pump").await;
    send(&mut client, "data", "4").await;
    fixture.set_bridges(&[bridge("data", &topic)]);
    fixture.wait_for_issue(Affected::Config, "bridges[data].buffer").await;
    send(&mut client, "data", "5").await;

    topic.create(1).await;
    expect_pubacks(&mut waiting, 3).await;
    assert_eq!(topic.values_through("5").await, numbers(5));
}

#[tokio::test]
async fn clients_cannot_use_a_buffer_and_a_bridge_cannot_use_a_stream() {
    let topic = Topic::new(1).await;
    let fixture = Fixture::start(&[buffered("data", &topic)]).await;
    let [buffer, stream] =
        ["bridge-data", "bridge-taken"].map(|name| StreamClient::new(fixture.broker.admin(), name));
    let definition = r#"{"filters": ["taken/#"]}"#;
    stream.call("PUT", "", definition).await.unwrap();
    stream.wait_until_served().await.unwrap();
    buffer.wait_until_served().await.unwrap();
    fixture.set_bridges(&[buffered("data", &topic), buffered("taken", &topic)]);
    fixture.wait_for_issue(Affected::Config, "bridges[taken].name").await;

    for (method, path, body, expected) in [
        ("POST", "/messages", r#"{"topic": "$tidemill/buffer", "payload": "x"}"#, 404),
        ("POST", "/messages", r#"{"topic": "data", "payload": "x"}"#, 404),
        ("POST", "/receive", "{}", 404),
        ("PUT", "", definition, 409),
        ("DELETE", "", "", 409),
    ] {
        let error = buffer.call(method, path, body).await.unwrap_err();
        assert_eq!(Refused::status_of(&error), Some(expected), "{method} {path}: {error}");
    }
    let mut client = fixture.client("pump").await;
    let suback = client.subscribe(&[("$stream/bridge-data", QoS::AtLeastOnce)]).await;
    assert_eq!(suback.body.last(), Some(&0x8F));
    for name in ["$tidemill/buffer", "$stream/bridge-data", "taken"] {
        client.publish(name, b"not bridged", Some(1)).await;
        puback(&mut client).await;
    }

    send(&mut client, "data", "1").await;
    assert_eq!(topic.values_through("1").await, numbers(1));
    assert_eq!(fixture.wait_until_running("data").await.dead_letters, []);
    assert_eq!(stream.read("earliest", 1).await.unwrap().messages.len(), 1);
}

#[tokio::test]
async fn the_buffer_of_a_removed_bridge_remains_until_it_is_deleted() {
    let topic = Topic::absent().await;
    let bridges = [buffered("kept", &topic), buffered("deleted", &topic)];
    let mut fixture = Fixture::start(&bridges).await;
    let mut client = fixture.client("pump").await;
    send_numbers(&mut client, "kept", 1..=3).await;
    send(&mut client, "deleted", "not bridged").await;

    fixture.set_bridges(&[]);
    fixture.broker.wait_for_response("/v1/bridges/kept", 404).await.unwrap();
    fixture.broker.terminate_and_restart().await.unwrap();
    fixture.wait_for_issue(Affected::Streams, "bridge-kept: the buffer has unsent messages").await;
    StreamClient::new(fixture.broker.admin(), "bridge-deleted").call("DELETE", "", "").await.unwrap();
    fixture.broker.wait_for_response("/v1/streams/bridge-deleted", 404).await.unwrap();
    topic.create(1).await;
    fixture.set_bridges(&bridges);

    assert_eq!(topic.values_through("3").await, numbers(3));
    send(&mut fixture.client("pump").await, "deleted", "4").await;
    assert_eq!(topic.values_through("4").await, numbers(4));
}

#[tokio::test]
async fn a_will_does_not_delay_a_connect_while_the_catalog_lacks_the_buffer() {
    let catalog = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&catalog, "{revision: 1, streams: []}").unwrap();
    let config =
        json!({"streamsFile": catalog.path(), "bridges": [buffered("data", &Topic::absent().await)]});
    let fixture = Fixture::with_config(config).await;
    drop(open(&fixture.broker, with_will("data", connect(Version::V5, "pump"))).await);

    fixture.client("pump").await;
    fixture.wait_for_metric("data", "dropped_total", |count| count > 0.0).await;
}

#[tokio::test]
async fn an_http_send_is_buffered_once_for_each_idempotency_key_and_waits_for_a_full_buffer() {
    let topic = Topic::new(1).await;
    let cursors = Topic::absent().await;
    // The bridge sends nothing while the cursor topic is missing.
    let mut bridge = exactly_once("data", &topic);
    bridge["createTopics"].take();
    bridge["exactlyOnce"]["cursorTopic"] = cursors.name.clone().into();
    let streams = json!([{"name": "events", "filters": ["data/http"]}]);
    let fixture = Fixture::with_config(json!({"streams": streams, "bridges": [bridge]})).await;
    StreamClient::new(fixture.broker.admin(), "events").wait_until_served().await.unwrap();
    assert!(post(&fixture, "1").await);
    assert!(post(&fixture, "1").await);
    fixture.wait_for_issue(Affected::Bridges, &cursors.name).await;
    fill_buffer(&[&fixture.broker], "data").await;

    let mut blocked = pin!(post(&fixture, "2"));
    assert!(timeout(Duration::from_millis(300), &mut blocked).await.is_err());
    cursors.create(1).await;
    // A send waits for 5 s. On a slow machine, the buffer needs longer to drain.
    if !timeout(LIMIT, blocked).await.unwrap() {
        until_true("room in the buffer", LIMIT, async || Ok(post(&fixture, "2").await)).await.unwrap();
    }

    assert_eq!(topic.values_through("2").await, numbers(2));
}

/// Sends a message to the stream `events`. The payload is also the idempotency key. False if the buffer stays full.
async fn post(fixture: &Fixture, payload: &str) -> bool {
    let body = json!({"topic": "data/http", "payload": payload}).to_string();
    let headers = format!("host: localhost\r\nidempotency-key: {payload}\r\n{}", content_headers(&body));
    let (admin, path) = (fixture.broker.admin().address(), "/v1/streams/events/messages");
    let response = try_request(admin, "POST", path, &headers, &body).await.unwrap();
    let is_stored = (200..210).contains(&response.status);
    assert!(is_stored || response.body.contains("congested; nothing was stored"), "{response:?}");
    is_stored
}
