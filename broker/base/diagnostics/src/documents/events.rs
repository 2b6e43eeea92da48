//! The documents of `/v1/events`.

use super::MissingBroker;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The recent events of one client ID on all brokers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClientEvents {
    /// The client ID.
    pub client_id: String,
    /// The events, sorted by `time`. The oldest is first.
    pub events: Vec<ClientEvent>,
    /// The responding brokers have all events since this time, except for rejections (RFC 3339).
    #[schemars(extend("format" = "date-time"))]
    pub complete_since: String,
    /// They have all `connected`, `takenOver` and `closed` events since this time (RFC 3339).
    #[schemars(extend("format" = "date-time"))]
    pub connections_complete_since: String,
    /// The brokers that did not respond.
    pub missing: Vec<MissingBroker>,
}

/// The type of an event.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum EventKind {
    /// The broker accepted a connection.
    #[default]
    Connected,
    /// The broker rejected a connection.
    Rejected,
    /// A newer connection with the same client ID replaced the connection.
    TakenOver,
    /// The connection closed for another reason.
    Closed,
    /// The broker granted a subscription.
    Subscribed,
    /// The client removed a subscription.
    Unsubscribed,
    /// The ACL denied a request, or a subscription failed.
    Denied,
    /// The broker dropped a message to or from the client.
    Dropped,
    /// The persistent session expired. If `cause` is `administrator`, an administrator deleted it.
    SessionExpired,
}

impl EventKind {
    /// The name in JSON.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Connected => "connected",
            Self::Rejected => "rejected",
            Self::TakenOver => "takenOver",
            Self::Closed => "closed",
            Self::Subscribed => "subscribed",
            Self::Unsubscribed => "unsubscribed",
            Self::Denied => "denied",
            Self::Dropped => "dropped",
            Self::SessionExpired => "sessionExpired",
        }
    }
}

/// An event, or several identical events.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClientEvent {
    /// The type of the event.
    pub kind: EventKind,
    /// The time of the first occurrence (RFC 3339).
    #[schemars(extend("format" = "date-time"))]
    pub time: String,
    /// The time of the latest occurrence (RFC 3339).
    #[schemars(extend("format" = "date-time"))]
    pub last_time: String,
    /// The number of occurrences. For `dropped`, it is the number of messages.
    pub count: u64,
    /// The member ID of the broker that recorded the event.
    pub broker: String,
    /// A description for people. The wording can change between releases.
    pub reason: String,
    /// For `dropped`, the limit. For `closed`, the initiator: `client`, `network` or `broker`.
    pub cause: Option<String>,
    /// The MQTT 5.0 reason code, also for an MQTT 3 client.
    pub reason_code: Option<u8>,
    /// Identifies the connection. A later connection of the client ID has a higher number.
    pub connection: Option<u64>,
    /// The IP address of the client.
    pub address: Option<String>,
    /// For `connected`, the user that owns the session.
    pub user: Option<String>,
    /// For `connected` and `rejected`, the name of the listener.
    pub listener: Option<String>,
    /// For `connected`, `takenOver` and `closed`, whether the session outlives the connection.
    pub persistent: Option<bool>,
    /// For `connected`, the Clean Start flag.
    pub clean_start: Option<bool>,
    /// For `connected`, whether an existing session was resumed.
    pub session_present: Option<bool>,
    /// For `takenOver`, the IP address of the newer connection, if it is known.
    pub by_address: Option<String>,
    /// For `takenOver`, the broker of the newer connection, if it is known.
    pub by_broker: Option<String>,
    /// The topic or topic filter. A value above 256 bytes is truncated and ends with `…`.
    pub topic: Option<String>,
    /// For `subscribed`, the granted QoS.
    pub qos: Option<u8>,
    /// For `subscribed`, the No Local option.
    pub no_local: Option<bool>,
    /// For `denied`, the request: `publish`, `subscribe` or `receive`.
    pub action: Option<String>,
    /// For `denied`, the deciding ACL rule. Absent if a subscription failed for another reason.
    pub rule: Option<String>,
}
