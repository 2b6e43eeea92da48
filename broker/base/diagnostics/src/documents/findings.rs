//! The documents of `/v1/findings`.

use super::MissingBroker;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The problems that the brokers have detected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Findings {
    /// At most 10 findings of each type. Within a type, the highest `count` is first.
    pub findings: Vec<Finding>,
    /// The brokers that did not respond.
    pub missing: Vec<MissingBroker>,
}

/// The type of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum FindingKind {
    /// Several devices use one client ID. `count` is the number of session takeovers.
    DuplicateClientId,
    /// A client reconnects repeatedly. `count` is the number of connection attempts.
    ReconnectLoop,
    /// A client receives too slowly. `count` is the number of unsent and dropped messages.
    SlowSubscriber,
    /// A persistent session has a large backlog. `count` is the number of messages.
    SessionBacklog,
    /// A shared subscription group has a large backlog. `count` is the number of messages.
    GroupBacklog,
    /// The latest publish to a topic had no receiver. `count` is the number of recorded publishes.
    NoSubscribers,
}

/// One problem with its evidence and remedy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Finding {
    /// The type of the finding.
    pub kind: FindingKind,
    /// The client ID, group name or topic. A value above 256 bytes is truncated and ends with `…`.
    pub subject: String,
    /// The size of the problem. The unit depends on `kind`.
    pub count: u64,
    /// One sentence that describes the problem.
    pub summary: String,
    /// The observations, one sentence each.
    pub evidence: Vec<String>,
    /// The recommended action.
    pub remedy: String,
    /// The member IDs of the brokers that reported the evidence.
    pub brokers: Vec<String>,
}
