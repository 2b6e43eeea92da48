//! A client on a [`Connection`] that acknowledges what it receives and keeps it for the test.

use crate::connection::Connection;
use crate::mosquitto::Endpoint;
use crate::wire::{
    Arrival, Login, PINGREQ, Publish, RawPacket, Will, kind, put_ack, put_connect, put_connect_with_will,
    put_login, put_publish, put_subscribe, put_unsubscribe,
};
use anyhow::{Context, Result, ensure};
use bytes::{Buf, BufMut, BytesMut};
use std::time::Duration;

/// A broker that is silent for this long no longer answers, even where a write to disk takes seconds.
const PATIENCE: Duration = Duration::from_secs(30);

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
    ///
    /// # Errors
    ///
    /// When the broker refuses or does not answer within 30 s.
    pub async fn connect(
        endpoint: &Endpoint,
        level: u8,
        client_id: &str,
        clean: bool,
    ) -> Result<(Self, bool)> {
        let mut connect = BytesMut::new();
        put_connect(&mut connect, level, client_id, clean, expiry(clean));
        Self::open(endpoint, level, connect).await
    }

    /// Like [`Self::connect`], in MQTT 5.0, with a will and without keep alive.
    ///
    /// # Errors
    ///
    /// As [`Self::connect`].
    pub async fn connect_with_will(
        endpoint: &Endpoint,
        client_id: &str,
        clean: bool,
        will: Will<'_>,
    ) -> Result<(Self, bool)> {
        let mut connect = BytesMut::new();
        put_connect_with_will(&mut connect, client_id, clean, expiry(clean), will);
        Self::open(endpoint, 5, connect).await
    }

    /// Connects in MQTT 5.0 with a clean session.
    ///
    /// # Errors
    ///
    /// As [`Self::connect`].
    pub async fn log_in(endpoint: &Endpoint, client_id: &str, login: Option<Login<'_>>) -> Result<Self> {
        let mut connect = BytesMut::new();
        put_login(&mut connect, 5, client_id, login);
        Ok(Self::open(endpoint, 5, connect).await?.0)
    }

    /// Publishes an empty message at QoS 1 and returns the reason code of the PUBACK.
    ///
    /// # Errors
    ///
    /// When it does not come within 30 s.
    pub async fn try_publish(&mut self, topic: &str) -> Result<u8> {
        let publish = Publish { topic, qos: 1, retain: false, dup: false, packet_id: self.next_packet_id() };
        put_publish(&mut self.connection.output, publish, self.is_v5, 0);
        Ok(self.answer(kind::PUBACK).await?.body.get(2).copied().unwrap_or(0))
    }

    async fn open(endpoint: &Endpoint, level: u8, connect: BytesMut) -> Result<(Self, bool)> {
        let mut client = Self {
            connection: Connection { output: connect, ..Connection::dial(endpoint).await? },
            is_v5: level == 5,
            last_packet_id: 0,
            patience: PATIENCE,
            deliveries: Vec::new(),
        };
        let connack = client.answer(kind::CONNACK).await?;
        ensure!(connack.body.get(1) == Some(&0), "CONNACK {connack:?}");
        Ok((client, connack.body.first() == Some(&1)))
    }

    /// From now on waits only this long for each answer, instead of 30 s. Useful when no answer is expected.
    pub fn set_patience(&mut self, patience: Duration) {
        self.patience = patience;
    }

    /// Subscribes with these options (in 3.x the QoS) and returns the reason code.
    ///
    /// # Errors
    ///
    /// When there is no SUBACK within 30 s.
    pub async fn subscribe(&mut self, filter: &str, options: u8) -> Result<u8> {
        let packet_id = self.next_packet_id();
        put_subscribe(&mut self.connection.output, self.is_v5, packet_id, &[(filter, options)]);
        let suback = self.answer(kind::SUBACK).await?;
        suback.body.last().copied().context("a SUBACK with a reason")
    }

    /// Unsubscribes and waits for the UNSUBACK.
    ///
    /// # Errors
    ///
    /// When there is no UNSUBACK within 30 s.
    pub async fn unsubscribe(&mut self, filter: &str) -> Result<()> {
        let packet_id = self.next_packet_id();
        put_unsubscribe(&mut self.connection.output, self.is_v5, packet_id, filter);
        self.answer(kind::UNSUBACK).await.map(drop)
    }

    /// Publishes and waits for the last acknowledgement; at QoS 0 for a round trip.
    ///
    /// # Errors
    ///
    /// When it does not come within 30 s.
    pub async fn publish(&mut self, topic: &str, payload: &[u8], qos: u8, retain: bool) -> Result<()> {
        let packet_id = self.next_packet_id();
        self.send(Publish { topic, qos, retain, dup: false, packet_id }, payload).await?;
        if qos == 2 { self.release(packet_id).await } else { Ok(()) }
    }

    /// Sends a PUBLISH and waits for PUBACK or PUBREC; at QoS 0 for a round trip.
    ///
    /// # Errors
    ///
    /// When it does not come within 30 s.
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
    ///
    /// # Errors
    ///
    /// When it does not come within 30 s.
    pub async fn release(&mut self, packet_id: u16) -> Result<()> {
        put_ack(&mut self.connection.output, 0x62, packet_id);
        self.answer(kind::PUBCOMP).await.map(drop)
    }

    /// Sends PINGREQ and waits for PINGRESP: what the broker wrote before has arrived and is acknowledged.
    ///
    /// # Errors
    ///
    /// When it does not come within 30 s.
    pub async fn round_trip(&mut self) -> Result<()> {
        self.connection.output.put_slice(&PINGREQ);
        self.answer(kind::PINGRESP).await.map(drop)
    }

    /// Sends DISCONNECT and waits until the broker closes the connection.
    ///
    /// # Errors
    ///
    /// When it does not within 30 s.
    pub async fn disconnect(mut self) -> Result<Vec<Delivery>> {
        self.connection.output.put_slice(&[0xE0, 0]);
        self.connection.flush().await?;
        let patience = self.patience;
        let closed = async {
            while self.connection.read_some().await.is_ok() {
                while let Some(packet) = self.connection.input.next_packet() {
                    self.take(packet)?;
                }
            }
            anyhow::Ok(())
        };
        tokio::time::timeout(patience, closed).await.context("the broker does not close")??;
        Ok(self.deliveries)
    }

    /// The next message that the test has not taken yet.
    ///
    /// # Errors
    ///
    /// When none comes within 30 s.
    pub async fn next_delivery(&mut self) -> Result<Delivery> {
        let patience = self.patience;
        let search = async {
            while self.deliveries.is_empty() {
                while let Some(packet) = self.connection.input.next_packet() {
                    self.take(packet)?;
                }
                self.connection.flush().await?;
                if self.deliveries.is_empty() {
                    self.connection.read_some().await?;
                }
            }
            Ok(self.deliveries.remove(0))
        };
        tokio::time::timeout(patience, search).await.context("no message")?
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
        let search = async {
            loop {
                self.connection.flush().await?;
                while let Some(packet) = self.connection.input.next_packet() {
                    if packet.kind() == wanted {
                        return Ok(packet);
                    }
                    self.take(packet)?;
                }
                // Acknowledge first, because the broker may wait for that.
                self.connection.flush().await?;
                self.connection.read_some().await?;
            }
        };
        tokio::time::timeout(patience, search)
            .await
            .with_context(|| format!("no packet of type {wanted} for {patience:?}"))?
    }

    /// Keeps a message and queues its acknowledgement.
    fn take(&mut self, mut packet: RawPacket) -> Result<()> {
        match packet.kind() {
            kind::PUBLISH => {
                let delivery = self.take_publish(packet)?;
                self.deliveries.push(delivery);
            }
            kind::PUBREL => {
                ensure!(packet.body.len() >= 2, "PUBREL without packet id");
                put_ack(&mut self.connection.output, 0x70, packet.body.get_u16());
            }
            other => anyhow::bail!("unexpected packet of type {other}: {packet:?}"),
        }
        Ok(())
    }

    fn take_publish(&mut self, packet: RawPacket) -> Result<Delivery> {
        let message = Arrival::parse(packet, self.is_v5)?;
        match message.qos {
            0 => {}
            1 => put_ack(&mut self.connection.output, 0x40, message.packet_id),
            _ => put_ack(&mut self.connection.output, 0x50, message.packet_id),
        }
        let Arrival { topic, qos, retain, .. } = message;
        Ok(Delivery { topic, payload: message.payload.to_vec(), qos, retain })
    }
}

/// The properties of a 5.0 CONNECT: a persistent session expires after ten minutes.
fn expiry(clean: bool) -> &'static [u8] {
    if clean { &[] } else { &[0x11, 0, 0, 2, 88] }
}
