//! The documents of `/v1/bans`.

use super::MissingBroker;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tidemill_contract::span::ConfigDuration;

/// The property of a client that a ban matches.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum BanKind {
    ClientId,
    User,
    Address,
}

impl BanKind {
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::ClientId => "clientId",
            Self::User => "user",
            Self::Address => "address",
        }
    }
}

/// A new ban. It replaces a ban with the same kind and value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BanRequest {
    pub kind: BanKind,
    /// The exact client ID, the exact username, or an IP address or CIDR range.
    pub value: String,
    /// The time until the ban expires, at least `1s`.
    pub duration: ConfigDuration,
    /// A note for administrators, at most 256 bytes. The client does not receive it.
    #[serde(default)]
    pub reason: String,
}

/// A ban that has not expired.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Ban {
    /// Derived from the kind and the value.
    pub id: String,
    pub kind: BanKind,
    /// The client ID, the username, or the normalized CIDR range.
    pub value: String,
    /// The note of the author. It can be empty.
    pub reason: String,
    /// The name of the caller that created the ban.
    pub author: String,
    /// The time at which the ban was created.
    pub create_time: String,
    /// The time at which the ban expires.
    pub expiry_time: String,
}

/// The result of creating or deleting a ban.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BanChange {
    pub ban: Ban,
    /// The brokers that have not confirmed the change. They apply it when they reach the store or another broker.
    pub missing: Vec<MissingBroker>,
}

/// A page of bans.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BanPage {
    /// Sorted by kind and value.
    pub bans: Vec<Ban>,
    /// The cursor of the next page. The last page has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}
