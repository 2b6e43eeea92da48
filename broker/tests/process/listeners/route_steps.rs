//! Expressions and inline schemas on an MQTT bridge.

use super::http_bridges::publish;
use super::site::Site;
use crate::client::connect;
use crate::message::Seen;
use crate::steps::Endpoint;
use serde_json::json;
use tidemill_core::packet::Version;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_mqtt_bridge_converts_messages_in_both_directions() {
    let hub = Site::start("").await;
    let schema = json!({"format": "protobuf", "schema": "message M { repeated int32 n = 1; }"});
    let route = |from: &str| {
        json!([{
            "filter": from, "topic": format!("{from}/${{item}}"),
            "decode": schema, "when": "!(9 in payload.n)", "each": "payload.n", "value": "item * 10",
        }])
    };
    let mqtt = json!({"url": format!("mqtt://{}", hub.addresses[0]), "clientId": "b"});
    let bridge = json!({"name": "b", "mqtt": mqtt, "out": route("up"), "in": route("down")});
    let site = Site::start(&format!("bridges: [{bridge}]")).await;
    site.until_shown("/v1/bridges", "running").await;

    for (from, to, topic) in [(&site, &hub, "up"), (&hub, &site, "down")] {
        let mut client = to.reader(connect(Version::V5, "reader"), &format!("{topic}/+")).await;
        publish(from, topic, &["\x08\x01\x08\x02", "\x08\x09", "", "\x08", "\x08\x03"]).await;
        for number in 1..=3 {
            let seen = Seen::of(&client.receive().await, Version::V5);
            assert_eq!((seen.topic, seen.payload), (format!("{topic}/{number}"), format!("{number}0")));
        }
    }
    for (metric, count) in [("filtered_total", 4), ("dead_letters_total", 2), ("backlog_messages", 0)] {
        site.until_counted(&format!("bridge_{metric}{{bridge=\"b\"}}"), count).await;
    }
    let (code, output) =
        site.folder.run(r#"check-bridge b --config config --topic up --payload {"n":[4,5]}"#, "").await;
    assert!(code == 0 && output.contains("value: 40\ntopic: up/5"), "{output}");
}
