//! Records above `socket.request.max.bytes`. Kafka closes the connection and returns no error.

use super::fixture::{Fixture, bridge, buffered, exactly_once, send};
use super::topic::Topic;
use serde_json::{Value, json};
use tidemill_e2e::kafka::{KafkaCluster, Settings};

/// Returns a broker that has received a large message between two small ones.
async fn send_large(bridge: Value) -> Fixture {
    let fixture = Fixture::running(&[bridge]).await;
    let mut client = fixture.client("pump").await;
    send(&mut client, "data", "1").await;
    client.publish("data/large", &vec![b' '; 1_047_000], Some(1)).await;
    client.receive().await;
    send(&mut client, "data", "2").await;
    fixture
}

#[tokio::test]
async fn a_record_above_the_request_limit_becomes_a_dead_letter() {
    let properties = vec!["socket.request.max.bytes=1046528".into()];
    let kafka = KafkaCluster::start(Settings { properties, ..Settings::default() }).await.unwrap();
    let (limit, librdkafka) =
        (json!({"client": {"message.max.bytes": "1000000"}}), json!({"producer": "librdkafka"}));
    for (kind, mut settings, reason) in [
        (bridge as fn(&str, &Topic) -> Value, json!({}), "closes the connection for this record of 1047"),
        (buffered, json!({}), "closes the connection for this record of 1047"),
        (exactly_once, limit, "kafka.client.message.max.bytes is 1000000"),
        (exactly_once, json!({}), "set aside"),
        (buffered, librdkafka, "set aside"),
    ] {
        let topic = Topic::missing(kafka.bootstrap_servers());
        topic.create(1).await;
        let mut bridge = kind("data", &topic);
        settings["bootstrapServers"] = topic.servers.clone().into();
        bridge["kafka"] = settings;
        if let Some(buffer) = bridge.get_mut("buffer") {
            *buffer = json!({});
        }
        let fixture = send_large(bridge).await;
        if reason == "set aside" {
            fixture.set_aside("data", "data/large").await;
        }

        assert_eq!(topic.values_through("2").await, ["1", "2"]);
        fixture.wait_until_running("data").await;
        let kept = fixture.bridges_command(&["dead-letters", "data"]).await;
        assert!(kept["messages"][0]["reason"].as_str().unwrap().contains(reason), "{kept}");
    }
}
