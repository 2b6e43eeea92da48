//! A SUBSCRIBE that replaces a subscription loses no message (MQTT-3.8.4-4).

use super::{at, clean, message, payload, session, subscriber, until_counted};
use crate::client::options;
use crate::worlds::cluster::Cluster;
use tidemill_core::packet::{Packet, PacketId, QoS, Subscribe, SubscribeEntry};

#[tokio::test(flavor = "multi_thread")]
async fn a_change_to_qos_0_loses_no_message_whose_append_is_in_progress() {
    for (node, qos) in [(1, QoS::AtLeastOnce), (2, QoS::AtLeastOnce), (2, QoS::ExactlyOnce)] {
        let cluster = Cluster::start("").await;
        let mut receiver = subscriber(&cluster, 1, session(0, "receiver"), "t").await;
        let mut publisher = at(&cluster, node, clean(1, "publisher")).await;
        cluster.nodes[node].log.hold_appends();
        publisher.send(message("slow", qos, false)).await;
        until_counted(&cluster, node, "tidemill_log_appends_total").await;

        let entries = vec![SubscribeEntry { filter: "t".into(), options: options(QoS::AtMostOnce) }];
        let change =
            Subscribe { packet_id: PacketId::MIN, identifier: None, entries, user_properties: Vec::new() };
        receiver.send(Packet::Subscribe(change)).await;
        // The same owner completes a later SUBSCRIBE, so it would also have completed the first one.
        subscriber(&cluster, 1, session(0, "other"), "other").await;
        cluster.nodes[node].log.release_appends();

        let mut packets = [receiver.receive().await, receiver.receive().await];
        packets.sort_by_key(|packet| packet.first_byte);
        assert_eq!(payload(&packets[0]), "slow");
        assert_eq!((packets[1].first_byte, packets[1].body.last()), (0x90, Some(&0)));
    }
}
