//! Dead letters above `keptBytes`.

use super::fixture::{
    Fixture, bridge, buffered, exactly_once, has_error, is_idle, kafka, numbers, open, puback, send,
    send_numbers,
};
use super::inbound::source::{Source, expect, subscriber};
use super::topic::Topic;
use crate::client::connect;
use serde_json::json;
use tidemill_contract::admin::bridges::BridgeState;
use tidemill_core::packet::Version;
use tidemill_e2e::processes::unique;

const WRONG_ROUTE: &str = "a route has failed for every message";
const NO_ROOM: &str = "whenKeptFull is wait";

async fn wait_until_blocked(fixture: &Fixture, cause: &str) {
    fixture.wait_for("data", |status| status.state == BridgeState::Failing && has_error(status, cause)).await;
}

/// Publishes with MQTT 3.1.1, which has no negative acknowledgement. Returns whether a PUBACK arrived.
async fn is_acknowledged(fixture: &Fixture, payload: &str) -> bool {
    let mut client = open(&fixture.broker, connect(Version::V3_1_1, "pump")).await;
    client.publish("data", payload.as_bytes(), Some(1)).await;
    client.receive_or_end().await.is_some()
}

#[tokio::test]
async fn a_wrong_direct_route_acknowledges_only_the_messages_that_it_keeps() {
    let topic = Topic::new(1).await;
    let mut bridges = [bridge("data", &topic)];
    (bridges[0]["out"][0]["key"], bridges[0]["keptBytes"]) = ("${payload.missing}".into(), 1.into());
    let fixture = Fixture::start(&bridges).await;

    assert!(is_acknowledged(&fixture, "1").await);
    assert!(!is_acknowledged(&fixture, "2").await);
    wait_until_blocked(&fixture, WRONG_ROUTE).await;

    bridges[0]["out"][0]["key"].take();
    fixture.set_bridges(&bridges);
    fixture.wait_for("data", is_idle).await;
    assert_eq!(fixture.resend().await, 1);
    assert!(is_acknowledged(&fixture, "2").await);
    assert_eq!(topic.values().await, numbers(2));
}

#[tokio::test]
async fn full_dead_letters_do_not_block_a_changed_route_on_its_first_message() {
    let topic = Topic::new(1).await;
    let mut bridges = [bridge("data", &topic)];
    (bridges[0]["out"][0]["value"], bridges[0]["keptBytes"]) = ("payload + 0".into(), 9_000.into());
    let (mut fixture, invalid) = (Fixture::start(&bridges).await, "x".repeat(10_000));
    for payload in ["1", &invalid, &invalid] {
        assert!(is_acknowledged(&fixture, payload).await);
    }
    fixture.wait_for_metric("data", "dead_letters_not_kept_total", |count| count == 1.0).await;

    bridges[0]["out"][0]["value"] = "payload + 1".into();
    fixture.restart_with(&bridges).await;
    for payload in [&invalid, "1", &invalid] {
        assert!(is_acknowledged(&fixture, payload).await);
    }
    assert_eq!(topic.values().await, numbers(2));
    let listed = fixture.bridges_command(&["dead-letters", "data"]).await;
    assert_eq!(listed["messages"].as_array().unwrap().len(), 2);
}

#[tokio::test]
async fn a_wrong_inbound_route_leaves_the_records_that_it_cannot_keep_in_kafka() {
    let mut source = Source::new(1).await;
    source.bridge["keptBytes"] = 1.into();
    let fixture = Fixture::running(source.set("value", "payload.missing")).await;
    let mut client = subscriber(&fixture.broker).await;

    source.write(0..1, &numbers(50)).await;
    wait_until_blocked(&fixture, WRONG_ROUTE).await;
    fixture.set_bridges(source.set("value", "payload"));

    expect(&mut client, &numbers(50)[1..]).await;
    assert_eq!(fixture.resend().await, 1);
    expect(&mut client, &["1"]).await;
}

#[tokio::test]
async fn with_wait_a_route_that_has_worked_discards_no_dead_letter() {
    for kind in [buffered, exactly_once] {
        let topic = Topic::new(1).await;
        let mut bridges = [kind("data", &topic)];
        (bridges[0]["keptBytes"], bridges[0]["whenKeptFull"]) = (1.into(), "wait".into());
        bridges[0]["out"][0]["value"] = "payload < 2 ? payload : payload.missing".into();
        let fixture = Fixture::start(&bridges).await;
        let mut client = fixture.client("pump").await;
        send(&mut client, "data", "1").await;
        topic.values_through("1").await;

        send_numbers(&mut client, "data", 2..=20).await;
        wait_until_blocked(&fixture, NO_ROOM).await;
        // The room is enough for the message 3.
        assert_eq!(fixture.bridges_command(&["discard", "data", "--yes"]).await["changed"], 1);
        fixture.wait_for_metric("data", "dead_letters_total", |count| count == 2.0).await;
        bridges[0]["out"][0]["value"] = "payload".into();
        fixture.set_bridges(&bridges);
        topic.values_through("20").await;
        assert_eq!(fixture.resend().await, 1);

        assert_eq!(
            topic.values_through("3").await,
            [&["1".into()], &numbers(20)[3..], &["3".into()]].concat()
        );
        fixture.wait_for_metric("data", "dead_letters_not_kept_total", |count| count == 0.0).await;
    }
}

#[tokio::test]
async fn with_wait_a_direct_bridge_disconnects_only_the_publisher_of_an_invalid_message() {
    let topic = Topic::new(1).await;
    let mut bridge = bridge("data", &topic);
    (bridge["keptBytes"], bridge["whenKeptFull"]) = (json!(1), json!("wait"));
    bridge["out"][0]["value"] = "payload + 0".into();
    let fixture = Fixture::start(&[bridge]).await;
    let mut other = fixture.client("other").await;
    send(&mut other, "data", "1").await;
    other.publish("data", b"kept", Some(1)).await;
    assert_eq!(puback(&mut other).await, 0x83);

    assert!(!is_acknowledged(&fixture, "invalid").await);
    wait_until_blocked(&fixture, NO_ROOM).await;
    send(&mut other, "data", "2").await;
    assert_eq!(topic.values().await, numbers(2));
}

#[tokio::test]
async fn a_dead_letter_that_the_store_rejects_waits_until_it_may_be_discarded() {
    let mut source = Source::new(1).await;
    source.bridge["whenKeptFull"] = "wait".into();
    let store = kafka().await.config(&unique("overflow")).unwrap();
    let config = json!({"kafka": store, "limits": {"maximumPacketBytes": 1_024}, "bridges": [source.bridge]});
    let fixture = Fixture::with_config(config).await;
    fixture.wait_until_running("data").await;
    let mut client = subscriber(&fixture.broker).await;

    source.write(0..1, &["x".repeat(200_000)]).await;
    wait_until_blocked(&fixture, "set whenKeptFull to discard").await;
    source.bridge["whenKeptFull"] = "discard".into();
    fixture.set_bridges(&[source.bridge.clone()]);

    fixture.wait_for_metric("data", "dead_letters_not_kept_total", |count| count == 1.0).await;
    source.write(0..1, &numbers(1)).await;
    expect(&mut client, &["1"]).await;
}
