//! The documents of `/v1/subscribers`.

use super::MissingBroker;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A page of the subscribers of a topic. ACLs are not applied.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SubscriberPage {
    /// Sorted by name.
    pub subscribers: Vec<Subscriber>,
    /// The cursor of the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    /// The brokers whose subscribers are not included.
    pub missing: Vec<MissingBroker>,
}

/// A receiver with a topic filter that matches the topic.
#[serde_with::skip_serializing_none]
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Subscriber {
    /// A client ID, a shared subscription, `$stream/NAME` or `$bridge/NAME`.
    pub name: String,
    pub kind: SubscriberKind,
    /// At most eight of its matching filters.
    pub filters: Vec<String>,
    /// The highest QoS of the matching subscriptions of a client.
    pub qos: Option<u8>,
    /// The broker of a connected client.
    pub broker: Option<String>,
}

/// `offline` is a persistent session without a connection. `group` is a shared subscription.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum SubscriberKind {
    Connected,
    Offline,
    Group,
    Stream,
    Bridge,
}
