//! The status of a store on Valkey, PostgreSQL or HBase.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What one broker knows about its database.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StoreStatus {
    /// The config section: `kafka`, `valkey`, `postgres` or `hbase`.
    pub kind: String,
    /// The result of the last probe.
    pub state: StoreState,
    /// Why the state is not `Reached`, and the remedy if there is one.
    pub reason: Option<String>,
    /// The random ID of the store. Absent until the broker has started to use the store.
    pub id: Option<String>,
    /// Starts at 1, and increases each time the store loses acknowledged data.
    pub generation: Option<u32>,
    /// The product and version of the server.
    pub version: Option<String>,
    /// The number of replicas that a write waits for, if it is known.
    pub replicas: Option<u16>,
    /// Server settings and conditions that need attention but do not stop the broker.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The last time that the store lost acknowledged data.
    pub last_loss: Option<StoreLoss>,
}

/// Whether a broker can use its database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum StoreState {
    /// The first probe has no result yet.
    Connecting,
    /// The database confirms writes.
    Reached,
    /// The database does not respond.
    Unreachable,
    /// The credentials, the server settings or the stored data do not match the config.
    Refused,
    /// Fewer replicas are online than a write needs.
    TooFewReplicas,
}

/// A loss of acknowledged data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StoreLoss {
    /// The time of the detection (RFC 3339).
    #[schemars(extend("format" = "date-time"))]
    pub time: String,
    /// The member ID of the broker that detected the loss.
    pub member: String,
    /// What happened to the store.
    pub reason: String,
}
