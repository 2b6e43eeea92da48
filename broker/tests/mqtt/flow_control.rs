//! Subscribers pace their publishers for a limited time.

use crate::client::{Client, connect, publish};
use crate::steps::{ClientSteps, ConnectOptions, Endpoint};
use crate::worlds::tenants::{also, session_id};
use crate::worlds::{World, in_all_worlds, until};
use serde_json::Value;
use std::time::Instant;
use tidemill_core::packet::{Connect, Disconnect, Packet, QoS, ReasonCode, Version};

in_all_worlds!(
    a_burst_above_the_limits_waits_for_each_kind_of_subscriber,
    an_offline_session_delays_no_publisher,
    a_shared_subscription_at_qos_0_delays_no_publisher,
    two_clients_that_pause_each_other_do_not_deadlock,
    a_client_receives_its_own_burst_above_the_limits,
    a_throttled_client_gets_pingresp_and_diagnostics_name_the_limit,
);
// These tests check a broker-wide counter or the broker-wide state of flow control.
also!(in_one_tenant, both_worlds:
    a_stalled_subscriber_delays_publishers_once_and_is_disconnected,
    the_last_packets_of_a_paused_client_take_effect,
    the_last_packets_are_discarded_if_the_next_connection_can_be_open,
);

const BURST: u16 = 1_500;

/// The Receive Maximum keeps the messages between brokers within the small limits.
async fn world(delay_ms: u32) -> World {
    let limits = format!("mailboxMessages: 1000, receiveMaximum: 20, publisherDelayMs: {delay_ms}");
    World::start_with(&format!("limits: {{{limits}}}\nsessions: {{queue: {{messages: 1000}}}}")).await
}

async fn subscriber(world: &World, client_id: &str, filter: &str, clean_start: bool) -> Client {
    let connect = Connect { clean_start, ..connect(Version::V3_1_1, client_id) };
    let mut client = world.subscriber_with(connect, filter, QoS::AtLeastOnce).await;
    client.ping().await;
    client
}

async fn send_burst(publisher: &mut Client, prefix: &str) {
    let numbered = |id| Packet::Publish(publish(&format!("{prefix}/{id}"), b"", Some(id)));
    publisher.send_together((1..=BURST).map(numbered)).await;
}

/// Continues a burst until `reader` throttles it, because the whole burst can be in the log before its owner reads it.
/// Returns the number of messages.
async fn send_until_throttled(world: &World, publisher: &mut Client) -> u16 {
    send_burst(publisher, "t").await;
    let path = format!("/v1/clients/{}", session_id("publisher"));
    for id in BURST + 1..=u16::MAX {
        if is_throttled(&world.request("GET", &path, None).await.1, "reader") {
            return id - 1;
        }
        publisher.publish(&format!("t/{id}"), b"", Some(id)).await;
    }
    panic!("the publisher is not throttled");
}

/// Skips PUBACKs.
async fn receive_burst(subscriber: &mut Client, prefix: &str, count: u16) {
    for number in 1..=count {
        let mut packet = subscriber.receive().await;
        while packet.first_byte == 0x40 {
            packet = subscriber.receive().await;
        }
        let (topic, id, _) = packet.message();
        assert_eq!(topic, format!("{prefix}/{number}"));
        subscriber.puback(id.unwrap()).await;
    }
}

async fn receive_pubacks(publisher: &mut Client, count: u16) {
    for id in 1..=count {
        assert_eq!(publisher.receive().await.body, id.to_be_bytes());
    }
}

fn is_throttled(client: &Value, cause: &str) -> bool {
    client["throttledBy"].as_str().is_some_and(|text| text.contains(cause))
}

async fn until_throttled(world: &World, client_id: &str, cause: &str) {
    let path = format!("/v1/clients/{}", session_id(client_id));
    world.get_until(&path, |client| is_throttled(client, cause)).await;
}

async fn a_burst_above_the_limits_waits_for_each_kind_of_subscriber() {
    for (filter, is_clean) in [("t/#", true), ("t/#", false), ("$share/reader/t/#", true)] {
        let world = world(600_000).await;
        let mut reader = subscriber(&world, "reader", filter, is_clean).await;
        let mut publisher = Client::connect(world.address(), Version::V3_1_1, "publisher").await;
        let mut other = Client::connect(world.address(), Version::V3_1_1, "other").await;

        let count = send_until_throttled(&world, &mut publisher).await;

        other.publish("u", b"", Some(1)).await;
        assert_eq!(other.receive().await.first_byte, 0x40, "other topics continue");
        receive_burst(&mut reader, "t", count).await;
        receive_pubacks(&mut publisher, count).await;
    }
}

async fn a_stalled_subscriber_delays_publishers_once_and_is_disconnected() {
    let world = world(200).await;
    let mut stalled = subscriber(&world, "stalled", "t/#", true).await;
    let _persistent = subscriber(&world, "persistent", "t/#", false).await;
    let mut publisher = Client::connect(world.address(), Version::V3_1_1, "publisher").await;

    send_burst(&mut publisher, "t").await;

    receive_pubacks(&mut publisher, BURST).await;
    while stalled.receive_or_end().await.is_some() {}
    assert_eq!(world.counted("tidemill_messages_dropped_total{reason=\"slow_client_closed\"}"), 1);
    until(|| world.all().iter().all(|broker| !broker.data_path().router.flow().is_active())).await;
}

async fn an_offline_session_delays_no_publisher() {
    let world = world(600_000).await;
    let reader = subscriber(&world, "reader", "t/#", false).await;
    let mut publisher = Client::connect(world.address(), Version::V3_1_1, "publisher").await;
    let mut other = Client::connect(world.address(), Version::V3_1_1, "other").await;
    let count = send_until_throttled(&world, &mut publisher).await;
    other.publish("t/0", b"", None).await;
    other.publish("u", b"", Some(1)).await;
    assert_eq!(other.receive().await.first_byte, 0x40, "QoS 0 does not wait");

    drop(reader);

    receive_pubacks(&mut publisher, count).await;
}

async fn two_clients_that_pause_each_other_do_not_deadlock() {
    let world = world(600_000).await;
    let mut one = subscriber(&world, "one", "a/#", true).await;
    let mut two = subscriber(&world, "two", "b/#", true).await;

    tokio::join!(send_burst(&mut one, "b"), send_burst(&mut two, "a"));

    until_throttled(&world, "one", "two").await;
    until_throttled(&world, "two", "one").await;
    tokio::join!(receive_burst(&mut one, "a", BURST), receive_burst(&mut two, "b", BURST));
}

async fn a_client_receives_its_own_burst_above_the_limits() {
    for (filter, is_clean) in [("t/#", true), ("t/#", false), ("$share/g/t/#", true)] {
        let world = world(600_000).await;
        let mut client = subscriber(&world, "both", filter, is_clean).await;

        // More than 1 MiB lie between the paused publish and the first PUBACK.
        let numbered = |id| Packet::Publish(publish(&format!("t/{id}"), &[0; 2_000], Some(id)));
        client.send_together((1..=BURST).map(numbered)).await;

        receive_burst(&mut client, "t", BURST).await;
    }
}

async fn a_throttled_client_gets_pingresp_and_diagnostics_name_the_limit() {
    let world = World::start_with("limits: {publishesPerSecond: 1}").await;
    let mut client = Client::connect(world.address(), Version::V3_1_1, "fast").await;

    client.send_together((0..3_000).map(|_| Packet::Publish(publish("t", b"x", None)))).await;

    assert_eq!(client.ping_once().await, []);
    until_throttled(&world, "fast", "limits.publishesPerSecond").await;
}

/// "device" is paused before a publish to `u/last` and a DISCONNECT. Returns a subscriber of `u/#`, and the other clients.
async fn pause_device(world: &World) -> (Client, [Client; 3]) {
    let reader = subscriber(world, "reader", "t/#", true).await;
    let observer = subscriber(world, "observer", "u/#", true).await;
    let mut publisher = Client::connect(world.address(), Version::V3_1_1, "publisher").await;
    send_burst(&mut publisher, "t").await;
    until(|| world.all().iter().all(|broker| broker.data_path().router.flow().is_active())).await;
    let mut device = world.enter(connect(Version::V3_1_1, "device").with_will("u/will", 0)).await;
    let messages = [publish("t/0", b"", Some(1)), publish("u/last", b"", None)].map(Packet::Publish);
    device
        .send_together(messages.into_iter().chain([Packet::Disconnect(Disconnect::new(ReasonCode::SUCCESS))]))
        .await;
    until_throttled(world, "device", "reader").await;
    (observer, [reader, publisher, device])
}

async fn the_last_packets_of_a_paused_client_take_effect() {
    let world = world(600_000).await;
    let (mut observer, _clients) = pause_device(&world).await;

    let _next = Client::connect(world.address(), Version::V3_1_1, "device").await;

    assert_eq!(observer.receive().await.message().0, "u/last");
    assert_eq!(observer.ping().await, [], "the will is not published");
}

/// A connection whose thread has stalled sees its takeover that late.
async fn the_last_packets_are_discarded_if_the_next_connection_can_be_open() {
    let world = world(600_000).await;
    let (mut observer, _clients) = pause_device(&world).await;
    let device =
        world.all().iter().find_map(|broker| broker.data_path().registry.find(&session_id("device")));

    device.unwrap().take_over(Instant::now());

    assert_eq!(observer.receive().await.message().0, "u/will");
}

async fn a_shared_subscription_at_qos_0_delays_no_publisher() {
    let world = World::start_with("limits: {mailboxMessages: 20, publisherDelayMs: 600000}").await;
    let _member = world.subscriber(Version::V3_1_1, "member", "$share/g/t", QoS::AtMostOnce).await;
    let mut publisher = Client::connect(world.address(), Version::V3_1_1, "publisher").await;
    let payload = vec![0; 100_000];

    // The messages exceed the socket buffers of the member, which does not read.
    for id in 1..=300 {
        publisher.publish_acked("t", &payload, id).await;
    }
}

async fn a_shutdown_delivers_the_qos_0_messages_after_a_paused_publish() {
    let world = world(600_000).await;
    let _reader = subscriber(&world, "reader", "t/#", true).await;
    let mut observer = subscriber(&world, "observer", "u", true).await;
    let mut publisher = Client::connect(world.address(), Version::V3_1_1, "publisher").await;
    send_burst(&mut publisher, "t").await;
    until_throttled(&world, "publisher", "reader").await;
    let mut device = Client::connect(world.address(), Version::V3_1_1, "device").await;
    device.send_together([publish("t/0", b"", Some(1)), publish("u", b"", None)].map(Packet::Publish)).await;
    until_throttled(&world, "device", "reader").await;

    world.restart().await;

    assert_eq!(observer.receive().await.message().0, "u");
}

also!(in_two_tenants, "multi_thread": a_shutdown_delivers_the_qos_0_messages_after_a_paused_publish);
