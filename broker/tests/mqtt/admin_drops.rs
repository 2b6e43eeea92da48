//! Every acknowledged message is delivered, is waiting, or is counted with a cause, on one broker and on three.

use crate::client::{Client, connect};
use crate::steps::{ClientSteps, Endpoint};
use crate::worlds::{World, in_both_worlds};
use serde_json::{Value, json};
use std::num::{NonZeroU16, NonZeroU32};
use tidemill_core::packet::{Connect, Version};
use tidemill_testkit::balance::{Balance, drops};

in_both_worlds!(
    full_and_deleted_queues_are_balanced,
    an_expired_session_is_balanced,
    a_full_mailbox_is_balanced_after_the_client_has_left,
    clean_sessions_are_balanced,
);

const MESSAGES: u64 = 20;
const DISCONNECT: [u8; 2] = [0xE0, 0];

fn clean(id: &str) -> Connect {
    Connect { receive_maximum: NonZeroU16::new(2), ..connect(Version::V5, id) }
}

fn persistent(id: &str, expiry_secs: u32) -> Connect {
    Connect { clean_start: false, session_expiry_secs: Some(expiry_secs), ..clean(id) }
}

/// Returns when all messages have reached their mailboxes and queues.
async fn publish(world: &World) {
    let mut publisher = Client::connect(world.address(), Version::V5, "publisher").await;
    for number in 0..MESSAGES {
        publisher.publish_acked("t", &[number as u8; 200], 1).await;
    }
    publisher.ping().await;
}

async fn acknowledge(client: &mut Client, messages: u64) {
    for _ in 0..messages {
        client.receive_acked().await;
    }
    client.ping_once().await;
}

/// Waits until the balance holds with the drops `by_cause`. Returns their documents.
async fn audit(world: &World, receivers: u64, delivered: u64, by_cause: Value) -> Value {
    let is_balanced = |overview: &Value| {
        let brokers = overview["brokers"].as_array().unwrap().iter();
        let waiting = brokers.map(|broker| broker["gauges"]["backlog"].as_u64().unwrap()).sum();
        let balance = Balance { due: receivers * MESSAGES, delivered, waiting, dropped: drops(overview) };
        balance.check().is_ok() && json!(balance.dropped) == by_cause
    };
    let overview = world.get_until("/v1/overview", is_balanced).await;
    for (cause, count) in drops(&overview) {
        let series = format!("tidemill_acknowledged_messages_dropped_total{{reason={cause:?}}}");
        assert_eq!(world.counted(&series), count);
    }
    overview["drops"].clone()
}

async fn full_and_deleted_queues_are_balanced() {
    let world = World::start_with("sessions: {queue: {messages: 15}}").await;
    for id in ["offline", "returns", "deleted", "replaced"] {
        world.reader(persistent(id, 600), "t").await.disconnect().await;
        world.until_offline(id).await;
    }
    publish(&world).await;

    let _replaced = Client::connect_with(world.address(), clean("replaced")).await;
    world.request("DELETE", "/v1/sessions/deleted", None).await;
    let mut returns = Client::connect_with(world.address(), persistent("returns", 600)).await.0;
    acknowledge(&mut returns, 15).await;

    let found = audit(&world, 4, 15, json!({"messages": 20, "session_ended": 30})).await;
    assert_eq!(json!([found[0]["expected"], found[1]["expected"]]), json!([false, true]));
}

async fn an_expired_session_is_balanced() {
    let world = World::start().await;
    let mut client = world.reader(persistent("c", 1), "t").await;
    publish(&world).await;
    acknowledge(&mut client, 3).await;
    drop(client);

    audit(&world, 1, 3, json!({"session_expired": 17})).await;
}

async fn a_full_mailbox_is_balanced_after_the_client_has_left() {
    let world = World::start_with("limits: {inFlight: 2, mailboxMessages: 17, publisherDelayMs: 0}").await;
    let slow = world.reader(connect(Version::V3_1_1, "slow"), "t").await;
    let _closed = world.reader(clean("closed"), "t").await;
    publish(&world).await;
    drop(slow);

    let by_cause = json!({"slow_client_closed": 2, "connection_closed": 38});
    let receivers = audit(&world, 2, 0, by_cause).await[0]["receivers"].to_string();
    assert!(receivers.contains("slow") && receivers.contains("closed"), "{receivers}");
}

async fn clean_sessions_are_balanced() {
    let world = World::start().await;
    let mut leaves = world.reader(clean("leaves"), "t").await;
    let small = Connect { maximum_packet_bytes: NonZeroU32::new(150), ..clean("small") };
    let mut small = world.reader(small, "+").await;
    small.publish("qos0", &[0; 200], None).await;
    publish(&world).await;
    acknowledge(&mut leaves, 3).await;
    leaves.send_raw(&DISCONNECT).await;

    audit(&world, 2, 3, json!({"larger_than_client_accepts": 20, "session_ended": 15, "unacknowledged": 2}))
        .await;
}

/// In a cluster, each shared subscription has a queue, which outlasts its members.
#[tokio::test(flavor = "multi_thread")]
async fn a_shared_subscription_is_balanced_after_its_last_member_has_left() {
    let world = World::start().await;
    let member = world.reader(clean("member"), "$share/g/t").await;
    publish(&world).await;
    drop(member);

    audit(&world, 1, 0, json!({"no_shared_member": 20})).await;
}
