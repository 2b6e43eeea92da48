//! Persistent sessions in the admin API.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Answer of `GET /v1/sessions`: some persistent sessions, in the order of their client ids.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SessionPage {
    /// At most `limit`.
    pub sessions: Vec<SessionSummary>,
    /// The parameter `after` for the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// One persistent session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SessionSummary {
    /// Client id.
    pub client_id: String,
    /// Whether the client is connected.
    pub connected: bool,
    /// Member id of the broker that the client is connected to. Absent while it is not connected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// Protocol version of the last connection: `3.1`, `3.1.1` or `5.0`.
    pub protocol_version: String,
    /// Session expiry interval in seconds. Absent if the session never expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expiry_secs: Option<u32>,
    /// When the session was created, RFC 3339.
    pub created_time: String,
    /// When the last connection ended, RFC 3339. Absent while the client is connected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disconnected_time: Option<String>,
    /// Number of its subscriptions.
    pub subscription_count: u64,
    /// Messages that wait for the client.
    pub lag: SessionLag,
    /// Messages in flight to the client.
    pub in_flight: u64,
    /// Messages that were sent and not acknowledged. Includes those in flight and the parked ones.
    pub unacknowledged: u64,
    /// Unacknowledged messages that were copied to the session's state; see `sessions.parkAfterSecs`.
    pub parked: u64,
    /// Last acknowledgement, RFC 3339. Absent if there was none since its owner has served the session.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_acknowledgement_time: Option<String>,
    /// Messages that were sent again since its owner has served the session.
    pub redeliveries: u64,
    /// Messages that were dropped since its owner has served the session, by reason: `messages`, `bytes`, `age`,
    /// `expired`, `maxDeliveries`, `lost`.
    pub dropped: BTreeMap<String, u64>,
}

/// Messages that wait for a session: neither sent nor dropped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SessionLag {
    /// Number of messages.
    pub messages: u64,
    /// Their size in bytes.
    pub bytes: u64,
    /// Age of the oldest one in seconds, or more. Absent without messages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub age_secs: Option<u64>,
}

/// Answer of `GET /v1/sessions/{clientId}`: one persistent session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Session {
    /// The same as in the list.
    #[serde(flatten)]
    pub summary: SessionSummary,
    /// Subscriptions in the order of their filters, then shared subscriptions.
    pub subscriptions: Vec<SessionSubscription>,
}

/// One subscription of a session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SessionSubscription {
    /// Topic filter. That of a shared subscription begins with `$share`.
    pub filter: String,
    /// Maximum QoS.
    pub qos: u8,
    /// No Local: the client does not get its own messages.
    pub no_local: bool,
    /// Retain As Published: messages keep their retain flag.
    pub retain_as_published: bool,
    /// MQTT 5.0 subscription identifier.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identifier: Option<u32>,
}
