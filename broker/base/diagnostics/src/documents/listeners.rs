//! The documents of `/v1/listeners`.

use super::MissingBroker;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The open listeners of all brokers.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ListenerList {
    /// Sorted by name, and then by broker.
    pub listeners: Vec<ListenerStatus>,
    /// The brokers that did not respond.
    pub missing: Vec<MissingBroker>,
}

/// One listener of one broker.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ListenerStatus {
    /// The name of the listener.
    pub name: String,
    /// The member ID of the broker.
    pub broker: String,
    /// The protocol and the bound address.
    pub url: String,
    /// Whether a client can connect without a username or token.
    pub anonymous: bool,
    /// Whether the listener requests client certificates.
    pub client_certificates: bool,
    /// Whether each connection starts with a PROXY header.
    pub proxy_protocol: bool,
    /// The connected MQTT clients. Absent for an HTTP listener.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clients: Option<u64>,
}
