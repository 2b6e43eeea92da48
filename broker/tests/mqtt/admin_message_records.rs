//! The records of rejected publishes and of messages that a shared subscription drops.

use crate::client::{Client, connect, publish};
use crate::steps::{ClientSteps, ConnectOptions, Endpoint};
use crate::worlds::{World, in_both_worlds};
use tidemill_core::packet::{Packet, PublishPacket, PublishProperties, Version};

in_both_worlds!(a_rejected_publish_is_reported_with_its_reason);

async fn a_rejected_publish_is_reported_with_its_reason() {
    let world =
        World::start_with("mqtt: {checkPayloadFormat: true}\nlimits: {topicLevels: 2, retainedBytes: 65536}")
            .await;
    let mut client = Client::connect_with(world.address(), connect(Version::V5, "sensor")).await.0;
    let properties = Some(Box::new(PublishProperties { payload_is_utf8: Some(true), ..Default::default() }));

    for (packet, reason) in [
        (publish("a/b/c", b"", Some(1)), "limits.topicLevels"),
        (publish("$SYS/a", b"", Some(1)), "cannot publish to $SYS"),
        (PublishPacket { properties, ..publish("text", b"\xff", Some(1)) }, "mqtt.checkPayloadFormat"),
        (
            PublishPacket { retain: true, ..publish("large", &vec![0; 70_000], Some(1)) },
            "limits.retainedBytes",
        ),
    ] {
        let explain = format!("/v1/explain?client=app&topic={}", packet.topic);
        client.send(Packet::Publish(packet)).await;
        client.receive().await;
        for path in [&explain, "/v1/events?client=sensor"] {
            let found = world.get(path).await.to_string();
            assert!(found.contains(reason), "{reason}: {found}");
        }
    }
}

/// Only a standalone broker keeps the backlog of a shared subscription in memory.
#[tokio::test(flavor = "multi_thread")]
async fn a_full_shared_subscription_reports_its_backlog_and_drops() {
    let world = World::start_with("limits: {mailboxMessages: 1, publisherDelayMs: 0}").await;
    let _member = world.reader(connect(Version::V5, "slow").with_receive_maximum(1), "$share/g/+").await;
    let mut publisher = Client::connect_with(world.address(), connect(Version::V5, "sensor")).await.0;

    let expected = [("a", "unacknowledged"), ("b", "queued"), ("c", "dropped"), ("d", "queued")];
    for (topic, _) in expected {
        publisher.publish_acked(topic, b"", 1).await;
    }

    for (topic, verdict) in expected {
        let found = world.get(&format!("/v1/explain?client=slow&topic={topic}")).await;
        assert_eq!(found["verdict"], verdict, "{found:#}");
    }
    let events = world.get("/v1/events?client=$share/g/%2B").await.to_string();
    assert!(events.contains("shared_backlog_full"), "{events}");
}
