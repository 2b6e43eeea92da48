//! What clients may publish and receive. No list of a rule may be empty, because one that is left out matches everything.

use super::file::FileSource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;
use tidemill_contract::config::{AclMode, Permission};

/// Client authorization.
#[skip_serializing_none]
#[serde_with::apply(Vec => #[serde(default, skip_serializing_if = "Vec::is_empty")])]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Default)]
#[serde(rename_all = "camelCase")]
pub struct Acl {
    /// ACL rules, at most 1,024. The first matching rule applies. Changing them in an existing `acl` restarts no broker.
    /// Default: none.
    #[schemars(length(max = 1024))]
    pub rules: Vec<ClusterRule>,
    /// ACL tests, such as `pump-7 may not read plant/secret/temp`. If a test fails, the brokers keep the previous
    /// rules. Default: none.
    #[schemars(length(max = 256), inner(length(min = 1, max = 1024)))]
    pub expect: Vec<String>,
    /// ACL files in Secrets or ConfigMaps. They are evaluated after `rules` and before the rules of `MqttUser`
    /// resources. Default: none.
    #[schemars(length(max = 16))]
    pub files: Vec<FileSource>,
    /// Decision if no rule matches.
    pub otherwise: Option<Permission>,
    /// Whether the ACL is enforced.
    pub mode: Option<AclMode>,
}

/// An ACL rule of the cluster. It matches if all its conditions match. A list matches if any entry does.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClusterRule {
    /// The actions and the conditions that an `MqttUser` can also use.
    #[serde(flatten)]
    pub rule: TopicRule,
    /// Usernames that the rule matches. Default: all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 256), inner(length(min = 1, max = 256)))]
    pub users: Vec<String>,
    /// Regular expression for the username. It matches anywhere in the name unless it is anchored with `^` and `$`.
    /// Default: all usernames.
    #[schemars(length(min = 1, max = 1024))]
    pub user_regex: Option<String>,
    /// `true` matches only anonymous clients. `false` matches only clients that have a user. Default: both.
    pub anonymous: Option<bool>,
    /// Regular expression for the client ID. It matches anywhere in the ID unless it is anchored with `^` and `$`.
    /// Default: all client IDs.
    #[schemars(length(min = 1, max = 1024))]
    pub client_id_regex: Option<String>,
}

/// An ACL rule. It matches if all its conditions match. A list matches if any entry does.
#[skip_serializing_none]
#[serde_with::apply(Vec => #[serde(default, skip_serializing_if = "Vec::is_empty")])]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TopicRule {
    /// Name that identifies the rule in the broker log.
    #[schemars(length(min = 1, max = 253))]
    pub name: Option<String>,
    /// Actions to allow: `publish`, `subscribe` (which includes `receive`), `receive` or `all`. Set exactly one of
    /// `allow` and `deny`.
    #[schemars(length(min = 1, max = 4))]
    pub allow: Vec<Action>,
    /// Actions to deny: `publish`, `subscribe` (which includes `receive`), `receive` or `all`. Set exactly one of
    /// `allow` and `deny`.
    #[schemars(length(min = 1, max = 4))]
    pub deny: Vec<Action>,
    /// Topic filters that the rule matches. They can contain `${username}` and `${clientid}`. `eq FILTER` matches
    /// only a subscription to exactly that filter. Default: all topics.
    #[schemars(length(min = 1, max = 64), inner(length(min = 1, max = 1024)))]
    pub topics: Vec<String>,
    /// Client IDs that the rule matches. Default: all.
    #[schemars(length(min = 1, max = 64), inner(length(min = 1, max = 256)))]
    pub client_ids: Vec<String>,
    /// Client IP addresses or CIDR ranges that the rule matches, such as `10.0.0.0/8`. Default: all.
    #[schemars(length(min = 1, max = 64), inner(length(min = 1, max = 64)))]
    pub addresses: Vec<String>,
    /// Names of the listeners that the rule matches. Default: all.
    #[schemars(length(min = 1, max = 16), inner(length(min = 1, max = 15)))]
    pub listeners: Vec<String>,
    /// QoS levels that the rule matches: the QoS of the message, or the QoS that a subscription requests. Default:
    /// all.
    #[schemars(length(min = 1, max = 3), inner(range(min = 0, max = 2)))]
    pub qos: Vec<u8>,
    /// `true` matches only messages that were published with the retain flag. `false` matches only messages without
    /// it. Default: both.
    pub retain: Option<bool>,
}

/// A client action: `publish`, `subscribe`, `receive` or `all`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Action {
    /// Publish a message, including a will.
    Publish,
    /// Subscribe, and receive the messages of the subscription.
    Subscribe,
    /// Receive a message. It does not apply to SUBSCRIBE.
    Receive,
    /// Publish and subscribe.
    All,
}
