//! Expressions in the routes of a Kafka bridge.

use super::fixture::{Fixture, bridge, buffered, exactly_once, numbers, puback, send};
use super::inbound::source::{Source, clean_subscriber, expect, subscriber};
use super::topic::Topic;
use serde_json::json;

#[tokio::test]
async fn each_kind_of_bridge_writes_all_items_of_a_message_or_none() {
    for kind in [bridge, buffered, exactly_once] {
        let topic = Topic::new(1).await;
        topic.set("max.message.bytes", "2000").await;
        let mut bridge = kind("data", &topic);
        bridge["kafka"]["compression"] = json!("none");
        bridge["out"] = json!([
            {"filter": "data", "topic": topic.name, "when": "type(payload) == list", "each": "payload"},
            {"filter": "data", "topic": topic.name, "when": "payload > 0", "value": "payload + 1"},
        ]);
        let fixture = Fixture::running(&[bridge]).await;
        let (mut client, mut letters) =
            (fixture.client("pump").await, clean_subscriber(&fixture.broker, "$dead/#").await);

        for invalid in ["on".to_owned(), json!([9, "x".repeat(3_000)]).to_string()] {
            client.publish("data", invalid.as_bytes(), Some(1)).await;
            puback(&mut client).await;
            expect(&mut letters, &[invalid]).await;
        }
        for payload in ["[1, 2]", "0", "[]", "2"] {
            send(&mut client, "data", payload).await;
        }

        assert_eq!(topic.values_through("3").await, numbers(3));
        fixture.wait_for_metric("data", "filtered_total", |count| count >= 2.0).await;
    }
}

#[tokio::test]
async fn each_kind_of_bridge_has_the_time_address_and_id_of_the_publish_also_after_a_resend() {
    for kind in [bridge, buffered, exactly_once] {
        let topic = Topic::new(1).await;
        let mut bridge = kind("data", &topic);
        let value = "[(receivedAt - timestamp(0)).getMilliseconds(), clientAddress, messageId, payload.t]";
        bridge["out"] = json!([{"filter": "data", "topic": topic.name, "value": value}]);
        let fixture = Fixture::running(std::slice::from_ref(&bridge)).await;
        let mut client = fixture.client("pump").await;
        send(&mut client, "data", r#"{"t": 1}"#).await;
        client.publish("data", b"{}", Some(1)).await;
        puback(&mut client).await;
        fixture.wait_for_metric("data", "dead_letters_total", |count| count == 1.0).await;

        bridge["out"][0]["value"] = value.replace("payload.t", "1").into();
        fixture.set_bridges(&[bridge]);
        fixture.wait_for_resend().await;
        fixture.wait_for_metric("data", "sent_total", |count| count == 2.0).await;

        let records = topic.records().await;
        for record in &records {
            let expected = json!([record.timestamp_ms, "127.0.0.1", record.headers["mqtt-message-id"], 1]);
            assert_eq!(record.text(), expected.to_string());
            assert!(record.headers.keys().all(|name| !name.starts_with('$')), "{record:?}");
        }
        assert_ne!(records[0].headers["mqtt-message-id"], records[1].headers["mqtt-message-id"]);
    }
}

#[tokio::test]
async fn an_inbound_record_is_split_and_its_dead_letter_is_resent_after_an_edit() {
    let mut source = Source::of(Topic::new(1).await);
    source.set("when", "key == '0' && text != 'skip'");
    let fixture = Fixture::running(source.set("each", "payload")).await;
    let mut client = subscriber(&fixture.broker).await;

    source.write(0..1, &["[1, 2]", "4", "[3]", "skip"]).await;
    expect(&mut client, &numbers(3)).await;
    source.wait_for_group_offset(4).await;

    fixture.set_bridges(source.set("each", "[payload, payload + 1]"));
    fixture.wait_for_resend().await;
    expect(&mut client, &["4", "5"]).await;
}
