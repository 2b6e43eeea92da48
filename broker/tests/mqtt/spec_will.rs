//! Wills: when they are published and when not (MQTT 5.0 sections 3.1.2.5, 3.1.3.2 and 3.14.4), over real sockets.

use crate::client::{Client, connect, will};
use crate::steps::{ClientSteps, ConnectOptions, Endpoint};
use crate::worlds::tenants::once;
use crate::worlds::{World, in_all_worlds};
use tidemill_core::packet::{Connect, QoS, ReasonCode, Version};

/// A 5.0 client with a will on `topic` and a session that outlives the connection.
fn with_will(topic: &str, delay_secs: u32, session_expiry_secs: u32) -> Connect {
    let session_expiry_secs = Some(session_expiry_secs).filter(|secs| *secs > 0);
    let connect = connect(Version::V5, "willing").with_will(topic, delay_secs);
    Connect { clean_start: false, session_expiry_secs, ..connect }
}

async fn watcher(broker: &World) -> Client {
    broker.subscriber(Version::V3_1_1, "watcher", "will/#", QoS::AtMostOnce).await
}

/// MQTT-3.1.3-9 with section 3.1.2.5: the session ends with the connection, so the broker does not wait for the delay.
async fn a_will_delay_ends_with_the_session() {
    let broker = World::start().await;
    let mut watcher = watcher(&broker).await;
    drop(broker.enter(with_will("will/clean", 3_600, 0)).await);
    assert_eq!(watcher.receive().await.message().0, "will/clean");

    let (mut ends, _) = Client::connect_with(broker.address(), with_will("will/ends", 3_600, 3_600)).await;
    // Reason code 0x04, and a session expiry of 0.
    ends.send_raw(b"\xe0\x07\x04\x05\x11\0\0\0\0").await;
    assert_eq!(watcher.receive().await.message().0, "will/ends");

    drop(broker.enter(with_will("will/short", 3_600, 1)).await);
    assert_eq!(watcher.receive().await.message().0, "will/short");
}

/// MQTT 5.0 section 3.1.3.2.2: the will is published after its delay.
async fn a_will_is_published_after_its_delay() {
    let broker = World::start().await;
    let mut watcher = watcher(&broker).await;

    let (client, _) = Client::connect_with(broker.address(), with_will("will/late", 1, 3_600)).await;
    let connected = std::time::Instant::now();
    drop(client);

    assert_eq!(watcher.receive().await.message().0, "will/late");
    // Only a lower limit, because a busy machine can make the will later but not earlier.
    assert!(connected.elapsed().as_millis() >= 500, "published after {:?}", connected.elapsed());
}

/// MQTT-3.1.4-3 with section 3.1.3.2.2: the old will is published when the old connection closes. With a delay it is
/// published only if the new connection does not resume the session. The new will is not published.
async fn a_takeover_publishes_the_old_will_unless_its_delay_runs_into_the_resumed_session() {
    let broker = World::start().await;
    let mut watcher = watcher(&broker).await;
    let (mut first, _) = Client::connect_with(broker.address(), with_will("will/1", 0, 3_600)).await;
    let (mut second, _) = Client::connect_with(broker.address(), with_will("will/2", 60, 3_600)).await;
    assert_eq!(first.disconnect_reason().await, 0x8E);
    assert_eq!(watcher.receive().await.message().0, "will/1");

    let (mut third, _) = Client::connect_with(broker.address(), with_will("will/3", 60, 3_600)).await;
    assert_eq!(second.disconnect_reason().await, 0x8E);
    let mut anew = with_will("will/4", 60, 3_600);
    anew.clean_start = true;
    let (_fourth, _) = Client::connect_with(broker.address(), anew).await;
    assert_eq!(third.disconnect_reason().await, 0x8E);

    assert_eq!(watcher.receive().await.message().0, "will/3", "will/2 was called off");
    assert_eq!(watcher.ping().await, []);
}

/// MQTT-3.1.2-8, MQTT-3.14.4-3: applies to a client that violates the protocol, and to every DISCONNECT with a reason
/// code other than normal disconnection.
async fn a_protocol_error_and_any_failing_disconnect_publish_the_will() {
    let broker = World::start().await;
    let mut watcher = watcher(&broker).await;
    let ends: [(&str, &[u8]); 4] = [
        ("will/second-connect", b"\x10\x0e\0\x04MQTT\x05\x02\0\x3c\0\0\x01c"),
        ("will/alias", b"\x30\x07\0\0\x03\x23\0\x01m"),
        ("will/too-large", b"\x30\xff\xff\xff\x7f"),
        ("will/quota", b"\xe0\x01\x97"),
    ];

    for (topic, bytes) in ends {
        let (mut client, _) = Client::connect_with(broker.address(), with_will(topic, 0, 0)).await;
        client.send_raw(bytes).await;
        assert_eq!(watcher.receive().await.message().0, topic);
    }
}

/// This broker deviates from the standard here: docs/decisions/0009-delay-wills-when-broker-disconnects.md.
async fn a_will_is_called_off_when_a_client_that_the_broker_closed_comes_back() {
    let broker = World::start().await;
    let (mut client, _) = Client::connect_with(broker.address(), with_will("will/called-off", 0, 0)).await;
    once(|| broker.all()[0].data_path().registry.close_all(ReasonCode::SERVER_SHUTTING_DOWN)).await;
    assert_eq!(client.disconnect_reason().await, 0x8B);
    broker.until_gone("willing").await;

    let mut watcher = watcher(&broker).await;

    let mut back = with_will("will/back", 0, 0);
    back.clean_start = true;
    drop(broker.enter(back).await);

    assert_eq!(watcher.receive().await.message().0, "will/back");
    assert_eq!(watcher.ping().await, []);
}

async fn the_will_is_published_on_an_abnormal_end_and_on_0x04_but_not_on_a_normal_one() {
    let broker = World::start().await;
    let mut watcher = broker.subscriber(Version::V3_1_1, "watcher", "will/#", QoS::AtLeastOnce).await;
    let with_will = |topic: &str| connect(Version::V5, topic).with_will(topic, 0);

    let (mut normal, _) = Client::connect_with(broker.address(), with_will("will/normal")).await;
    normal.disconnect().await;
    let (mut asking, _) = Client::connect_with(broker.address(), with_will("will/asked")).await;
    asking.send_raw(&[0xE0, 1, 4]).await;
    assert_eq!(asking.receive_or_end().await, None);
    assert_eq!(watcher.receive().await.message().0, "will/asked");
    drop(broker.enter(with_will("will/lost")).await);
    assert_eq!(watcher.receive().await.message().0, "will/lost");
    let (mut bad, _) = Client::connect_with(broker.address(), with_will("will/malformed")).await;
    bad.send_raw(&[0xFF, 0]).await;
    assert_eq!(watcher.receive().await.message().0, "will/malformed");
}

async fn a_will_with_a_delay_is_cancelled_by_a_reconnect_and_published_by_a_clean_start() {
    let broker = World::start().await;
    let mut watcher = watcher(&broker).await;
    let session = |clean_start, topic: Option<&str>| {
        let will = topic.and_then(|topic| will(topic, 3_600));
        Connect { clean_start, will, ..connect(Version::V5, "delayed").persistent(3_600) }
    };

    drop(broker.enter(session(true, Some("will/cancelled"))).await);
    broker.until_gone("delayed").await;
    drop(broker.attach(session(false, Some("will/clean")), true).await);
    broker.until_gone("delayed").await;
    let (_third, connack) = Client::connect_with(broker.address(), session(true, None)).await;

    assert_eq!(connack.body[0], 0);
    assert_eq!(watcher.receive().await.message().0, "will/clean");
}

/// An empty user property takes 5 bytes in CONNECT, but 64 bytes of the broker's memory while the client is connected.
async fn a_will_that_would_take_far_more_memory_than_its_packet_had_bytes_is_refused() {
    let broker = World::start().await;
    for (count, reason) in [(1_000, 0x00), (40_000, 0x97)] {
        let mut connect = with_will("will/large", 0, 0);
        let will = connect.will.as_mut().unwrap();
        let properties = will.properties.get_or_insert_default();
        properties.user_properties = (0..count).map(|_| ("".into(), "".into())).collect();

        let (_client, connack) = Client::connect_with(broker.address(), connect).await;

        assert_eq!(connack.body[1], reason, "{count} user properties");
    }
}

async fn a_silent_client_is_closed_after_its_keep_alive_with_0x8d_and_its_will_is_published() {
    let broker = World::start().await;
    let mut watcher = watcher(&broker).await;
    let silent = Connect { keep_alive_secs: 1, ..connect(Version::V5, "silent").with_will("will/silent", 0) };

    let (mut silent, _) = Client::connect_with(broker.address(), silent).await;

    assert_eq!(silent.disconnect_reason().await, 0x8D);
    assert_eq!(watcher.receive().await.message().0, "will/silent");
}

in_all_worlds!(
    a_will_is_called_off_when_a_client_that_the_broker_closed_comes_back,
    a_will_delay_ends_with_the_session,
    a_will_is_published_after_its_delay,
    a_takeover_publishes_the_old_will_unless_its_delay_runs_into_the_resumed_session,
    a_protocol_error_and_any_failing_disconnect_publish_the_will,
    the_will_is_published_on_an_abnormal_end_and_on_0x04_but_not_on_a_normal_one,
    a_will_with_a_delay_is_cancelled_by_a_reconnect_and_published_by_a_clean_start,
    a_will_that_would_take_far_more_memory_than_its_packet_had_bytes_is_refused,
    a_silent_client_is_closed_after_its_keep_alive_with_0x8d_and_its_will_is_published,
);
