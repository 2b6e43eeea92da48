//! A scripted remote broker, for behavior that Mosquitto does not have.

use super::*;
use crate::kafka::kafka_bridges::fixture::{LIMIT, numbers};
use bytes::BytesMut;
use tidemill_e2e::wire::{Arrival, Input, Publish, RawPacket, kind, put_ack, put_publish};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

const NEW_SESSION: &[u8] = b"\x20\x02\0\0";
const SESSION_PRESENT: &[u8] = b"\x20\x02\x01\0";
const UNSUPPORTED_VERSION: &[u8] = b"\x20\x02\0\x01";
const RECEIVE_MAXIMUM_1: &[u8] = b"\x20\x06\x01\0\x03\x21\0\x01";

/// The server side of a connection. Its output is written before each read.
struct Remote {
    stream: TcpStream,
    input: Input,
    output: BytesMut,
    level: u8,
}

async fn listen(version: &str) -> (TcpListener, Value) {
    let listener = TcpListener::bind((HOST, 0)).await.unwrap();
    let bridge = bridge(listener.local_addr().unwrap().port(), version);
    (listener, bridge)
}

impl Remote {
    async fn accept(listener: &TcpListener, connack: &[u8]) -> Self {
        let (stream, _) = timeout(LIMIT, listener.accept()).await.unwrap().unwrap();
        stream.set_nodelay(true).unwrap();
        let mut remote = Self { stream, input: Input::default(), output: BytesMut::new(), level: 0 };
        remote.level = remote.read().await.unwrap().body[6];
        remote.stream.write_all(connack).await.unwrap();
        remote
    }

    /// Answers PINGREQ. `None` when the connection is closed.
    async fn read(&mut self) -> Option<RawPacket> {
        loop {
            self.stream.write_all_buf(&mut self.output).await.ok()?;
            match self.input.next_packet() {
                Some(packet) if packet.first_byte == 0xC0 => self.output.extend([0xD0, 0]),
                Some(packet) => return Some(packet),
                None => timeout(LIMIT, self.input.read_some(&mut self.stream)).await.unwrap().ok()?,
            }
        }
    }

    async fn answer_subscribe(&mut self, code: u8) {
        let RawPacket { first_byte, body } = timeout(LIMIT, self.read()).await.unwrap().unwrap();
        assert_eq!(first_byte, 0x82);
        let (v5, v3) = ([0x90, 4, body[0], body[1], 0, code], [0x90, 3, body[0], body[1], code]);
        self.stream.write_all(if self.level == 5 { &v5 } else { &v3 }).await.unwrap();
    }

    fn publish(&mut self, topic: &str, packet_id: u16, payload: &[u8]) {
        let publish = Publish { topic, qos: 1, retain: false, dup: false, packet_id };
        put_publish(&mut self.output, publish, self.level == 5, payload.len());
        self.output.extend_from_slice(payload);
    }

    async fn expect_puback(&mut self, packet_id: u16) {
        let packet = self.read().await.unwrap();
        assert_eq!((packet.kind(), &*packet.body), (kind::PUBACK, &packet_id.to_be_bytes()[..]));
    }

    async fn expect_publish(&mut self, payload: &str) -> Arrival {
        let message = Arrival::parse(self.read().await.unwrap(), self.level == 5).unwrap();
        assert_eq!(message.payload, payload);
        message
    }
}

#[tokio::test]
async fn a_saturated_bridge_obeys_the_receive_maximum_and_recovers_from_a_missing_puback() {
    let (listener, mut bridge) = listen("5").await;
    bridge["mqtt"]["keepAlive"] = "5s".into();
    let local = Fixture::start(&[bridge]).await;
    let mut remote = Remote::accept(&listener, RECEIVE_MAXIMUM_1).await;
    remote.answer_subscribe(1).await;
    let mut here = local.client("publisher").await;
    for (id, number) in (1..).zip(numbers(50)) {
        here.publish("up", number.as_bytes(), Some(id)).await;
    }
    for number in numbers(50) {
        let message = remote.expect_publish(&number).await;
        // A second PUBLISH would arrive among these PUBACKs.
        (1..=200).for_each(|id| remote.publish("down", id, &[0; 4_000]));
        for id in 1..=200 {
            remote.expect_puback(id).await;
        }
        if number == "25" {
            assert!(timeout(LIMIT, remote.read()).await.unwrap().is_none());
            remote = Remote::accept(&listener, RECEIVE_MAXIMUM_1).await;
            // The session that is present can be from before the subscription.
            remote.answer_subscribe(1).await;
            assert_eq!(remote.expect_publish(&number).await, Arrival { dup: true, ..message.clone() });
        }
        put_ack(&mut remote.output, 0x40, message.packet_id);
    }
    remote.stream.write_all_buf(&mut remote.output).await.unwrap();
    local.wait_until_running(NAME).await;
    local.wait_for_metric(NAME, "received_total", |count| count == 10_000.0).await;
}

#[tokio::test]
async fn a_slow_inbound_message_before_the_suback_does_not_end_the_connection() {
    let (listener, mut bridge) = listen("5").await;
    bridge["mqtt"]["keepAlive"] = "1s".into();
    let _local = Fixture::start(&[bridge]).await;
    let mut remote = Remote::accept(&listener, RECEIVE_MAXIMUM_1).await;
    remote.publish("down", 1, b"1");
    // The link transfers the 12 bytes in more than the timeout of 5 s.
    for byte in remote.output.split() {
        tokio::time::sleep(std::time::Duration::from_millis(600)).await;
        remote.stream.write_u8(byte).await.unwrap();
    }
    remote.answer_subscribe(1).await;
    remote.expect_puback(1).await;
}

#[tokio::test]
async fn a_full_inbound_queue_acknowledges_a_prefix_and_reconnects() {
    // The full buffer of a second bridge blocks the inbound messages.
    let ((listener, bridge), (_silent, mut blocker)) = (listen("3.1.1").await, listen("5").await);
    (blocker["name"], blocker["out"], blocker["in"]) = ("blocker".into(), json!([route("down")]), json!([]));
    blocker["buffer"] = json!({"bytes": 16 << 20});
    let local = Fixture::start(&[bridge.clone(), blocker.clone()]).await;
    let mut remote = Remote::accept(&listener, NEW_SESSION).await;
    remote.answer_subscribe(1).await;
    let payload = vec![0; 500_000];
    (1..=40).for_each(|id| remote.publish("down", id, &payload));
    remote.stream.write_all_buf(&mut remote.output).await.unwrap();
    local
        .wait_for("blocker", |status| status.last_error.iter().any(|error| error.reason.contains("full")))
        .await;
    for id in 41..=300 {
        remote.publish("down", id, &payload);
        remote.stream.write_all_buf(&mut remote.output).await.unwrap();
    }

    blocker["out"][0]["paused"] = true.into();
    local.set_bridges(&[bridge, blocker]);
    let mut count = 0_u16;
    while let Some(packet) = remote.read().await.filter(|packet| packet.kind() == kind::PUBACK) {
        count += 1;
        assert_eq!(*packet.body, count.to_be_bytes());
    }
    drop(remote);
    assert!((100..200).contains(&count), "{count}");
    wait_for_error(&local, "the inbound queue was full").await;
    local.wait_for_metric(NAME, "received_total", |received| received == f64::from(count)).await;
    Remote::accept(&listener, SESSION_PRESENT).await;
}

#[tokio::test]
async fn a_refused_bridge_bit_is_omitted_unless_routes_overlap() {
    let (listener, mut bridge) = listen("3.1.1").await;
    bridge["mqtt"]["keepAlive"] = "2s".into();
    let local = Fixture::start(&[bridge.clone()]).await;
    assert_eq!(Remote::accept(&listener, UNSUPPORTED_VERSION).await.level, 0x84);
    let mut remote = Remote::accept(&listener, NEW_SESSION).await;
    assert_eq!(remote.level, 4);
    remote.answer_subscribe(0x80).await;
    wait_for_error(&local, "rejected the subscription to down/#").await;
    remote.answer_subscribe(1).await;
    local.wait_until_running(NAME).await;

    bridge["in"] = json!([route("+/a")]);
    local.set_bridges(&[bridge]);
    assert_eq!(remote.read().await.unwrap().first_byte, 0xE0);
    drop(remote);
    Remote::accept(&listener, UNSUPPORTED_VERSION).await;
    wait_for_error(&local, "out[0] and in[0] overlap").await;
}

#[tokio::test]
async fn invalid_and_unrouted_messages_are_acknowledged_and_not_published() {
    let (listener, bridge) = listen("3.1.1").await;
    let local = Fixture::start(&[bridge]).await;
    let mut here = subscriber(local.broker.mqtt(), "#").await;
    let mut remote = Remote::accept(&listener, NEW_SESSION).await;
    remote.answer_subscribe(1).await;
    for (id, topic) in (1..).zip(["other", "down/+", &"down/".repeat(2_000), "down"]) {
        remote.publish(topic, id, b"1");
    }
    for id in 1..=4 {
        remote.expect_puback(id).await;
    }
    assert_eq!(next(&mut here).await, "down 1");
    local.wait_for_metric(NAME, "dead_letters_total", |count| count == 2.0).await;
}

#[tokio::test]
async fn a_crash_before_connack_renews_the_subscriptions() {
    let (listener, bridge) = listen("3.1.1").await;
    let mut local = Fixture::start(&[bridge]).await;
    let mut remote = Remote::accept(&listener, NEW_SESSION).await;
    remote.answer_subscribe(1).await;
    local.wait_until_running(NAME).await;
    drop(remote);
    // This CONNECT could have created a new session.
    let _unanswered = Remote::accept(&listener, b"").await;
    local.broker.kill_and_restart().await.unwrap();
    Remote::accept(&listener, SESSION_PRESENT).await.answer_subscribe(1).await;
}

#[tokio::test]
async fn three_closes_on_one_message_make_a_dead_letter() {
    let (listener, mut bridge) = listen("3.1.1").await;
    (bridge["mqtt"]["onDenied"], bridge["in"]) = ("deadLetter".into(), json!([]));
    let local = Fixture::start(&[bridge]).await;
    let mut here = subscriber(local.broker.mqtt(), "$dead/#").await;
    send(&mut here, "up", "denied").await;
    for _ in 0..3 {
        Remote::accept(&listener, SESSION_PRESENT).await.expect_publish("denied").await;
    }
    assert_eq!(next(&mut here).await, "$dead/bridge/hub denied");
    send(&mut here, "up", "next").await;
    Remote::accept(&listener, SESSION_PRESENT).await.expect_publish("next").await;
}

#[tokio::test]
async fn bridge_bit_allows_overlapping_routes_without_a_loop() {
    for mode in ["optional", "never"] {
        let (listener, mut bridge) = listen("3.1.1").await;
        (bridge["mqtt"]["bridgeBit"], bridge["in"]) = (mode.into(), json!([route("up/#")]));
        let local = Fixture::start(&[bridge]).await;
        let mut here = subscriber(local.broker.mqtt(), "#").await;
        if mode == "optional" {
            assert_eq!(Remote::accept(&listener, UNSUPPORTED_VERSION).await.level, 0x84);
        }
        let mut remote = Remote::accept(&listener, NEW_SESSION).await;
        assert_eq!(remote.level, 4);
        remote.answer_subscribe(1).await;

        remote.publish("up", 1, b"inbound");
        remote.expect_puback(1).await;
        assert_eq!(next(&mut here).await, "up inbound");
        send(&mut here, "up", "outbound").await;
        remote.expect_publish("outbound").await;
    }
}

#[tokio::test]
async fn the_local_state_topic_follows_the_connection() {
    const TOPIC: &str = "$SYS/broker/connection/hub/state";
    let (listener, mut bridge) = listen("3.1.1").await;
    (bridge["mqtt"]["localStateTopic"], bridge["in"]) = (TOPIC.into(), json!([]));
    let mut local = Fixture::start(&[bridge]).await;
    let wait_for = async |local: &Fixture, value: u8| {
        let mut here = subscriber(local.broker.mqtt(), TOPIC).await;
        while next(&mut here).await != format!("{TOPIC} {value} retained") {}
    };
    wait_for(&local, 0).await;

    for end in ["close", "crash", "removal"] {
        let remote = Remote::accept(&listener, NEW_SESSION).await;
        wait_for(&local, 1).await;
        match end {
            "close" => drop(remote),
            "crash" => {
                local.broker.kill_and_restart().await.unwrap();
            }
            _ => local.set_bridges(&[]),
        }
        wait_for(&local, 0).await;
    }
}
