//! A change to a subscription loses no message of a topic that stays subscribed (MQTT-3.8.4-4).

use super::{at, clean, message, payload, session, until_counted};
use crate::client::{connect, options};
use crate::steps::{entry, subscribe_packet};
use crate::worlds::cluster::Cluster;
use crate::worlds::tenants::shared_file;
use crate::worlds::until;
use tidemill_core::message::Message;
use tidemill_core::packet::{Packet, PacketId, QoS, SubscriptionOptions, Unsubscribe, Version};
use tidemill_core::topic::TopicName;
use tidemill_server::mailbox::WriteBatch;
use tidemill_server::router::{PublishDone, Publisher, RouteCache};

const SUBACK: u8 = 0x90;
const UNSUBACK: u8 = 0xb0;

/// Changes the subscriptions while the append of a message is blocked, at the host and at another broker.
async fn change_during_an_append(before: &[(&str, QoS)], change: Packet, response: u8, delivery_qos: u8) {
    for (node, qos) in [(1, QoS::AtLeastOnce), (2, QoS::ExactlyOnce)] {
        let cluster = Cluster::start("").await;
        let mut receiver = at(&cluster, 1, session(0, "receiver")).await;
        receiver.subscribe(before).await;
        let mut publisher = at(&cluster, node, clean(1, "publisher")).await;
        cluster.nodes[node].log.hold_appends();
        publisher.send(message("slow", qos, false)).await;
        until_counted(&cluster, node, "tidemill_log_appends_total").await;

        receiver.send(change.clone()).await;
        assert_eq!(receiver.receive().await.first_byte, response);
        cluster.nodes[node].log.release_appends();

        let delivery = receiver.receive().await;
        assert_eq!((payload(&delivery).as_str(), delivery.first_byte >> 1 & 3), ("slow", delivery_qos));
        let mut marker = at(&cluster, node, clean(1, "marker")).await;
        marker.send(message("marker", QoS::AtLeastOnce, false)).await;
        assert_eq!(payload(&receiver.receive().await), "marker", "the message arrives once");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_to_qos_0_loses_no_message_whose_append_is_in_progress() {
    let change = subscribe_packet(1, "t", options(QoS::AtMostOnce));
    change_during_an_append(&[("t", QoS::AtLeastOnce)], change, SUBACK, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unsubscribe_loses_no_message_of_an_overlapping_subscription_at_qos_0() {
    change_during_an_append(&[("t", QoS::AtLeastOnce), ("+", QoS::AtMostOnce)], unsubscribe(), UNSUBACK, 0)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_above_qos_0_loses_no_message_of_an_earlier_one_at_qos_0() {
    for filter in ["t", "+"] {
        let change = subscribe_packet(1, filter, options(QoS::AtLeastOnce));
        change_during_an_append(&[("t", QoS::AtMostOnce)], change, SUBACK, 1).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_at_qos_0_has_a_route_only_while_its_client_is_connected() {
    let cluster = Cluster::start("").await;
    let mut receiver = at(&cluster, 1, session(0, "receiver")).await;
    receiver.subscribe(&[("t", QoS::AtMostOnce)]).await;
    assert!((0..3).all(|node| needs_log(&cluster, node)));

    drop(receiver);
    until(|| (0..3).all(|node| !needs_log(&cluster, node))).await;

    let _receiver = at(&cluster, 2, session(0, "receiver")).await;
    assert!((0..3).all(|node| needs_log(&cluster, node)), "CONNACK waits for the route");
}

#[tokio::test(flavor = "multi_thread")]
async fn sessions_at_qos_0_on_one_host_each_get_a_message_from_their_owner() {
    let cluster = Cluster::start("").await;
    let mut receivers = Vec::new();
    for number in 0..12 {
        let mut receiver = at(&cluster, 1, session(0, &format!("receiver-{number}-"))).await;
        receiver.subscribe(&[("t", QoS::AtMostOnce)]).await;
        receivers.push(receiver);
    }
    let mut publisher = at(&cluster, 2, clean(1, "publisher")).await;

    for text in ["first", "second"] {
        publisher.send(message(text, QoS::AtLeastOnce, false)).await;
        for receiver in &mut receivers {
            assert_eq!(payload(&receiver.receive().await), text);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_local_applies_to_a_late_message_of_an_earlier_connection() {
    let cluster = Cluster::start("").await;
    let mut receiver = at(&cluster, 1, connect(Version::V5, "c")).await;
    let no_local = SubscriptionOptions { no_local: true, ..options(QoS::AtMostOnce) };
    receiver.subscribe_with(vec![entry("+", no_local), entry("u", options(QoS::AtMostOnce))], None).await;

    let router = &cluster.nodes[0].running.data_path().router;
    let (mut cache, mut batch) = (RouteCache::new(Publisher::Other), WriteBatch::begin(router.metrics()));
    for topic in ["t", "u"] {
        let late =
            Message::new(TopicName::parse(topic).unwrap(), "late".into(), QoS::AtMostOnce, "c".into(), 0);
        router.publish(&late.into(), &mut cache, PublishDone::Nobody, &mut batch);
    }
    batch.finish();

    assert_eq!(receiver.next_topic().await, "u");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_local_does_not_apply_to_an_event_about_the_subscriber() {
    const TOPIC: &str = "$events/clients/c/disconnected";
    let acl = shared_file("rules: [{allow: all, topics: ['$events/#', '$probe']}]").await;
    let cluster = Cluster::start(&format!("acl: {{files: {:?}}}", acl.path())).await;
    let mut receiver = at(&cluster, 1, connect(Version::V5, "c")).await;
    let no_local = SubscriptionOptions { no_local: true, ..options(QoS::AtMostOnce) };
    receiver.subscribe_with(vec![entry(TOPIC, no_local)], None).await;

    let router = &cluster.nodes[0].running.data_path().router;
    let (mut cache, mut batch) = (RouteCache::new(Publisher::Other), WriteBatch::begin(router.metrics()));
    let event = Message::new(TopicName::parse(TOPIC).unwrap(), "{}".into(), QoS::AtMostOnce, "c".into(), 0);
    router.publish(&event.into(), &mut cache, PublishDone::Nobody, &mut batch);
    batch.finish();

    assert_eq!(receiver.next_topic().await, TOPIC);
}

fn needs_log(cluster: &Cluster, node: usize) -> bool {
    let (router, topic) = (&cluster.nodes[node].running.data_path().router, TopicName::parse("t").unwrap());
    router.needs_log(&topic, &mut RouteCache::new(Publisher::Other))
}

fn unsubscribe() -> Packet {
    let filters = vec!["t".into()];
    Packet::Unsubscribe(Unsubscribe { packet_id: PacketId::MIN, filters, user_properties: Vec::new() })
}
