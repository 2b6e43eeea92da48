//! Checks that clients of another broker find everything that [`write`](super::write) left.

use super::scenario::{
    BOTH, PUBCOMP, PUBREC, PUBREL, READINGS, READINGS_ACKNOWLEDGED, READINGS_SENT, Reading, Store, archived,
    every_property, message, name, retained, session,
};
use crate::client::Client;
use crate::message::publish_of;
use std::net::SocketAddr;
use tidemill_core::packet::{AckKind, PublishPacket, QoS, Version};

pub async fn find_everything(mqtt: SocketAddr, store: Store) {
    let mut sender = Client::connect(mqtt, Version::V5, "another-sender").await;
    complete_publishes(mqtt).await;
    complete_deliveries(mqtt, &mut sender).await;
    find_readings(mqtt, &mut sender).await;
    find_what_was_parked(mqtt).await;
    find_shared_subscription(mqtt, &mut sender).await;
    if store != Store::KafkaLogAndState {
        find_retained(mqtt).await;
        find_archive(mqtt, store).await;
    }
    find_wills(mqtt).await;
}

/// Connects; the session must exist.
async fn resume(mqtt: SocketAddr, version: Version, client_id: &str) -> Client {
    let (client, connack) = Client::connect_with(mqtt, session(version, client_id)).await;
    assert_eq!(connack.body[..2], [1, 0], "session of {client_id}");
    client
}

/// Returns the next packet, which must be a PUBLISH, without its packet id, and that id if there is one. An expiry that
/// began as `u32::MAX` may be some years shorter.
async fn next_message(client: &mut Client) -> (PublishPacket, u16) {
    let mut publish = publish_of(&client.receive().await, client.version);
    let id = publish.packet_id.take().map_or(0, |id| id.get());
    if let Some(properties) = &mut publish.properties {
        properties.subscription_identifiers.sort_unstable();
        let expiry_secs = &mut properties.message_expiry_secs;
        *expiry_secs = expiry_secs.map(|secs| if secs > u32::MAX / 2 { u32::MAX } else { secs });
    }
    (publish, id)
}

/// Completes the exchanges of all messages that the client has received. Then no more packets may arrive.
async fn acknowledge(client: &mut Client, received: &[(QoS, u16)]) {
    for (qos, id) in received {
        match qos {
            QoS::AtMostOnce => {}
            QoS::AtLeastOnce => client.puback(*id).await,
            QoS::ExactlyOnce => {
                client.ack(AckKind::PubRec, *id).await;
                client.expect_ack(PUBREL, *id).await;
                client.ack(AckKind::PubComp, *id).await;
            }
        }
    }
    assert_eq!(client.ping().await, []);
}

/// Exactly these messages must arrive, in this order for each QoS. MQTT promises no order between different QoS.
async fn expect(client: &mut Client, messages: impl IntoIterator<Item = PublishPacket>) {
    let mut expected: Vec<_> = messages.into_iter().collect();
    let (mut found, mut received) = (Vec::new(), Vec::new());
    for _ in &expected {
        let (publish, id) = next_message(client).await;
        received.push((publish.qos, id));
        found.push(publish);
    }
    expected.sort_by_key(|publish| publish.qos);
    found.sort_by_key(|publish| publish.qos);
    assert_eq!(found, expected);
    acknowledge(client, &received).await;
}

/// Publishers that had received PUBREC: the broker answers a repeat, and delivers nothing twice.
async fn complete_publishes(mqtt: SocketAddr) {
    for (version, client_id, topic, id) in
        [(Version::V5, "publisher-5", "once/5", 2), (Version::V3_1_1, "publisher-3", "once/3", 5)]
    {
        let mut publisher = resume(mqtt, version, client_id).await;
        let again = PublishPacket { dup: true, ..message(topic, "without PUBREL", QoS::ExactlyOnce) };
        publisher.publish_packet(again, id).await;
        publisher.expect_ack(PUBREC, id).await;
        publisher.ack(AckKind::PubRel, id).await;
        publisher.expect_ack(PUBCOMP, id).await;
        // Neither this packet id nor that of a completed exchange refers to the old message any more.
        for free in [1, id] {
            publisher.publish_whole(message(topic, "new", QoS::ExactlyOnce), free).await;
        }
    }

    let mut witness = resume(mqtt, Version::V3_1_1, "witness").await;
    let found = [
        ("once/5", "complete"),
        ("once/5", "without PUBREL"),
        ("once/3", "without PUBREL"),
        ("once/5", "new"),
        ("once/5", "new"),
        ("once/3", "new"),
        ("once/3", "new"),
    ];
    expect(&mut witness, found.map(|(topic, payload)| message(topic, payload, QoS::ExactlyOnce))).await;
}

/// Receivers that owe PUBCOMP for one message and PUBREC for another, both under packet ids that the owner assigned.
async fn complete_deliveries(mqtt: SocketAddr, sender: &mut Client) {
    let mut receivers = Vec::new();
    for version in BOTH {
        let mut receiver = resume(mqtt, version, &name("receiver", version)).await;
        receiver.expect_ack(PUBREL, 32_769).await;
        receiver.ack(AckKind::PubComp, 32_769).await;
        let (found, id) = next_message(&mut receiver).await;
        let again = PublishPacket { dup: true, ..message("exactly/once", "3", QoS::ExactlyOnce) };
        assert_eq!((found, id), (again, 32_770));
        acknowledge(&mut receiver, &[(QoS::ExactlyOnce, id)]).await;
        receivers.push(receiver);
    }

    let next = message("exactly/once", "4", QoS::ExactlyOnce);
    sender.publish_whole(next.clone(), 1).await;
    for receiver in &mut receivers {
        expect(receiver, [next.clone()]).await;
    }
}

/// The PUBLISH by which a reader receives a reading.
fn delivered(reading: &Reading, version: Version) -> PublishPacket {
    let mut publish = PublishPacket { qos: reading.delivered_qos, ..reading.published() };
    if version.is_v5() {
        let properties = publish.properties.get_or_insert_default();
        properties.subscription_identifiers = reading.identifiers.to_vec();
    } else {
        (publish.retain, publish.properties) = (false, None);
    }
    publish
}

/// A backlog of which some messages were sent and acknowledged. Afterwards all subscriptions deliver the same messages
/// again.
async fn find_readings(mqtt: SocketAddr, sender: &mut Client) {
    let mut readers = Vec::new();
    for version in BOTH {
        let mut reader = resume(mqtt, version, &name("reader", version)).await;
        let left = READINGS.iter().enumerate().filter(|(index, _)| !READINGS_ACKNOWLEDGED.contains(index));
        let left = left.map(|(index, reading)| {
            // At QoS 2 the packet id is stored, so the client can recognise the message.
            let dup = index < READINGS_SENT && reading.delivered_qos == QoS::ExactlyOnce;
            PublishPacket { dup, ..delivered(reading, version) }
        });
        expect(&mut reader, left).await;
        readers.push(reader);
    }

    for reading in &READINGS {
        sender.publish_whole(reading.published(), 1).await;
    }
    for reader in &mut readers {
        let version = reader.version;
        expect(reader, READINGS.iter().map(|reading| delivered(reading, version))).await;
    }
    find_no_local(&mut readers[1], sender).await;
}

/// The 5.0 reader does not want its own messages to `own/#`.
async fn find_no_local(reader: &mut Client, sender: &mut Client) {
    reader.publish_whole(message("own/topic", "own", QoS::AtLeastOnce), 1).await;
    sender.publish_whole(message("own/topic", "another's", QoS::AtLeastOnce), 1).await;

    expect(reader, [with_identifier(message("own/topic", "another's", QoS::AtLeastOnce), 9)]).await;
}

fn with_identifier(publish: PublishPacket, identifier: u32) -> PublishPacket {
    let mut properties = publish.properties.unwrap_or_default();
    properties.subscription_identifiers = vec![identifier];
    PublishPacket { properties: Some(properties), ..publish }
}

/// Messages that a silent client did not acknowledge come first, whether they were kept in the log or outside it.
async fn find_what_was_parked(mqtt: SocketAddr) {
    let mut silent = resume(mqtt, Version::V5, "silent").await;
    let properties = Some(Box::new(every_property()));
    let parked = PublishPacket { properties, ..message("silent/parked", "1", QoS::AtLeastOnce) };
    expect(&mut silent, [parked, message("silent/in-the-log", "2", QoS::AtLeastOnce)]).await;
}

async fn find_shared_subscription(mqtt: SocketAddr, sender: &mut Client) {
    let mut worker = resume(mqtt, Version::V5, "worker").await;
    // The shared subscription gets its queue after the CONNACK, and a message can arrive twice during that change. These
    // joins pass through the owners of the partition groups, after the worker's.
    assert_eq!(worker.ping().await, []);
    let filters: Vec<_> = (0..64).map(|number| format!("$share/barrier/{number}")).collect();
    let filters: Vec<_> = filters.iter().map(|filter| (filter.as_str(), QoS::AtLeastOnce)).collect();
    Client::connect(mqtt, Version::V5, "barrier").await.subscribe(&filters).await;
    let job = message("jobs/1", "to do", QoS::AtLeastOnce);
    sender.publish_whole(job.clone(), 1).await;

    expect(&mut worker, [with_identifier(job, 11)]).await;
}

/// Retained messages reach a new subscription, and one that had received only the first of them when the broker was
/// killed.
async fn find_retained(mqtt: SocketAddr) {
    let mut newcomer = Client::connect(mqtt, Version::V5, "newcomer").await;
    newcomer.subscribe(&[("retained/#", QoS::ExactlyOnce)]).await;
    let late = resume(mqtt, Version::V5, "late").await;

    for (mut client, qos_max) in [(newcomer, QoS::ExactlyOnce), (late, QoS::AtLeastOnce)] {
        let (mut found, mut received) = (Vec::new(), Vec::new());
        for _ in retained() {
            let (publish, id) = next_message(&mut client).await;
            received.push((publish.qos, id));
            found.push(publish);
        }
        acknowledge(&mut client, &received).await;
        found.sort_by(|one, other| one.topic.cmp(&other.topic));
        let at_most = |publish: PublishPacket| PublishPacket { qos: publish.qos.min(qos_max), ..publish };
        assert_eq!(found, retained().into_iter().map(at_most).collect::<Vec<_>>());
    }
}

/// A backlog that starts in a sealed segment, and for which the queue has an index.
async fn find_archive(mqtt: SocketAddr, store: Store) {
    let mut archive = resume(mqtt, Version::V3_1_1, "archive").await;
    for number in store.backlog() {
        let (publish, id) = next_message(&mut archive).await;
        assert!(publish.payload == archived(number), "message {number} of the archive");
        archive.puback(id).await;
    }
    assert_eq!(archive.ping().await, []);
}

/// The first will is overdue. The client of the second was connected when the broker was killed, so it has 30 s to
/// return.
async fn find_wills(mqtt: SocketAddr) {
    let mut mourner = resume(mqtt, Version::V3_1_1, "mourner").await;
    let wills = ["will/delayed", "will/connected"].map(|topic| message(topic, "gone", QoS::AtLeastOnce));
    expect(&mut mourner, wills).await;
}
