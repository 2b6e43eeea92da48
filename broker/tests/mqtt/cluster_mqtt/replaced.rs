//! A SUBSCRIBE that replaces a subscription loses no message (MQTT-3.8.4-4).

use super::{at, clean, message, payload, session, subscriber, until_counted};
use crate::client::{Client, options};
use crate::worlds::cluster::Cluster;
use crate::worlds::until;
use std::time::{Duration, Instant};
use tidemill_core::packet::{Packet, PacketId, QoS, Subscribe, SubscribeEntry};
use tidemill_core::topic::TopicName;
use tidemill_server::router::{Publisher, RouteCache};
use tidemill_testkit::network::Wire;

#[tokio::test(flavor = "multi_thread")]
async fn a_change_to_qos_0_loses_no_message_whose_append_is_in_progress() {
    for (node, qos) in [(1, QoS::AtLeastOnce), (2, QoS::AtLeastOnce), (2, QoS::ExactlyOnce)] {
        let cluster = Cluster::start("").await;
        let mut receiver = subscriber(&cluster, 1, session(0, "receiver"), "t").await;
        let mut publisher = at(&cluster, node, clean(1, "publisher")).await;
        cluster.nodes[node].log.hold_appends();
        publisher.send(message("slow", qos, false)).await;
        until_counted(&cluster, node, "tidemill_log_appends_total").await;

        begin_change(&cluster, &mut receiver, 0, QoS::AtMostOnce).await;
        cluster.nodes[node].log.release_appends();

        expect_message_and_suback(&mut receiver, QoS::AtMostOnce).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_from_qos_0_loses_no_message_whose_forward_is_in_progress() {
    for _ in 0..20 {
        let cluster = Cluster::start("").await;
        let mut receiver = at(&cluster, 1, session(2, "receiver")).await;
        receiver.subscribe(&[("t", QoS::AtMostOnce)]).await;
        let mut publisher = at(&cluster, 0, clean(0, "publisher")).await;
        until(|| has_route(&cluster)).await;
        cluster.nodes[1].proxy.set(Wire::DataStalled);
        let stalled = Instant::now();
        publisher.send(message("slow", QoS::AtLeastOnce, false)).await;
        until_counted(&cluster, 0, "tidemill_peer_forwards_total").await;

        begin_change(&cluster, &mut receiver, 2, QoS::AtLeastOnce).await;
        cluster.nodes[1].proxy.set(Wire::Open);
        assert_eq!(publisher.receive().await.first_byte, 0x40);

        // After 2 s the link closes, which may lose a message of a QoS 0 subscription.
        if stalled.elapsed() < Duration::from_secs(2) {
            return expect_message_and_suback(&mut receiver, QoS::AtLeastOnce).await;
        }
    }
    panic!("the link closed in every attempt");
}

/// Whether broker 0 forwards the topic `t`.
fn has_route(cluster: &Cluster) -> bool {
    let (router, topic) = (&cluster.nodes[0].running.data_path().router, TopicName::parse("t").unwrap());
    router.has_receivers(&topic, &mut RouteCache::new(Publisher::Other))
}

/// The receiver is at broker 1, and has its session in `group`.
async fn begin_change(cluster: &Cluster, receiver: &mut Client, group: u16, qos: QoS) {
    let entries = vec![SubscribeEntry { filter: "t".into(), options: options(qos) }];
    let change =
        Subscribe { packet_id: PacketId::MIN, identifier: None, entries, user_properties: Vec::new() };
    receiver.send(Packet::Subscribe(change)).await;
    // The same owner completes a later SUBSCRIBE, so it would also have completed the first one.
    subscriber(cluster, 1, session(group, "other"), "other").await;
}

async fn expect_message_and_suback(receiver: &mut Client, granted: QoS) {
    let mut packets = [receiver.receive().await, receiver.receive().await];
    packets.sort_by_key(|packet| packet.first_byte);
    assert_eq!(payload(&packets[0]), "slow");
    assert_eq!((packets[1].first_byte, packets[1].body.last()), (0x90, Some(&(granted as u8))));
}
