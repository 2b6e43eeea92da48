//! Rejected partitions in the admin API.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The rejected partitions of one broker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RefusedPartitions {
    /// The rejected partitions that this broker owns.
    pub partitions: Vec<RefusedPartition>,
}

/// A partition that is not served because its message log or its state is invalid.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RefusedPartition {
    /// The partition number.
    pub partition: u16,
    /// The reason for the rejection.
    pub reason: String,
    /// Whether an administrator has accepted the loss. The broker then serves the partition as soon as its
    /// message log is ready.
    pub accepted: bool,
}
