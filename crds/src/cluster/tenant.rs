//! `spec.tenants`.

use schemars::JsonSchema;
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use tidemill_contract::config;

/// A group of clients with its own quotas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(extend("x-kubernetes-validations" = [
    {"rule": "(!has(self.isolated) || self.isolated) == (!has(oldSelf.isolated) || oldSelf.isolated)",
     "message": "isolated cannot change; add a tenant with another name"},
    {"rule": "!has(self.namespaces) || !has(self.isolated) || self.isolated",
     "message": "namespaces requires isolated"}
]))]
pub struct Tenant {
    /// The fields that the config file also has.
    #[serde(flatten, deserialize_with = "shared_section")]
    pub config: config::Tenant,
    /// Other namespaces whose `MqttUser` resources belong to the tenant, at most 16. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(min = 1, max = 63), regex(pattern = "^[-a-z0-9]+$")))]
    pub namespaces: Vec<String>,
}

/// Reads a section of the config file from a resource. Unlike the file, the resource can have empty lists, and a null
/// `tenantClaim`, which is read as in [`null_as_blank`].
pub(super) fn shared_section<'de, T: DeserializeOwned, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    let mut section = Value::deserialize(deserializer)?;
    if let Some(fields) = section.as_object_mut() {
        fields.retain(|_, value| !value.as_array().is_some_and(Vec::is_empty));
        if let Some(claim @ Value::Null) = fields.get_mut("tenantClaim") {
            *claim = "".into();
        }
    }
    serde_json::from_value(section).map_err(D::Error::custom)
}

/// Reads `null` as an empty name, which the operator rejects. Serde would treat it as absent, which removes the isolation.
pub(super) fn null_as_blank<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    Ok(Some(Option::deserialize(deserializer)?.unwrap_or_default()))
}
