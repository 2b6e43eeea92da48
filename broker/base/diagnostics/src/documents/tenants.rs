//! The documents of `/v1/tenants`.

use super::MissingBroker;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tidemill_contract::config::Quotas;

/// The configured tenants, and the removed tenants that are not purged.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TenantList {
    /// Sorted by name.
    pub tenants: Vec<Tenant>,
    /// The brokers whose usage is not included.
    pub missing: Vec<MissingBroker>,
}

/// The quotas and the usage of a tenant in the whole cluster.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Tenant {
    /// The name of the tenant.
    pub name: String,
    pub state: TenantState,
    /// Whether the tenant has its own client IDs and topics.
    pub isolated: bool,
    pub quotas: Quotas,
    /// The connected MQTT clients.
    pub connections: u64,
    /// The persistent sessions. Always 0 without `isolated`.
    pub sessions: u64,
    /// The accepted messages in the last second.
    pub publishes_per_second: u64,
    /// The accepted bytes in the last second.
    pub publish_bytes_per_second: u64,
    /// The memory of the retained messages. Always 0 without `isolated`.
    pub retained_bytes: u64,
    /// The rate quotas that delayed publishers in the last second.
    pub throttled_by: Vec<String>,
    /// The removed entries whose clients are rejected until a release, such as `user pump-*`.
    pub removed_entries: Vec<String>,
}

/// Whether the clients of a tenant can connect.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum TenantState {
    /// They can connect.
    Active,
    /// The tenant is configured, but not stored yet.
    Pending,
    /// The tenant is no longer configured. Its data remains, and its clients are rejected.
    Removed,
}

/// The result of one request of a purge.
#[derive(Default, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TenantPurge {
    /// The number of deleted sessions.
    pub sessions: u64,
    /// The number of deleted retained messages.
    pub retained_messages: u64,
    /// Whether the tenant is deleted. Otherwise, repeat the request.
    pub complete: bool,
}
