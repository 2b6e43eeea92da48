//! The documents of `/v1/clients`.

use super::MissingBroker;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tidemill_contract::admin::sessions::SessionLag;

/// A page of connected clients, sorted by client ID.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClientPage {
    /// At most `limit` clients.
    pub clients: Vec<ClientSummary>,
    /// The number of clients on the brokers that responded. Search parameters do not change it.
    pub total: u64,
    /// The value of the parameter `after` for the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    /// The brokers that did not respond.
    pub missing: Vec<MissingBroker>,
}

/// A connected client without its subscriptions.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClientSummary {
    /// The client ID.
    pub client_id: String,
    /// The user that owns the session. Absent for an anonymous client.
    pub user: Option<String>,
    /// The tenant. Absent if the client has none.
    pub tenant: Option<String>,
    /// The IP address. With the PROXY protocol, it is the address that the proxy reports.
    pub address: String,
    /// The source port of the TCP connection.
    pub port: u16,
    /// The name of the listener.
    pub listener: String,
    /// The MQTT version: `3.1`, `3.1.1` or `5.0`.
    pub protocol_version: String,
    /// The member ID of the broker that the client is connected to.
    pub broker: String,
    /// The time at which the connection was accepted (RFC 3339).
    #[schemars(extend("format" = "date-time"))]
    pub connected_time: String,
    /// The keep alive interval in seconds. 0 means that keep alive is disabled.
    pub keep_alive_secs: u16,
    /// Whether the session is persistent.
    pub persistent: bool,
    /// The number of subscriptions, including shared subscriptions and stream subscriptions.
    pub subscription_count: u64,
    /// The number of QoS 1 and 2 messages that were sent but not acknowledged.
    pub in_flight: u64,
    /// The number of messages in memory that wait for the client's Receive Maximum or for the socket.
    pub queued: u64,
    /// The size of the queued messages in bytes.
    pub queued_bytes: u64,
    /// Whether the send buffer of the socket is full.
    pub blocked: bool,
    /// The limit or subscriber that delayed the client's publishes within the last minute.
    pub throttled_by: Option<String>,
    /// The durable backlog. Absent for a clean session, and while the session owner is unavailable.
    pub backlog: Option<SessionLag>,
}

/// A connected client with its subscriptions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Client {
    /// The fields that the list also returns.
    #[serde(flatten)]
    pub summary: ClientSummary,
    /// The session expiry interval in seconds. 4294967295 means that the session never expires.
    pub session_expiry_secs: u32,
    /// The maximum number of messages in flight to the client.
    pub receive_maximum: u16,
    /// The topic of the will message. Absent if the client has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub will_topic: Option<String>,
    /// The subscriptions. If they exceed 1 MiB, the list is shorter than `subscriptionCount`.
    pub subscriptions: Vec<ClientSubscription>,
    /// The brokers that did not respond.
    pub missing: Vec<MissingBroker>,
}

/// A subscription of a connected client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClientSubscription {
    /// The topic filter. For a shared subscription, it starts with `$share`.
    pub filter: String,
    /// The granted QoS.
    pub qos: u8,
    /// The No Local option.
    pub no_local: bool,
    /// The Retain As Published option.
    pub retain_as_published: bool,
    /// The Retain Handling option: 0, 1 or 2.
    pub retain_handling: u8,
    /// The Subscription Identifier. Absent if the subscription has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identifier: Option<u32>,
}
