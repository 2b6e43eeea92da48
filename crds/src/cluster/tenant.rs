//! `spec.tenants`.

use kube::KubeSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;
use tidemill_contract::config::{Quotas, TenantQueue};

/// A group of clients with its own quotas.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[x_kube(
    validation = Rule::new("(!has(self.isolated) || self.isolated) == (!has(oldSelf.isolated) || oldSelf.isolated)")
        .message("isolated cannot change; add a tenant with another name"),
    validation = Rule::new("!has(self.namespaces) || !has(self.isolated) || self.isolated")
        .message("namespaces requires isolated")
)]
#[serde(rename_all = "camelCase")]
pub struct Tenant {
    /// Unique name: at most 63 characters from a-z, 0-9 and '-'. Usernames that start with `NAME/` belong to the tenant.
    /// Required.
    #[schemars(length(min = 1, max = 63), regex(pattern = "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub name: String,
    /// Other namespaces whose `MqttUser` resources belong to the tenant, at most 16. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 63), regex(pattern = "^[-a-z0-9]+$")))]
    pub namespaces: Vec<String>,
    /// Further usernames, at most 16. An entry that ends with `*` is a prefix. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 256)))]
    pub users: Vec<String>,
    /// Listeners whose clients belong to the tenant. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 15)))]
    pub listeners: Vec<String>,
    /// Gives the tenant its own client IDs and topics. Cannot change. Default: `true`.
    pub isolated: Option<bool>,
    /// Limits for the whole cluster.
    pub quotas: Option<Quotas>,
    /// Lower values of `sessions.queue`. Requires `isolated`.
    pub queue: Option<TenantQueue>,
}

/// Reads `null` as an empty name, which the operator rejects. Serde would treat it as absent, which removes the isolation.
pub(super) fn null_as_blank<'de, D: serde::Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<String>, D::Error> {
    Ok(Some(Option::deserialize(deserializer)?.unwrap_or_default()))
}
