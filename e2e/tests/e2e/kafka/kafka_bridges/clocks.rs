//! Bridges on a standalone broker whose system clock is wrong or is corrected.

use super::fixture::{Fixture, bridge, buffered, exactly_once, now_ms, numbers, send, send_numbers};
use super::topic::Topic;
use crate::processes::processes_clock::{restart_with_clock, set_clock};
use serde_json::json;
use tempfile::TempDir;

const NAMES: [&str; 3] = ["direct", "buffered", "once"];

/// Starts one outbound bridge of each kind. The bridge `back` reads the topic of the first one.
async fn start(clock_offset: &str, producer: &str) -> (Fixture, [Topic; 3], TempDir) {
    let topics = [Topic::new(1).await, Topic::new(1).await, Topic::new(1).await];
    let back = json!({
        "name": "back",
        "kafka": {"bootstrapServers": topics[0].servers},
        "in": [{"from": topics[0].name, "topic": "back", "start": "earliest", "expiry": "10m"}],
    });
    let mut bridges = [
        bridge(NAMES[0], &topics[0]),
        buffered(NAMES[1], &topics[1]),
        exactly_once(NAMES[2], &topics[2]),
        back,
    ];
    for bridge in &mut bridges[..2] {
        bridge["kafka"]["producer"] = producer.into();
    }
    let (mut fixture, folder) = (Fixture::start(&bridges).await, tempfile::tempdir().unwrap());
    set_clock(&folder.path().join("clock"), clock_offset);
    restart_with_clock(&mut fixture.broker, &folder.path().join("clock")).await;
    (fixture, topics, folder)
}

async fn assert_recent(topic: &Topic) {
    let now_ms = now_ms();
    for record in topic.records().await {
        assert!(record.timestamp_ms.abs_diff(now_ms) < 600_000, "{record:?} at {now_ms}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn timestamps_and_inbound_expiry_follow_a_corrected_clock() {
    for offset in ["-2d", "+30m"] {
        let (mut fixture, topics, folder) = start(offset, "native").await;
        set_clock(&folder.path().join("clock"), "+0");
        fixture.broker.wait_until_logged("clock was stepped", 1).await.unwrap();

        let mut client = fixture.client("pump").await;
        for (name, topic) in NAMES.iter().zip(&topics) {
            send(&mut client, name, "1").await;
            topic.values_through("1").await;
            assert_recent(topic).await;
        }
        fixture.wait_for_metric("back", "received_total", |count| count == 1.0).await;
        fixture.broker.wait_until_healthy().await.unwrap();
        // libfaketime removes its shared memory only at a normal exit.
        fixture.broker.terminate().await.unwrap();
    }
}

/// Only the broker has the wrong time here. librdkafka has the correct time.
/// The native producer uses the clock of the broker, so `kafka_producer` tests it with old records.
#[tokio::test(flavor = "multi_thread")]
async fn later_records_get_the_current_time_after_kafka_rejects_a_timestamp() {
    let (mut fixture, topics, _folder) = start("-2d", "librdkafka").await;
    let mut client = fixture.client("pump").await;
    for (name, topic) in NAMES.iter().zip(&topics) {
        topic.set("message.timestamp.before.max.ms", "3600000").await;
        send_numbers(&mut client, name, 1..=20).await;
        assert_eq!(topic.values_through("20").await, numbers(20));
        assert_recent(topic).await;
    }
    fixture.broker.terminate().await.unwrap();
}
