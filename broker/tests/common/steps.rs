//! The client steps and packets that the tests in `mqtt/` and `process/` share.

use crate::client::{Client, Received, connect};
use std::net::SocketAddr;
use std::num::{NonZeroU16, NonZeroU32};
use std::path::Path;
use tidemill_core::packet::{
    AckKind, Connect, Disconnect, Packet, PacketId, QoS, ReasonCode, Subscribe, SubscribeEntry,
    SubscriptionOptions, Version,
};
use tidemill_testkit::qos2::{PUBACK, PUBCOMP, PUBREL};

/// A broker or a cluster that clients connect to.
pub(crate) trait Endpoint {
    /// The address for the next connection.
    fn address(&self) -> SocketAddr;

    /// Connects, and returns the reason code of CONNACK.
    async fn answer(&self, connect: Connect) -> u8 {
        Client::connect_with(self.address(), connect).await.1.body[1]
    }

    /// Connects a client that must be accepted.
    async fn enter(&self, connect: Connect) -> Client {
        let (client, connack) = Client::connect_with(self.address(), connect).await;
        assert_eq!(connack.body[1], 0, "{connack:?}");
        client
    }

    /// Connects, and checks the Session Present flag.
    async fn attach(&self, connect: Connect, is_present: bool) -> Client {
        let (client, connack) = Client::connect_with(self.address(), connect).await;
        assert_eq!(connack.body[..2], [u8::from(is_present), 0]);
        client
    }

    /// A clean session with one subscription.
    async fn subscriber(&self, version: Version, client_id: &str, filter: &str, qos: QoS) -> Client {
        self.subscriber_with(connect(version, client_id), filter, qos).await
    }

    async fn subscriber_with(&self, connect: Connect, filter: &str, qos: QoS) -> Client {
        let mut client = self.enter(connect).await;
        client.subscribe(&[(filter, qos)]).await;
        client
    }

    /// A subscriber that must be granted QoS 1.
    async fn reader(&self, connect: Connect, filter: &str) -> Client {
        let mut client = self.enter(connect).await;
        assert_eq!(client.ask_for(filter).await, 1, "{filter}");
        client
    }
}

impl Endpoint for SocketAddr {
    fn address(&self) -> SocketAddr {
        *self
    }
}

/// Sets fields of a CONNECT.
pub(crate) trait ConnectOptions {
    /// Resumes the session. MQTT 3.x has no Session Expiry Interval.
    fn persistent(self, expiry_secs: u32) -> Self;
    fn with_login(self, user: &str, password: &str) -> Self;
    fn with_will(self, topic: &str, delay_secs: u32) -> Self;
    fn with_receive_maximum(self, messages: u16) -> Self;
    fn with_packet_limit(self, bytes: u32) -> Self;
}

impl ConnectOptions for Connect {
    fn persistent(self, expiry_secs: u32) -> Self {
        Self { clean_start: false, session_expiry_secs: self.version.is_v5().then_some(expiry_secs), ..self }
    }

    fn with_login(self, user: &str, password: &str) -> Self {
        Self { user_name: Some(user.into()), password: Some(password.to_owned().into()), ..self }
    }

    fn with_will(self, topic: &str, delay_secs: u32) -> Self {
        Self { will: crate::client::will(topic, delay_secs), ..self }
    }

    fn with_receive_maximum(self, messages: u16) -> Self {
        Self { receive_maximum: NonZeroU16::new(messages), ..self }
    }

    fn with_packet_limit(self, bytes: u32) -> Self {
        Self { maximum_packet_bytes: NonZeroU32::new(bytes), ..self }
    }
}

pub(crate) trait ClientSteps {
    /// Publishes at QoS 1. The next packet must be the PUBACK.
    async fn publish_acked(&mut self, topic: &str, payload: &[u8], id: u16);

    /// Receives and acknowledges a QoS 1 message.
    async fn receive_acked(&mut self) -> Received;

    /// Sends PUBREC. The next packet must be a successful PUBREL.
    async fn pubrec(&mut self, id: u16);

    /// Sends PUBREL. The next packet must be a successful PUBCOMP.
    async fn pubrel(&mut self, id: u16);

    /// Sends DISCONNECT. The broker must close the connection without another packet.
    async fn disconnect(&mut self);
}

impl ClientSteps for Client {
    async fn publish_acked(&mut self, topic: &str, payload: &[u8], id: u16) {
        self.publish(topic, payload, Some(id)).await;
        self.expect_ack(PUBACK, id).await;
    }

    async fn receive_acked(&mut self) -> Received {
        let received = self.receive().await;
        self.puback(received.message().1.unwrap()).await;
        received
    }

    async fn pubrec(&mut self, id: u16) {
        self.ack(AckKind::PubRec, id).await;
        assert_eq!(self.receive_ack().await, (PUBREL, id, 0));
    }

    async fn pubrel(&mut self, id: u16) {
        self.ack(AckKind::PubRel, id).await;
        assert_eq!(self.receive_ack().await, (PUBCOMP, id, 0));
    }

    async fn disconnect(&mut self) {
        self.send(Packet::Disconnect(Disconnect::new(ReasonCode::SUCCESS))).await;
        assert_eq!(self.receive_or_end().await, None);
    }
}

pub(crate) fn entry(filter: &str, options: SubscriptionOptions) -> SubscribeEntry {
    SubscribeEntry { filter: filter.into(), options }
}

pub(crate) fn subscribe_packet(id: u16, filter: &str, options: SubscriptionOptions) -> Packet {
    let (packet_id, entries) = (PacketId::new(id).unwrap(), vec![entry(filter, options)]);
    Packet::Subscribe(Subscribe { packet_id, identifier: None, entries, user_properties: Vec::new() })
}

/// The value of the first series in `metrics` that starts with `name`.
pub(crate) fn metric_in(metrics: &str, name: &str) -> u64 {
    let line = metrics.lines().find(|line| line.starts_with(name)).unwrap_or_else(|| panic!("no {name}"));
    line.rsplit(' ').next().unwrap().parse().unwrap()
}

/// Copies the contents of a data directory.
pub(crate) fn copy_directory(from: &Path, to: &Path) {
    assert!(std::process::Command::new("cp").arg("-aT").args([from, to]).status().unwrap().success());
}
