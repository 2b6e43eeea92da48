//! QoS 2 exchanges that are open in both directions while a broker is migrated.

use crate::connection::Connection;
use crate::mosquitto::Endpoint;
use crate::raw_client::RawClient;
use crate::wire::{Arrival, Publish, kind, put_ack};
use anyhow::{Result, ensure};

const TOPIC: &str = "open";
const UNRELEASED: Publish<'_> = Publish { topic: TOPIC, qos: 2, retain: false, dup: false, packet_id: 777 };
const PUBREC: u8 = 0x50;
const PUBCOMP: u8 = 0x70;

/// The subscriber owes the PUBCOMP of two messages and the PUBREC of a third. The publisher owes the PUBREL of the third.
pub struct OpenExchanges {
    packet_ids: Vec<u16>,
    _connections: (Connection, RawClient),
}

impl OpenExchanges {
    pub async fn begin(mqtt: &Endpoint) -> Result<Self> {
        let mut subscriber = Connection::open(mqtt, "slow-subscriber", false).await?;
        subscriber.subscribe(&[TOPIC], 2).await?;
        let ((mut publisher, _), mut packet_ids) =
            (RawClient::connect(mqtt, 4, "slow-publisher", false).await?, Vec::new());
        for _ in 0..2 {
            publisher.publish(TOPIC, b"released", 2, false).await?;
            packet_ids.push(receive(&mut subscriber, "released").await?);
        }
        publisher.send(UNRELEASED, b"unreleased").await?;
        packet_ids.push(Arrival::parse(subscriber.next_packet().await?, false)?.packet_id);
        Ok(Self { packet_ids, _connections: (subscriber, publisher) })
    }

    /// Each exchange must continue with its packet ID, and the repeated PUBLISH must not be delivered again.
    pub async fn finish(self, mqtt: &Endpoint) -> Result<()> {
        let (mut publisher, _) = RawClient::connect(mqtt, 4, "slow-publisher", false).await?;
        publisher.send(Publish { dup: true, ..UNRELEASED }, b"unreleased").await?;
        publisher.release(UNRELEASED.packet_id).await?;
        let mut subscriber = Connection::open(mqtt, "slow-subscriber", false).await?;
        for packet_id in &self.packet_ids[..2] {
            let packet = subscriber.next_packet().await?;
            ensure!(
                packet.kind() == kind::PUBREL && packet.body[..] == packet_id.to_be_bytes(),
                "expected PUBREL {packet_id}, got {packet:?}"
            );
        }
        ensure!(
            receive(&mut subscriber, "unreleased").await? == self.packet_ids[2],
            "the packet ID has changed"
        );
        publisher.publish(TOPIC, b"end", 2, false).await?;
        let last = receive(&mut subscriber, "end").await?;
        self.packet_ids
            .into_iter()
            .chain([last])
            .for_each(|packet_id| put_ack(&mut subscriber.output, PUBCOMP, packet_id));
        subscriber.round_trip().await.map(drop)
    }
}

/// Takes the next message up to its PUBREL, and returns its packet ID.
async fn receive(subscriber: &mut Connection, payload: &str) -> Result<u16> {
    let arrival = Arrival::parse(subscriber.next_packet().await?, false)?;
    ensure!(arrival.payload == payload, "expected {payload}, got {:?}", arrival.payload);
    put_ack(&mut subscriber.output, PUBREC, arrival.packet_id);
    let packet = subscriber.exchange().await?;
    ensure!(packet.kind() == kind::PUBREL, "expected PUBREL, got {packet:?}");
    Ok(arrival.packet_id)
}
