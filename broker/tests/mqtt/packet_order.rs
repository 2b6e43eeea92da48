//! The packets of one write take effect in order.

use crate::client::{Client, connect, options, publish};
use crate::steps::{Endpoint, subscribe_packet};
use crate::worlds::tenants::{also, session_id};
use crate::worlds::{World, in_all_worlds};
use tidemill_core::packet::{
    Connect, Disconnect, Packet, PacketId, PublishPacket, QoS, ReasonCode, Unsubscribe, Version,
};

in_all_worlds!(
    pipelined_subscribes_are_answered_in_order_and_survive_a_disconnect,
    only_the_publishes_between_subscribe_and_unsubscribe_are_delivered,
    publishes_keep_their_order_across_qos_levels,
);

const LEVELS: [QoS; 3] = [QoS::ExactlyOnce, QoS::AtLeastOnce, QoS::AtMostOnce];

async fn client(world: &World, client_id: &str, clean_start: bool) -> Client {
    world.enter(Connect { clean_start, ..connect(Version::V3_1_1, client_id) }).await
}

fn subscribe(id: u16, filter: &str, qos: QoS) -> Packet {
    subscribe_packet(id, filter, options(qos))
}

fn message(topic: &str, number: u8, qos: QoS) -> Packet {
    let id = (qos != QoS::AtMostOnce).then_some(number.into());
    Packet::Publish(PublishPacket { qos, ..publish(topic, &[number], id) })
}

async fn only_the_publishes_between_subscribe_and_unsubscribe_are_delivered() {
    let world = World::start().await;
    for (qos, is_clean) in LEVELS.into_iter().flat_map(|qos| [(qos, true), (qos, false)]) {
        let topic = format!("{qos:?}{is_clean}");
        let mut client = client(&world, &topic, is_clean).await;
        let unsubscribe = Unsubscribe {
            packet_id: PacketId::new(11).unwrap(),
            filters: vec![topic.as_str().into()],
            user_properties: Default::default(),
        };

        client
            .send_together([
                message(&topic, 1, qos),
                subscribe(10, &topic, QoS::AtLeastOnce),
                message(&topic, 2, qos),
                Packet::Unsubscribe(unsubscribe),
                message(&topic, 3, qos),
                subscribe(12, &topic, QoS::AtLeastOnce),
                message(&topic, 4, qos),
            ])
            .await;

        let mut numbers = Vec::new();
        while !numbers.contains(&4) {
            let packet = client.receive().await;
            numbers.extend((packet.first_byte >> 4 == 3).then(|| packet.message().2[0]));
        }
        assert_eq!(numbers, [2, 4], "{topic}");
    }
}

async fn publishes_keep_their_order_across_qos_levels() {
    let world = World::start().await;
    let (mut reader, mut publisher) =
        (client(&world, "reader", true).await, client(&world, "p", false).await);
    reader.subscribe(&[("t", QoS::AtMostOnce)]).await;
    publisher.subscribe(&[("t", QoS::AtLeastOnce)]).await;
    reader.ping().await;

    publisher
        .send_together((1..=9).zip(LEVELS.into_iter().cycle()).map(|(number, qos)| message("t", number, qos)))
        .await;

    for number in 1..=9 {
        assert_eq!(reader.receive().await.message().2, [number]);
    }
}

async fn pipelined_subscribes_are_answered_in_order_and_survive_a_disconnect() {
    let world = World::start().await;
    let mut first = client(&world, "c", false).await;
    let level = |id: u8| LEVELS[usize::from(id % 3)];
    let numbered = |id: u8| subscribe(id.into(), &format!("t/{id}"), level(id));

    first
        .send_together(
            (1..=40).map(numbered).chain([Packet::Disconnect(Disconnect::new(ReasonCode::SUCCESS))]),
        )
        .await;

    for id in 1..=40 {
        assert_eq!(first.receive().await.body, [0, id, level(id) as u8]);
    }
    let _second = client(&world, "c", false).await;
    let path = format!("/v1/clients/{}", session_id("c"));
    world.get_until(&path, |client| client["subscriptionCount"] == 40).await;
}

async fn a_failed_write_does_not_discard_the_unread_packets() {
    let world = World::start().await;
    let (mut reader, mut sender) =
        (client(&world, "reader", true).await, client(&world, "sender", false).await);
    reader.subscribe(&[("t", QoS::AtMostOnce)]).await;
    let answered = (1..=3)
        .flat_map(|id| [subscribe(id.into(), "a", QoS::AtLeastOnce), message("b", id, QoS::AtMostOnce)]);

    sender.send_together(answered.chain((0..100).map(|number| message("t", number, QoS::AtMostOnce)))).await;
    drop(sender);

    for number in 0..100 {
        assert_eq!(reader.receive().await.message().2, [number]);
    }
}

also!(in_two_tenants, "multi_thread": a_failed_write_does_not_discard_the_unread_packets);
