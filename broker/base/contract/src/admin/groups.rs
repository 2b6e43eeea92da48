//! Shared subscription groups in the admin API.

use super::sessions::{SessionLag, dropped_schema};
use crate::config::SharedStrategy;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A page of shared subscription groups, sorted by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GroupPage {
    /// At most `limit` groups.
    pub groups: Vec<Group>,
    /// The value of the parameter `after` for the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// A shared subscription group: the clients that share one subscription.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Group {
    /// The full name of the group: `$share/<shareName>/<filter>`.
    pub name: String,
    /// The ShareName.
    pub share_name: String,
    /// The topic filter.
    pub filter: String,
    /// The load-balancing strategy. Absent while no member is connected.
    pub strategy: Option<SharedStrategy>,
    /// The connected members, sorted by client ID.
    pub members: Vec<GroupMember>,
    /// The statistics of the durable queue. Absent if the group has no durable queue.
    pub queue: Option<GroupQueue>,
    /// The time at which the group is deleted unless a member joins (RFC 3339). Absent if no expiry is
    /// scheduled.
    #[schemars(extend("format" = "date-time"))]
    pub end_time: Option<String>,
}

/// A connected member of a shared subscription group.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GroupMember {
    /// The client ID.
    pub client_id: String,
    /// The member ID of the broker that the client is connected to.
    pub host: String,
}

/// The statistics of the durable queue of a shared subscription group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GroupQueue {
    /// The backlog of the group.
    pub lag: SessionLag,
    /// The number of messages in flight to all members.
    pub in_flight: u64,
    /// The number of messages that were sent but not acknowledged. It includes the messages in flight.
    pub unacknowledged: u64,
    /// The number of redelivered messages. It is reset when the owner of the group changes or restarts.
    pub redeliveries: u64,
    /// The number of dropped messages for each reason. It is reset when the owner of the group changes or
    /// restarts.
    #[schemars(schema_with = "dropped_schema")]
    pub dropped: BTreeMap<String, u64>,
}
