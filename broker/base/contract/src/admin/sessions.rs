//! Persistent sessions in the admin API.

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A page of persistent sessions, by default sorted by client ID.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SessionPage {
    /// At most `limit` sessions.
    pub sessions: Vec<SessionSummary>,
    /// The value of the parameter `after` for the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// A persistent session without its subscriptions.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SessionSummary {
    /// The client ID.
    pub client_id: String,
    /// Whether the client is connected.
    pub connected: bool,
    /// The member ID of the broker that the client is connected to. Absent while the client is offline.
    pub host: Option<String>,
    /// The MQTT version of the latest connection.
    #[schemars(extend("enum" = ["3.1", "3.1.1", "5.0"]))]
    pub protocol_version: String,
    /// The session expiry interval in seconds. Absent if the session never expires.
    pub expiry_secs: Option<u32>,
    /// The time at which the session was created (RFC 3339).
    #[schemars(extend("format" = "date-time"))]
    pub created_time: String,
    /// The time at which the last connection closed (RFC 3339). Absent while the client is connected.
    #[schemars(extend("format" = "date-time"))]
    pub disconnected_time: Option<String>,
    /// The number of subscriptions, including shared subscriptions. It also includes removed subscriptions
    /// that still have queued messages.
    pub subscription_count: u64,
    /// The backlog of the session.
    pub lag: SessionLag,
    /// The number of messages in flight on the current connection.
    pub in_flight: u64,
    /// The number of messages that were sent but not acknowledged. It includes the messages in flight.
    pub unacknowledged: u64,
    /// The number of unacknowledged messages that were moved to the backlog log. See `sessions.parkAfterSecs`.
    pub parked: u64,
    /// The time of the latest acknowledgment (RFC 3339). Absent if there was none since the owner of the
    /// session changed or restarted.
    #[schemars(extend("format" = "date-time"))]
    pub last_acknowledgement_time: Option<String>,
    /// The number of redelivered messages. It is reset when the owner of the session changes or restarts.
    pub redeliveries: u64,
    /// The number of dropped messages for each reason. It is reset when the owner of the session changes or
    /// restarts.
    #[schemars(schema_with = "dropped_schema")]
    pub dropped: BTreeMap<String, u64>,
}

/// A backlog: the queued messages that have not been sent or dropped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SessionLag {
    /// The number of messages.
    pub messages: u64,
    /// The size of the messages in bytes.
    pub bytes: u64,
    /// An upper limit for the age of the oldest message in seconds. Absent if the backlog is empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub age_secs: Option<u64>,
}

/// A persistent session with its subscriptions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Session {
    /// The fields that the list also returns.
    #[serde(flatten)]
    pub summary: SessionSummary,
    /// The ordinary subscriptions sorted by topic filter, followed by the shared subscriptions.
    pub subscriptions: Vec<SessionSubscription>,
}

/// A subscription of a persistent session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SessionSubscription {
    /// The topic filter. For a shared subscription, it starts with `$share`.
    pub filter: String,
    /// The maximum QoS.
    #[schemars(extend("enum" = [0, 1, 2]))]
    pub qos: u8,
    /// The No Local option: the client does not receive its own messages.
    pub no_local: bool,
    /// The Retain As Published option: messages keep their RETAIN flag.
    pub retain_as_published: bool,
    /// The Subscription Identifier. Absent if the subscription has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "int32"))]
    pub identifier: Option<u32>,
}

/// The schema of `dropped`: a map of counts, with a property for each reason that the broker reports.
pub(super) fn dropped_schema(generator: &mut SchemaGenerator) -> Schema {
    let reasons = ["messages", "bytes", "age", "expired", "maxDeliveries", "lost"];
    let properties = reasons.map(|reason| (reason, generator.subschema_for::<u64>()));
    let mut schema = generator.subschema_for::<BTreeMap<String, u64>>();
    schema.insert("properties".to_owned(), properties.into_iter().collect());
    schema
}
