//! Receivers that disconnect on a line feed in a user property, as MQTT 5.0 section 1.5.4 allows.

use crate::client::{Client, connect, publish};
use crate::message::publish_of;
use crate::steps::{ConnectOptions, Endpoint};
use crate::worlds::tenants::{also, per_run};
use crate::worlds::{World, in_all_worlds};
use tidemill_core::message::rejectable::REJECTIONS_MAX;
use tidemill_core::packet::{PublishPacket, PublishProperties, QoS, Version};

// Stream names are broker-wide, and a stream belongs to one tenant.
also!(in_one_tenant, both_worlds:
    a_stream_counts_the_attempts_of_only_the_rejectable_message,
    a_stream_message_does_not_disconnect_all_members,
);

in_all_worlds!(
    only_the_first_rejectable_message_becomes_a_dead_letter,
    a_retained_message_becomes_a_dead_letter,
    a_message_does_not_disconnect_all_members,
    a_client_that_makes_progress_or_gets_no_properties_loses_nothing,
);

fn plain(payload: &str) -> PublishPacket {
    publish("t", payload.as_bytes(), Some(1))
}

fn rejectable(payload: &str) -> PublishPacket {
    let mut properties = Box::<PublishProperties>::default();
    properties.user_properties.push(("note".into(), "a\nb".into()));
    PublishPacket { properties: Some(properties), ..plain(payload) }
}

async fn resume(world: &World, version: Version) -> Client {
    world.enter(connect(version, "c").persistent(600)).await
}

async fn subscriber(world: &World, client_id: &str, filter: &str) -> Client {
    world.reader(connect(Version::V5, client_id), filter).await
}

async fn expect_dead_letter(collector: &mut Client, payload: &str) {
    let letter = publish_of(&collector.receive().await, Version::V5);
    assert_eq!(letter.payload, payload);
    assert_eq!(letter.properties.unwrap().user_properties[0].1, "a b");
}

/// Receives `payloads` on each of several connections, and acknowledges nothing. Returns the next connection.
async fn reject(world: &World, mut client: Client, version: Version, payloads: &[&str]) -> Client {
    for _ in 0..REJECTIONS_MAX {
        for payload in payloads {
            client.hold(payload).await;
        }
        client.vanish().await;
        client = resume(world, version).await;
    }
    client
}

async fn only_the_first_rejectable_message_becomes_a_dead_letter() {
    for (filter, qos) in [("t", QoS::AtLeastOnce), ("t", QoS::ExactlyOnce), ("$share/g/t", QoS::AtLeastOnce)]
    {
        let world = World::start().await;
        let mut collector = subscriber(&world, "collector", "$dead/#").await;
        let mut client = resume(&world, Version::V5).await;
        client.subscribe(&[(filter, qos)]).await;
        for packet in [plain("1"), rejectable("2"), rejectable("3"), plain("4")] {
            collector.publish_whole(PublishPacket { qos, ..packet }, 1).await;
        }

        let mut client = reject(&world, client, Version::V5, &["1", "2", "3", "4"]).await;

        for payload in ["1", "3", "4"] {
            client.hold(payload).await;
        }
        expect_dead_letter(&mut collector, "2").await;
        let series = "tidemill_queue_dropped_messages_total{reason=\"maxDeliveries\"}";
        assert_eq!(per_run(|| world.counted(series)).await, 1);
    }
}

async fn a_retained_message_becomes_a_dead_letter() {
    let world = World::start().await;
    let mut collector = subscriber(&world, "collector", "$dead/#").await;
    collector.publish_whole(PublishPacket { retain: true, ..rejectable("1") }, 1).await;
    let mut client = resume(&world, Version::V5).await;
    client.ask_for("t").await;

    let mut client = reject(&world, client, Version::V5, &["1"]).await;

    expect_dead_letter(&mut collector, "1").await;
    assert_eq!(client.ping().await, []);
}

async fn a_message_does_not_disconnect_all_members() {
    let world = World::start().await;
    let mut collector = subscriber(&world, "collector", "$dead/#").await;
    let mut member = subscriber(&world, "first", "$share/g/t").await;
    collector.publish_whole(rejectable("1"), 1).await;

    for number in 0..REJECTIONS_MAX {
        member.hold("1").await;
        let next = subscriber(&world, &number.to_string(), "$share/g/t").await;
        std::mem::replace(&mut member, next).vanish().await;
    }

    expect_dead_letter(&mut collector, "1").await;
    assert_eq!(member.ping().await, []);
}

async fn a_client_that_makes_progress_or_gets_no_properties_loses_nothing() {
    let world = World::start().await;
    let mut publisher = Client::connect(world.address(), Version::V5, "publisher").await;
    let mut client = resume(&world, Version::V5).await;
    client.ask_for("t").await;
    let count = usize::from(REJECTIONS_MAX) + 1;
    for packet in std::iter::repeat_n(plain("1"), count).chain([rejectable("2")]) {
        publisher.publish_whole(packet, 1).await;
    }

    for left in (0..count).rev() {
        client.hear("1").await;
        assert_eq!(client.ping().await.len(), left + 1);
        client.vanish().await;
        client = resume(&world, if left > 0 { Version::V5 } else { Version::V3_1_1 }).await;
    }

    reject(&world, client, Version::V3_1_1, &["2"]).await.hear("2").await;
}

async fn stream_world(attempts: u8) -> (World, Client) {
    let world =
        World::start_with(&format!("streams: [{{name: s, filters: [t], maxAttempts: {attempts}}}]")).await;
    let collector = subscriber(&world, "collector", "$dead/#").await;
    (world, collector)
}

async fn a_stream_counts_the_attempts_of_only_the_rejectable_message() {
    let (world, mut collector) = stream_world(REJECTIONS_MAX).await;
    let mut client = resume(&world, Version::V5).await;
    client.ask_for("$stream/s").await;
    for packet in [plain("1"), rejectable("2"), plain("3")] {
        collector.publish_whole(packet, 1).await;
    }

    let mut client = reject(&world, client, Version::V5, &["1", "2", "3"]).await;

    client.hold("1").await;
    client.hold("3").await;
    expect_dead_letter(&mut collector, "2").await;
    let overview =
        world.get_until("/v1/overview", |all| all["drops"][0]["cause"] == "stream_max_attempts").await;
    assert_eq!(overview["drops"][0]["receivers"][0], "$stream/s");
}

async fn a_stream_message_does_not_disconnect_all_members() {
    let (world, mut collector) = stream_world(1).await;
    let mut member = subscriber(&world, "first", "$share/g/$stream/s").await;
    for packet in [plain("1"), rejectable("2")] {
        collector.publish_whole(packet, 1).await;
    }
    member.hear("1").await;
    member.hold("2").await;
    member.ping_once().await;

    member.vanish().await;

    let mut next = subscriber(&world, "second", "$share/g/$stream/s").await;
    expect_dead_letter(&mut collector, "2").await;
    assert_eq!(next.ping().await, []);
}
