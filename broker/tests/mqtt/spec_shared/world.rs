//! Members, publishers, and the broker's metrics.

use crate::client::{Client, Received, connect, options};
use crate::steps::{ClientSteps, ConnectOptions, Endpoint, entry};
use crate::worlds::World;
use crate::worlds::tenants::per_run;
use std::num::NonZeroU16;
use tidemill_core::packet::{Connect, PublishPacket, QoS, Version};

pub(crate) const VERSIONS: [Version; 2] = [Version::V3_1_1, Version::V5];

/// A persistent session.
pub(crate) fn session(version: Version, client_id: &str) -> Connect {
    connect(version, client_id).persistent(3_600)
}

/// A client that accepts `window` messages at a time. For 3.1.1 clients `limits.inFlight` decides that.
pub(crate) fn narrow(mut connect: Connect, window: u16) -> Connect {
    connect.receive_maximum = NonZeroU16::new(window).filter(|_| connect.version.is_v5());
    connect
}

/// A member of a group, with a clean session.
pub(crate) async fn member(broker: &World, version: Version, client_id: &str, filter: &str) -> Client {
    member_with(broker, connect(version, client_id), filter, QoS::AtLeastOnce).await
}

pub(crate) async fn member_with(broker: &World, connect: Connect, filter: &str, qos: QoS) -> Client {
    let (mut client, _) = Client::connect_with(broker.address(), connect).await;
    let suback = client.subscribe_with(vec![entry(filter, options(qos))], None).await;
    assert_eq!(suback.body.last(), Some(&(qos as u8)));
    client
}

/// Publishes numbers at QoS 1 and waits for each PUBACK.
pub(crate) async fn publish(publisher: &mut Client, topic: &str, numbers: impl IntoIterator<Item = u8>) {
    for number in numbers {
        publisher.publish_acked(topic, &[number], u16::from(number) + 1).await;
    }
}

/// Publishes numbers at QoS 2 and completes each exchange.
pub(crate) async fn publish_at_2(publisher: &mut Client, topic: &str, numbers: impl IntoIterator<Item = u8>) {
    for number in numbers {
        let id = u16::from(number) + 1;
        let packet = crate::client::publish(topic, &[number], Some(id));
        publisher.publish_whole(PublishPacket { qos: QoS::ExactlyOnce, ..packet }, id).await;
    }
}

/// The number in the payload of a PUBLISH.
pub(crate) fn number(received: &Received) -> u8 {
    assert_eq!(received.first_byte >> 4, 3, "{received:?} is no PUBLISH");
    *received.body.last().unwrap()
}

/// The numbers that have arrived, in order.
pub(crate) async fn numbers(client: &mut Client) -> Vec<u8> {
    client.ping().await.iter().map(number).collect()
}

/// For messages of several groups or QoS, between which there is no order.
pub(crate) async fn sorted_numbers(client: &mut Client) -> Vec<u8> {
    let mut all = numbers(client).await;
    all.sort_unstable();
    all
}

/// Receives and acknowledges the next number.
pub(crate) async fn take(client: &mut Client) -> u8 {
    number(&client.receive_acked().await)
}

/// Receives and acknowledges the next numbers.
pub(crate) async fn take_all(client: &mut Client, count: usize) -> Vec<u8> {
    let mut taken = Vec::new();
    while taken.len() < count {
        taken.push(take(client).await);
    }
    taken
}

/// Breaks the connection, and returns when the broker has noticed.
pub(crate) async fn lose(broker: &World, client: Client, client_id: &str) {
    drop(client);
    broker.until_gone(client_id).await;
}

pub(crate) async fn dropped(broker: &World, reason: &str) -> u64 {
    per_run(|| broker.counted(&format!("tidemill_messages_dropped_total{{reason=\"{reason}\"}}"))).await
}

pub(crate) async fn redistributed(broker: &World) -> u64 {
    per_run(|| {
        broker.counted("tidemill_shared_redistributed_total")
            + broker.counted("tidemill_owner_redeliveries_total")
    })
    .await
}
