//! What clients may publish and receive. No list of a rule may be empty, because one that is left out matches everything.

use super::file::FileSource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What clients may publish and receive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Default)]
#[serde(rename_all = "camelCase")]
pub struct Acl {
    /// Rules; the first one that applies decides. Changing them restarts no broker.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 1024))]
    pub rules: Vec<ClusterRule>,
    /// Tests of the rules, such as `pump-7 may not read plant/secret/temp`. Rules that break one are not used.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256), inner(length(min = 1, max = 1024)))]
    pub expect: Vec<String>,
    /// Files of rules, tried after `rules` and before those of `MqttUser` resources.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub files: Vec<FileSource>,
    /// What holds where nothing decides.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub otherwise: Option<Permission>,
    /// Whether rules refuse.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<AclMode>,
}

/// A rule that says whom it is for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClusterRule {
    /// What is allowed or refused.
    #[serde(flatten)]
    pub rule: TopicRule,
    /// User names.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 256), inner(length(min = 1, max = 256)))]
    pub users: Vec<String>,
    /// A regular expression that is found in the user name.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024))]
    pub user_regex: Option<String>,
    /// Only clients without a user, or only those with one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub anonymous: Option<bool>,
    /// A regular expression that is found in the client id.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024))]
    pub client_id_regex: Option<String>,
}

/// Has either `allow` or `deny`. It applies if all its conditions hold; a list holds if one of its entries does.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TopicRule {
    /// What the log calls it.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub name: Option<String>,
    /// What it allows: `publish`, `subscribe`, `receive` or `all`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 4))]
    pub allow: Vec<Action>,
    /// What it refuses. Give either this or `allow`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 4))]
    pub deny: Vec<Action>,
    /// Filters, with `${username}` and `${clientid}`; `eq FILTER` is that very filter. Default: all topics.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 64), inner(length(min = 1, max = 1024)))]
    pub topics: Vec<String>,
    /// Client ids.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 64), inner(length(min = 1, max = 256)))]
    pub client_ids: Vec<String>,
    /// Where the client connects from: addresses, or ranges such as `10.0.0.0/8`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 64), inner(length(min = 1, max = 64)))]
    pub addresses: Vec<String>,
    /// Names of listeners.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 16), inner(length(min = 1, max = 15)))]
    pub listeners: Vec<String>,
    /// QoS of the message, or what the subscription asks for.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 3), inner(range(min = 0, max = 2)))]
    pub qos: Vec<u8>,
    /// Only messages that are published with, or without, the retain flag.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retain: Option<bool>,
}

/// What a client does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Action {
    /// Publishes, also by its will.
    Publish,
    /// Subscribes, and receives what the subscription brings.
    Subscribe,
    /// Receives a message. Says nothing about SUBSCRIBE.
    Receive,
    /// Publishes and subscribes.
    All,
}

/// What holds where no rule decides: `allow` or `deny`. Default: `deny`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Permission {
    /// Everything else is allowed.
    Allow,
    /// Everything else is refused.
    Deny,
}

/// `enforce`, or `report`: what rules would refuse is counted, logged and allowed. Default: `enforce`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum AclMode {
    /// Rules refuse.
    Enforce,
    /// Rules only report.
    Report,
}
