//! Packets that arrive in one read have the same effect as packets that arrive separately.

use crate::broker::Broker;
use crate::client::{Client, Received, publish};
use crate::steps::Endpoint;
use crate::worlds::tenants::{also, mapped_filter, once};
use std::sync::atomic::Ordering;
use tidemill_core::member::MemberId;
use tidemill_core::packet::{Packet, QoS, Version};
use tidemill_core::routes::{LiveClass, LiveRoute};

/// A publisher, and a subscriber of `t/#`.
async fn pair(broker: &Broker, version: Version) -> (Client, Client) {
    let subscriber = broker.subscriber(Version::V3_1_1, "subscriber", "t/#", QoS::AtLeastOnce).await;
    (Client::connect(broker.address(), version, "publisher").await, subscriber)
}

/// Writes all packets at once. Each payload is the packet ID.
async fn publish_burst(client: &mut Client, topic: &str, ids: impl IntoIterator<Item = u16>) {
    let numbered = |id: u16| Packet::Publish(publish(topic, &id.to_be_bytes(), Some(id)));
    client.send_together(ids.into_iter().map(numbered)).await;
}

fn puback(id: u16, reason: &[u8]) -> Received {
    Received { first_byte: 0x40, body: [&id.to_be_bytes(), reason].concat() }
}

async fn a_burst_above_the_subscribers_window_is_delivered_in_order() {
    for version in [Version::V3_1_1, Version::V5] {
        let broker = Broker::start().await;
        let (mut publisher, mut subscriber) = pair(&broker, version).await;

        publish_burst(&mut publisher, "t/x", 1..=200).await;

        assert_eq!(publisher.ping().await, Vec::from_iter((1..=200).map(|id| puback(id, &[]))));
        for ids in [1..=100_u16, 101..=200] {
            let expected = ids.clone().map(|id| ("t/x".to_owned(), Some(id), id.to_be_bytes().to_vec()));
            let received = Vec::from_iter(subscriber.ping().await.iter().map(Received::message));
            assert_eq!(received, Vec::from_iter(expected));
            // One PUBACK is early and is repeated. Another has an unknown packet ID.
            let acks = [ids.start() + 50, 9_999].into_iter().chain(ids);
            let bytes = Vec::from_iter(acks.flat_map(|id| [[0x40, 2], id.to_be_bytes()].concat()));
            subscriber.send_raw(&bytes).await;
        }
        assert_eq!(subscriber.ping().await, []);
    }
}

async fn a_burst_is_appended_and_later_pubacks_wait_for_its_commit() {
    let broker = Broker::start().await;
    broker.route_to(0, "t/durable");
    let (mut publisher, _subscriber) = pair(&broker, Version::V3_1_1).await;
    publish_burst(&mut publisher, "t/durable", 1..=3).await;
    assert_eq!(publisher.ping().await.len(), 3);
    once(|| broker.log.is_holding.store(true, Ordering::SeqCst)).await;

    publish_burst(&mut publisher, "t/durable", 4..=6).await;
    publish_burst(&mut publisher, "t/local", 7..=9).await;

    assert_eq!(publisher.ping().await, []);
    assert_eq!(broker.log.records(0).len(), 6);
    once(|| broker.log.commit_waiting(false)).await;
    assert_eq!(publisher.ping().await, Vec::from_iter((4..=9).map(|id| puback(id, &[]))));
}

async fn a_burst_at_qos_0_is_forwarded_to_a_peer() {
    let broker = Broker::start().await;
    let route = LiveRoute { filter: mapped_filter("t"), class: LiveClass::AnyQos };
    broker.data_path.router.change_live_routes(&MemberId::new("peer-1"), &[route], &[]);
    let (mut publisher, mut subscriber) = pair(&broker, Version::V3_1_1).await;

    publisher.send_raw(&b"\x30\x04\0\x01tx".repeat(3)).await;

    assert_eq!(publisher.ping().await, []);
    assert_eq!((broker.peers.forwards().len(), subscriber.ping().await.len()), (3, 3));
}

async fn each_packet_of_a_burst_gets_its_own_reason_code() {
    let broker = Broker::start().await;
    let (mut publisher, _subscriber) = pair(&broker, Version::V5).await;

    publish_burst(&mut publisher, "unsubscribed", 1..=2).await;
    assert_eq!(publisher.ping().await, [puback(1, &[0x10]), puback(2, &[0x10])]);

    publisher.publish_exactly_once("t/x", "", 2).await;
    assert_eq!(publisher.receive().await.first_byte, 0x50);
    publish_burst(&mut publisher, "t/x", 1..=3).await;
    assert_eq!(publisher.ping().await, [puback(1, &[]), puback(2, &[0x91]), puback(3, &[])]);
}

also!(in_two_tenants, "current_thread":
    a_burst_above_the_subscribers_window_is_delivered_in_order,
    a_burst_is_appended_and_later_pubacks_wait_for_its_commit,
    a_burst_at_qos_0_is_forwarded_to_a_peer,
    each_packet_of_a_burst_gets_its_own_reason_code,
);
