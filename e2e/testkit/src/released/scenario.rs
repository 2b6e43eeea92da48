//! What the clients of a released broker published and subscribed to. `write` does it, and `find` checks what that
//! broker stored. The fixtures contain exactly this, so a change here needs new fixtures.

use crate::client::{connect, publish};
pub use crate::qos2::{BOTH, PUBACK, PUBCOMP, PUBREC, PUBREL};
use bytes::Bytes;
use tidemill_core::packet::{Connect, PublishPacket, PublishProperties, QoS, Version};

/// Sessions and messages never expire, because the fixtures are opened at any later date.
const NEVER: u32 = u32::MAX;

/// Where the broker keeps what it stores.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Store {
    DataDirectory,
    /// One broker with its records, sessions, index and retained messages in Kafka or a database.
    Remote,
    /// Kafka as `7b06457` used it: without an index and without retained messages.
    KafkaLogAndState,
}

impl Store {
    /// The numbers of the messages for the session `archive`.
    pub fn backlog(self) -> std::ops::Range<usize> {
        match self {
            Self::DataDirectory => 0..LARGE + SMALL,
            Self::Remote => LARGE..LARGE + SMALL,
            Self::KafkaLogAndState => 0..0,
        }
    }
}

/// A message for the sessions `reader-3` and `reader-5`, which subscribe to `plant/+/temperature` at QoS 2 (identifier 7)
/// and to `plant/#` at QoS 1 with retain as published (identifier 268,435,455).
pub struct Reading {
    pub topic: &'static str,
    pub payload: &'static str,
    pub qos: QoS,
    pub delivered_qos: QoS,
    pub identifiers: &'static [u32],
    pub retain: bool,
    pub has_properties: bool,
}

const PLAIN: Reading = Reading {
    topic: "plant/1/temperature",
    payload: "",
    qos: QoS::AtLeastOnce,
    delivered_qos: QoS::AtLeastOnce,
    identifiers: &[7, 268_435_455],
    retain: false,
    has_properties: false,
};

/// In the order of publishing.
pub const READINGS: [Reading; 8] = [
    Reading { payload: "1: acknowledged", ..PLAIN },
    Reading {
        payload: "2: received, without PUBREC",
        qos: QoS::ExactlyOnce,
        delivered_qos: QoS::ExactlyOnce,
        ..PLAIN
    },
    Reading { payload: "3: acknowledged before those in front of it", ..PLAIN },
    Reading { payload: "4: received, without PUBACK", has_properties: true, ..PLAIN },
    Reading { topic: "plant/größe/temperature", payload: "5: größer", has_properties: true, ..PLAIN },
    Reading {
        topic: "plant/2/log",
        payload: "6: published at a higher QoS than subscribed",
        qos: QoS::ExactlyOnce,
        identifiers: &[268_435_455],
        ..PLAIN
    },
    Reading { topic: "plant/2/status", payload: "7: on", identifiers: &[268_435_455], retain: true, ..PLAIN },
    Reading {
        payload: "8: last",
        qos: QoS::ExactlyOnce,
        delivered_qos: QoS::ExactlyOnce,
        has_properties: true,
        ..PLAIN
    },
];
/// The number of [`READINGS`] that were published while the readers were connected.
pub const READINGS_SENT: usize = 4;
/// Indices of those that the readers acknowledged.
pub const READINGS_ACKNOWLEDGED: [usize; 2] = [0, 2];

impl Reading {
    pub fn published(&self) -> PublishPacket {
        let properties = self.has_properties.then(|| Box::new(every_property()));
        PublishPacket { retain: self.retain, properties, ..message(self.topic, self.payload, self.qos) }
    }
}

/// Every property that a publisher can set.
pub fn every_property() -> PublishProperties {
    PublishProperties {
        payload_is_utf8: Some(true),
        message_expiry_secs: Some(NEVER),
        content_type: Some("text/plain; charset=utf-8".into()),
        response_topic: Some("plant/größe/answer".into()),
        correlation_data: Some(Bytes::from_static(b"\0\x01\xff")),
        subscription_identifiers: Vec::new(),
        user_properties: vec![
            ("unit".into(), "°C".into()),
            ("unit".into(), "K".into()),
            ("größe".into(), "".into()),
        ],
    }
}

/// The retained messages, sorted by topic.
pub fn retained() -> Vec<PublishPacket> {
    let retained = |topic, payload, qos| PublishPacket { retain: true, ..message(topic, payload, qos) };
    let properties = Some(Box::new(every_property()));
    vec![
        retained("retained/at-most-once", "the newer of two", QoS::AtMostOnce),
        retained("retained/exactly-once", "2", QoS::ExactlyOnce),
        PublishPacket { properties, ..retained("retained/größe/温度", "größer", QoS::AtLeastOnce) },
    ]
}

/// Large messages for the session `archive`, more than a segment of the log holds.
pub const LARGE: usize = 17;
/// Small messages after them, more than a block of the queue's index covers.
pub const SMALL: usize = 4_200;

/// The payload of message `number` for the session `archive`.
pub fn archived(number: usize) -> Vec<u8> {
    let mut payload = number.to_string().into_bytes();
    if number < LARGE {
        payload.resize(1_000_000, b'.');
    }
    payload
}

pub fn message(topic: &str, payload: &str, qos: QoS) -> PublishPacket {
    PublishPacket { qos, ..publish(topic, payload.as_bytes(), None) }
}

/// The name of a session that exists once per protocol version.
pub fn name(role: &str, version: Version) -> String {
    format!("{role}-{}", if version.is_v5() { 5 } else { 3 })
}

/// A persistent session that never expires. For 3.1.1 clients that is the setting `sessions.maxExpirySecs`.
pub fn session(version: Version, client_id: &str) -> Connect {
    let session_expiry_secs = version.is_v5().then_some(NEVER);
    Connect { clean_start: false, session_expiry_secs, ..connect(version, client_id) }
}
