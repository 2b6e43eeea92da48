//! Checks the references between tenants, namespaces and streams.

use super::annotations::LAST_APPLIED;
use kube::ResourceExt;
use serde_json::Value;
use std::collections::BTreeMap;
use tidemill_contract::config::{Config, ConfigError};
use tidemill_crds::{MqttCluster, MqttClusterSpec};

/// Returns the tenant of each listed namespace.
pub(super) fn validate(
    spec: &MqttClusterSpec,
    config: &Config,
    own_namespace: Option<&String>,
) -> Result<BTreeMap<String, String>, ConfigError> {
    spec.streams
        .iter()
        .try_for_each(|stream| config.check_tenant_of("streams", &stream.name, stream.tenant.as_deref()))?;
    let mut tenants = BTreeMap::new();
    for (tenant, namespace) in
        spec.tenants.iter().flat_map(|tenant| std::iter::repeat(&tenant.config).zip(&tenant.namespaces))
    {
        let reason = if tenant.isolated == Some(false) || !spec.takes_users() {
            "requires isolated and auth.mqttUsers"
        } else if Some(namespace) == own_namespace {
            "must not contain the namespace of the MqttCluster"
        } else if tenants.insert(namespace.clone(), tenant.name.clone()).is_some() {
            "a namespace is listed twice"
        } else {
            continue;
        };
        return Err(ConfigError::Conflict {
            key: format!("tenants[{}].namespaces", tenant.name).into(),
            reason,
        });
    }
    Ok(tenants)
}

/// `kubectl apply` removes a blank field from the resource, so only its annotation shows the field.
pub(super) fn check_applied(cluster: &MqttCluster) -> Result<(), ConfigError> {
    let Some(text) = cluster.annotations().get(LAST_APPLIED) else { return Ok(()) };
    let (applied, spec) = (&serde_json::from_str::<Value>(text).unwrap_or_default()["spec"], &cluster.spec);
    let is_blank = |parent: &Value, field: &str| parent.get(field).is_some_and(Value::is_null);
    let streams = spec.streams.iter().map(|stream| ("streams", &stream.name, &stream.tenant));
    let bridges = spec.bridges.iter().map(|bridge| ("bridges", &bridge.name, &bridge.tenant));
    let entry = streams.chain(bridges).find(|(section, name, tenant)| {
        let mut entries = applied[section].as_array().into_iter().flatten();
        tenant.is_none() && entries.any(|entry| entry["name"] == **name && is_blank(entry, "tenant"))
    });
    let lacks_claim = spec.auth.iter().flat_map(|auth| &auth.jwt).any(|jwt| jwt.tenant_claim.is_none());
    let key = match entry {
        Some((section, name, _)) => format!("{section}[{name}].tenant"),
        None if lacks_claim && is_blank(&applied["auth"]["jwt"], "tenantClaim") => {
            "auth.jwt.tenantClaim".into()
        }
        None => return Ok(()),
    };
    let reason = "is blank in the applied manifest; set a value or remove the field, and apply it again";
    Err(ConfigError::Conflict { key: key.into(), reason })
}
