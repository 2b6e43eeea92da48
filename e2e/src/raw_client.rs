//! A client on a [`Connection`] that acknowledges what it receives and keeps it for the test.
//!
//! A method fails when the broker closes the connection, rejects the CONNECT, or does not respond within 30 s.
#![allow(clippy::missing_errors_doc, reason = "the module comment lists the errors")]

use crate::connection::{Connection, PATIENCE};
use crate::mosquitto::Endpoint;
use crate::wire::{
    Arrival, Connect, Login, PINGREQ, Publish, RawPacket, Will, kind, put_ack, put_publish, put_subscribe,
    put_unsubscribe,
};
use anyhow::{Context, Result, ensure};
use bytes::{Buf, BufMut};
use std::time::Duration;

/// The property of a 5.0 CONNECT for a Session Expiry Interval of ten minutes.
pub const SESSION_EXPIRY: [u8; 5] = [0x11, 0, 0, 2, 88];

/// A message as it arrived.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Delivery {
    pub topic: String,
    pub payload: Vec<u8>,
    /// Of the delivery.
    pub qos: u8,
    /// Of the delivery.
    pub retain: bool,
}

/// A connected client. Each request waits for its answer; messages that arrive meanwhile are acknowledged and kept.
pub struct RawClient {
    connection: Connection,
    is_v5: bool,
    last_packet_id: u16,
    patience: Duration,
    deliveries: Vec<Delivery>,
}

impl RawClient {
    /// Connects with protocol level 3, 4 or 5, and also returns the session-present flag. A session that is not `clean`
    /// is persistent; in 5.0 it lasts for ten minutes.
    pub async fn connect(
        endpoint: &Endpoint,
        level: u8,
        client_id: &str,
        clean: bool,
    ) -> Result<(Self, bool)> {
        Self::open(endpoint, Connect::new(level, client_id, clean)).await
    }

    /// Like [`Self::connect`], in MQTT 5.0, with a will and without keep alive.
    pub async fn connect_with_will(
        endpoint: &Endpoint,
        client_id: &str,
        clean: bool,
        will: Will<'_>,
    ) -> Result<(Self, bool)> {
        Self::open(endpoint, Connect { clean, will: Some(will), ..Connect::idle(5, client_id) }).await
    }

    /// Connects in MQTT 5.0 with a clean session.
    pub async fn log_in(endpoint: &Endpoint, client_id: &str, login: Option<Login<'_>>) -> Result<Self> {
        Ok(Self::open(endpoint, Connect { login, ..Connect::idle(5, client_id) }).await?.0)
    }

    /// Like [`Self::connect`], and subscribes. The broker must grant `qos`.
    pub async fn subscriber(
        endpoint: &Endpoint,
        level: u8,
        client_id: &str,
        clean: bool,
        filter: &str,
        qos: u8,
    ) -> Result<Self> {
        let (mut client, _) = Self::connect(endpoint, level, client_id, clean).await?;
        let granted = client.subscribe(filter, qos).await?;
        ensure!(granted == qos, "the SUBACK of {client_id} for {filter} has the reason code {granted:#x}");
        Ok(client)
    }

    /// Creates an offline persistent session with a subscription at QoS 1.
    pub async fn leave_session(endpoint: &Endpoint, level: u8, client_id: &str, filter: &str) -> Result<()> {
        Self::subscriber(endpoint, level, client_id, false, filter, 1).await?.disconnect().await.map(drop)
    }

    /// Publishes an empty message at QoS 1 and returns the reason code of the PUBACK.
    pub async fn try_publish(&mut self, topic: &str) -> Result<u8> {
        let publish = Publish { topic, qos: 1, retain: false, dup: false, packet_id: self.next_packet_id() };
        put_publish(&mut self.connection.output, publish, self.is_v5, 0);
        Ok(self.answer(kind::PUBACK).await?.body.get(2).copied().unwrap_or(0))
    }

    async fn open(endpoint: &Endpoint, connect: Connect<'_>) -> Result<(Self, bool)> {
        let properties: &[u8] = if connect.clean { &[] } else { &SESSION_EXPIRY };
        let (connection, is_present) =
            Connection::open_as(endpoint, Connect { properties, ..connect }).await?;
        let (is_v5, deliveries) = (connect.level == 5, Vec::new());
        Ok((Self { connection, is_v5, last_packet_id: 0, patience: PATIENCE, deliveries }, is_present))
    }

    /// From now on waits only this long for each answer, instead of 30 s. Useful when no answer is expected.
    pub fn set_patience(&mut self, patience: Duration) {
        self.patience = patience;
    }

    /// Subscribes with these options (in 3.x the QoS) and returns the reason code.
    pub async fn subscribe(&mut self, filter: &str, options: u8) -> Result<u8> {
        let packet_id = self.next_packet_id();
        put_subscribe(&mut self.connection.output, self.is_v5, packet_id, &[(filter, options)]);
        let suback = self.answer(kind::SUBACK).await?;
        suback.body.last().copied().context("a SUBACK with a reason")
    }

    /// Unsubscribes and waits for the UNSUBACK.
    pub async fn unsubscribe(&mut self, filter: &str) -> Result<()> {
        let packet_id = self.next_packet_id();
        put_unsubscribe(&mut self.connection.output, self.is_v5, packet_id, filter);
        self.answer(kind::UNSUBACK).await.map(drop)
    }

    /// Publishes and waits for the last acknowledgement; at QoS 0 for a round trip.
    pub async fn publish(&mut self, topic: &str, payload: &[u8], qos: u8, retain: bool) -> Result<()> {
        let packet_id = self.next_packet_id();
        self.send(Publish { topic, qos, retain, dup: false, packet_id }, payload).await?;
        if qos == 2 { self.release(packet_id).await } else { Ok(()) }
    }

    /// Sends a PUBLISH and waits for PUBACK or PUBREC; at QoS 0 for a round trip.
    pub async fn send(&mut self, publish: Publish<'_>, payload: &[u8]) -> Result<()> {
        put_publish(&mut self.connection.output, publish, self.is_v5, payload.len());
        self.connection.output.put_slice(payload);
        match publish.qos {
            0 => self.round_trip().await,
            1 => self.answer(kind::PUBACK).await.map(drop),
            _ => self.answer(kind::PUBREC).await.map(drop),
        }
    }

    /// Sends PUBREL and waits for PUBCOMP.
    pub async fn release(&mut self, packet_id: u16) -> Result<()> {
        put_ack(&mut self.connection.output, 0x62, packet_id);
        self.answer(kind::PUBCOMP).await.map(drop)
    }

    /// Sends PINGREQ and waits for PINGRESP: what the broker wrote before has arrived and is acknowledged.
    pub async fn round_trip(&mut self) -> Result<()> {
        self.connection.output.put_slice(&PINGREQ);
        self.answer(kind::PINGRESP).await.map(drop)
    }

    /// Sends DISCONNECT and waits until the broker closes the connection.
    pub async fn disconnect(mut self) -> Result<Vec<Delivery>> {
        self.connection.output.put_slice(&[0xE0, 0]);
        self.connection.flush().await?;
        let patience = self.patience;
        let closed = async {
            while self.connection.read_some().await.is_ok() {
                self.take_until(None)?;
            }
            anyhow::Ok(())
        };
        tokio::time::timeout(patience, closed).await.context("the broker does not close")??;
        Ok(self.deliveries)
    }

    /// The next message that the test has not taken yet.
    pub async fn next_delivery(&mut self) -> Result<Delivery> {
        if self.deliveries.is_empty() {
            tokio::time::timeout(self.patience, self.receive(None)).await.context("no message")??;
        }
        Ok(self.deliveries.remove(0))
    }

    /// The messages that have arrived since the last call, in order.
    pub fn take_deliveries(&mut self) -> Vec<Delivery> {
        std::mem::take(&mut self.deliveries)
    }

    fn next_packet_id(&mut self) -> u16 {
        self.last_packet_id = self.last_packet_id % u16::MAX + 1;
        self.last_packet_id
    }

    /// Writes what is queued and waits for a packet of type `wanted`.
    async fn answer(&mut self, wanted: u8) -> Result<RawPacket> {
        let patience = self.patience;
        let exchange = async {
            self.connection.flush().await?;
            self.receive(Some(wanted)).await
        };
        let answer = tokio::time::timeout(patience, exchange).await;
        answer
            .ok()
            .transpose()?
            .flatten()
            .with_context(|| format!("no packet of type {wanted} for {patience:?}"))
    }

    /// Receives until a packet of type `wanted` arrives. Without a type, it receives until it has a message.
    async fn receive(&mut self, wanted: Option<u8>) -> Result<Option<RawPacket>> {
        loop {
            if let Some(packet) = self.take_until(wanted)? {
                return Ok(Some(packet));
            }
            // Acknowledge first, because the broker may wait for that.
            self.connection.flush().await?;
            if wanted.is_none() && !self.deliveries.is_empty() {
                return Ok(None);
            }
            self.connection.read_some().await?;
        }
    }

    /// Keeps the messages that were read before a packet of type `wanted`, and queues their acknowledgements.
    fn take_until(&mut self, wanted: Option<u8>) -> Result<Option<RawPacket>> {
        while let Some(mut packet) = self.connection.input.next_packet() {
            match packet.kind() {
                found if Some(found) == wanted => return Ok(Some(packet)),
                kind::PUBLISH => {
                    let Arrival { topic, qos, retain, packet_id, payload, .. } =
                        Arrival::parse(packet, self.is_v5)?;
                    if qos > 0 {
                        put_ack(&mut self.connection.output, if qos == 1 { 0x40 } else { 0x50 }, packet_id);
                    }
                    self.deliveries.push(Delivery { topic, payload: payload.to_vec(), qos, retain });
                }
                kind::PUBREL => put_ack(&mut self.connection.output, 0x70, packet.body.try_get_u16()?),
                other => anyhow::bail!("unexpected packet of type {other}: {packet:?}"),
            }
        }
        Ok(None)
    }
}
