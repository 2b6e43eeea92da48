//! The subscriptions of a resumed session are in effect on every broker once the client has its CONNACK.

use super::{at, clean, message, payload, session};
use crate::worlds::cluster::Cluster;
use crate::worlds::counted;
use tidemill_core::packet::QoS;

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

async fn publish_after_each_connack(filter: &str, qos: QoS) {
    let cluster = Cluster::start("").await;
    let timeouts = || counted(cluster.nodes[1].running.data_path(), "tidemill_live_gate_timeouts_total");
    let mut publisher = at(&cluster, 0, clean(0, "publisher")).await;
    let mut receiver = at(&cluster, 1, session(1, "receiver")).await;
    // These routes delay the route of `filter`.
    let others: Vec<_> = (0..90).map(|number| format!("other/{number}")).collect();
    let filters: Vec<_> = others.iter().map(String::as_str).chain([filter]).map(|text| (text, qos)).collect();
    receiver.subscribe(&filters).await;

    let mut received = 0;
    for round in (0..300).map(|round| round.to_string()) {
        receiver.finish().await;
        while receiver.receive_or_end().await.is_some() {}
        let before = timeouts();
        receiver = at(&cluster, 1, session(1, "receiver")).await;
        publisher.send(message(&round, QoS::AtMostOnce, false)).await;
        // CONNACK waits only 200 ms for a slow peer. The message of such a round can arrive later, or never.
        if timeouts() == before {
            while payload(&receiver.receive().await) != round {}
            received += 1;
        }
        if received == 20 {
            return;
        }
    }
    panic!("the peers confirmed the routes in time for only {received} connections");
}
