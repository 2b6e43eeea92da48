//! The subscriptions of a resumed session are in effect on every broker once the client has its CONNACK.

use super::{at, clean, message, payload, session, subscriber};
use crate::client::Client;
use crate::worlds::cluster::Cluster;
use crate::worlds::{counted, until};
use tidemill_core::packet::{Disconnect, Packet, QoS, ReasonCode, Version};
use tidemill_testkit::relay::LinkState;

#[tokio::test(flavor = "multi_thread")]
async fn a_qos_0_subscription_receives_the_first_message_after_connack() {
    publish_after_each_connack("t", QoS::AtMostOnce).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_qos_1_subscription_receives_the_first_qos_0_message_after_connack() {
    publish_after_each_connack("t", QoS::AtLeastOnce).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shared_subscription_receives_the_first_qos_0_message_after_connack() {
    publish_after_each_connack("$share/g/t", QoS::AtMostOnce).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_takeover_before_connack_keeps_the_packets_that_followed_connect() {
    let cluster = Cluster::start("").await;
    let count = |name| counted(cluster.nodes[1].running.data_path(), name);
    let mut observer = subscriber(&cluster, 1, session(1, "observer"), "t").await;
    let _first = subscriber(&cluster, 1, session(1, "device"), "commands").await;
    let opened = count("tidemill_connections_opened_total");
    cluster.nodes[1].proxy.set(LinkState::Stalled);

    let mut device = Client::open(cluster.address(1), Version::V3_1_1).await;
    let packets = [
        Packet::Connect(Box::new(session(1, "device"))),
        message("reading", QoS::AtMostOnce, false),
        Packet::Disconnect(Disconnect::new(ReasonCode::SUCCESS)),
    ];
    device.send_together(packets).await;
    until(|| count("tidemill_connections_opened_total") > opened).await;
    let _last = at(&cluster, 1, session(1, "device")).await;

    assert_eq!(count(r#"tidemill_connections_closed_total{by="client"}"#), 1);
    assert_eq!(payload(&observer.receive().await), "reading");
}

async fn publish_after_each_connack(filter: &str, qos: QoS) {
    let cluster = Cluster::start("").await;

    let mut publisher = at(&cluster, 0, clean(0, "publisher")).await;
    let mut receiver = at(&cluster, 1, session(1, "receiver")).await;
    // These routes delay the route of `filter`.
    let others: Vec<_> = (0..90).map(|number| format!("other/{number}")).collect();
    let filters: Vec<_> = others.iter().map(String::as_str).chain([filter]).map(|text| (text, qos)).collect();
    receiver.subscribe(&filters).await;

    for round in (0..20).map(|round| round.to_string()) {
        receiver.finish().await;
        while receiver.receive_or_end().await.is_some() {}

        receiver = at(&cluster, 1, session(1, "receiver")).await;
        publisher.send(message(&round, QoS::AtMostOnce, false)).await;
        assert_eq!(payload(&receiver.receive().await), round);
    }
}
