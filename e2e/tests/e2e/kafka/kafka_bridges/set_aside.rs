//! Blocking messages that an administrator sets aside.

use super::fixture::{Fixture, bridge, buffered, exactly_once, numbers, puback, send, use_existing_topics};
use super::inbound::source::{Source, expect, subscriber};
use super::topic::Topic;
use serde_json::json;

#[tokio::test]
async fn a_direct_bridge_rejects_the_publish_of_a_message_that_is_set_aside() {
    let topic = Topic::absent().await;
    let fixture = Fixture::start(&[bridge("data", &topic)]).await;
    let mut client = fixture.client("pump").await;
    client.publish("data/first", b"1", Some(1)).await;
    client.publish("data/second", b"2", Some(2)).await;

    fixture.set_aside("data", "data/first").await;
    assert_eq!(puback(&mut client).await, 0x83);
    topic.create(1).await;
    assert_eq!(puback(&mut client).await, 0);
    fixture.wait_until_running("data").await;
    assert_eq!(fixture.resend().await, 1);
    assert_eq!(topic.values().await, ["2", "1"]);
}

#[tokio::test]
async fn a_message_that_is_set_aside_does_not_return_to_its_buffer_after_a_crash() {
    for kind in [buffered, exactly_once] {
        let topic = Topic::absent().await;
        let mut bridges = [kind("data", &topic)];
        use_existing_topics(&mut bridges[0]).await;
        let mut fixture = Fixture::start(&bridges).await;
        let mut client = fixture.client("pump").await;
        send(&mut client, "data/first", "1").await;
        send(&mut client, "data/second", "2").await;

        fixture.set_aside("data", "data/first").await;
        topic.create(1).await;
        fixture.restart_with(&bridges).await;
        assert_eq!(topic.values_through("2").await, ["2"]);
        assert_eq!(fixture.resend().await, 1);
        assert_eq!(topic.values_through("1").await, ["2", "1"]);
    }
}

#[tokio::test]
async fn an_inbound_record_that_is_set_aside_is_kept_above_the_limit() {
    let mut source = Source::new(1).await;
    (source.bridge["keptBytes"], source.bridge["whenKeptFull"]) = (json!(0), json!("wait"));
    let fixture = Fixture::running(source.set("value", "payload + 0")).await;
    let mut client = subscriber(&fixture.broker).await;
    source.write(0..1, &["invalid", "1"]).await;

    fixture.set_aside("data", &source.topic.name).await;
    expect(&mut client, &numbers(1)).await;
    fixture.wait_until_running("data").await;
    assert_eq!(fixture.bridges_command(&["dead-letters", "data"]).await["messages"][0]["payloadBytes"], 7);
}
