//! A change to a subscription loses no message of a topic that stays subscribed (MQTT-3.8.4-4).

use super::{at, clean, message, payload, session, subscriber, until_counted};
use crate::client::{Client, options};
use crate::steps::subscribe_packet;
use crate::worlds::cluster::Cluster;
use crate::worlds::until;
use std::time::{Duration, Instant};
use tidemill_core::packet::{Packet, PacketId, QoS, Unsubscribe};
use tidemill_core::topic::TopicName;
use tidemill_server::router::{Publisher, RouteCache};
use tidemill_testkit::relay::LinkState;

const SUBACK: u8 = 0x90;
const UNSUBACK: u8 = 0xb0;

#[tokio::test(flavor = "multi_thread")]
async fn a_change_to_qos_0_loses_no_message_whose_append_is_in_progress() {
    for (node, qos) in [(1, QoS::AtLeastOnce), (2, QoS::AtLeastOnce), (2, QoS::ExactlyOnce)] {
        let cluster = Cluster::start("").await;
        let mut receiver = subscriber(&cluster, 1, session(0, "receiver"), "t").await;
        let mut publisher = at(&cluster, node, clean(1, "publisher")).await;
        cluster.nodes[node].log.hold_appends();
        publisher.send(message("slow", qos, false)).await;
        until_counted(&cluster, node, "tidemill_log_appends_total").await;

        begin_change(&cluster, &mut receiver, 0, subscribe_packet(1, "t", options(QoS::AtMostOnce))).await;
        cluster.nodes[node].log.release_appends();

        expect_message_and_answer(&mut receiver, SUBACK, &[0]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unsubscribe_loses_no_message_of_an_overlapping_subscription_at_qos_0() {
    for node in [1, 2] {
        let cluster = Cluster::start("").await;
        let mut receiver = subscriber(&cluster, 1, session(0, "receiver"), "t").await;
        receiver.subscribe(&[("+", QoS::AtMostOnce)]).await;
        until(|| has_route(&cluster, node, "any")).await;
        let mut publisher = at(&cluster, node, clean(1, "publisher")).await;
        cluster.nodes[node].log.hold_appends();
        publisher.send(message("slow", QoS::AtLeastOnce, false)).await;
        until_counted(&cluster, node, "tidemill_log_appends_total").await;
        if node == 2 {
            // The forward must arrive before the UNSUBSCRIBE, or the router delivers it.
            let mut marker = at(&cluster, node, clean(1, "marker")).await;
            marker.send(message("marker", QoS::AtMostOnce, false)).await;
            assert_eq!(payload(&receiver.receive().await), "marker");
        }

        begin_change(&cluster, &mut receiver, 0, unsubscribe()).await;
        cluster.nodes[node].log.release_appends();

        expect_message_and_answer(&mut receiver, UNSUBACK, &[]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blocked_append_fails_the_change_that_would_lose_its_message() {
    let check = async |change| {
        let cluster = Cluster::start("").await;
        let mut receiver = subscriber(&cluster, 1, session(0, "receiver"), "t").await;
        receiver.subscribe(&[("+", QoS::AtMostOnce)]).await;
        let mut publisher = at(&cluster, 1, clean(1, "publisher")).await;
        cluster.nodes[1].log.hold_appends();
        publisher.send(message("slow", QoS::AtLeastOnce, false)).await;
        until_counted(&cluster, 1, "tidemill_log_appends_total").await;

        receiver.send(change).await;
        assert!(receiver.receive_or_end().await.is_none());
        cluster.nodes[1].log.release_appends();

        let mut receiver = at(&cluster, 1, session(0, "receiver")).await;
        assert_eq!(payload(&receiver.receive().await), "slow");
    };
    tokio::join!(check(subscribe_packet(1, "t", options(QoS::AtMostOnce))), check(unsubscribe()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_from_qos_0_loses_no_message_whose_forward_is_in_progress() {
    subscribe_during_a_forward("t").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_filter_loses_no_forwarded_message_of_an_overlapping_subscription_at_qos_0() {
    subscribe_during_a_forward("+").await;
}

async fn subscribe_during_a_forward(filter: &str) {
    for _ in 0..20 {
        let cluster = Cluster::start("").await;
        let mut receiver = at(&cluster, 1, session(2, "receiver")).await;
        receiver.subscribe(&[("t", QoS::AtMostOnce)]).await;
        let mut publisher = at(&cluster, 0, clean(0, "publisher")).await;
        until(|| has_route(&cluster, 0, "t")).await;
        cluster.nodes[1].proxy.set(LinkState::DataStalled);
        let stalled = Instant::now();
        publisher.send(message("slow", QoS::AtLeastOnce, false)).await;
        until_counted(&cluster, 0, "tidemill_peer_forwards_total").await;

        begin_change(&cluster, &mut receiver, 2, subscribe_packet(1, filter, options(QoS::AtLeastOnce)))
            .await;
        cluster.nodes[1].proxy.set(LinkState::HEALTHY);
        assert_eq!(publisher.receive().await.first_byte, 0x40);

        // After 2 s the link closes, which may lose a message of a QoS 0 subscription.
        if stalled.elapsed() < Duration::from_secs(2) {
            return expect_message_and_answer(&mut receiver, SUBACK, &[1]).await;
        }
    }
    panic!("the link closed in every attempt");
}

fn has_route(cluster: &Cluster, node: usize, topic: &'static str) -> bool {
    let (router, topic) = (&cluster.nodes[node].running.data_path().router, TopicName::parse(topic).unwrap());
    router.has_receivers(&topic, &mut RouteCache::new(Publisher::Other))
}

fn unsubscribe() -> Packet {
    let filters = vec!["t".into()];
    Packet::Unsubscribe(Unsubscribe { packet_id: PacketId::MIN, filters, user_properties: Vec::new() })
}

/// The receiver is at broker 1, and has its session in `group`.
async fn begin_change(cluster: &Cluster, receiver: &mut Client, group: u16, change: Packet) {
    receiver.send(change).await;
    // The same owner completes a later SUBSCRIBE, so it would also have completed the change.
    subscriber(cluster, 1, session(group, "other"), "other").await;
}

async fn expect_message_and_answer(receiver: &mut Client, answer: u8, reasons: &[u8]) {
    let mut packets = [receiver.receive().await, receiver.receive().await];
    packets.sort_by_key(|packet| packet.first_byte);
    assert_eq!(payload(&packets[0]), "slow");
    assert_eq!((packets[1].first_byte, &packets[1].body[2..]), (answer, reasons));
}
