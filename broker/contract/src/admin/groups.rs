//! Groups of shared subscriptions in the admin API.

use super::sessions::SessionLag;
use crate::config::SharedStrategy;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Answer of `GET /v1/groups`: some groups, in the order of their names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupPage {
    /// At most `limit`.
    pub groups: Vec<Group>,
    /// The parameter `after` for the next page. Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// Answer of `GET /v1/groups/{name}`: the clients that share one subscription.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Group {
    /// `$share/<shareName>/<filter>`.
    pub name: String,
    /// The ShareName.
    pub share_name: String,
    /// The topic filter.
    pub filter: String,
    /// How the member for a message is chosen. Absent while no member is connected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub strategy: Option<SharedStrategy>,
    /// The connected members, in the order of their client ids.
    pub members: Vec<GroupMember>,
    /// Absent if the group keeps no messages in the log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queue: Option<GroupQueue>,
    /// When the group ends unless a member joins, RFC 3339. Absent if no end is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end_time: Option<String>,
}

/// A connected member of a group.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupMember {
    /// Client id.
    pub client_id: String,
    /// Member id of the broker that the client is connected to.
    pub host: String,
}

/// The queue of a group. The fields mean the same as those of a session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupQueue {
    /// Messages that wait for a member.
    pub lag: SessionLag,
    /// Messages in flight to all members.
    pub in_flight: u64,
    /// Messages that were sent and not acknowledged. Includes those in flight.
    pub unacknowledged: u64,
    /// Messages that were sent again since the present owner has served the group.
    pub redeliveries: u64,
    /// Messages that were dropped in that time, by reason.
    pub dropped: BTreeMap<String, u64>,
}
