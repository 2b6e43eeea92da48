//! Checks the references between tenants, namespaces and streams.

use std::collections::BTreeMap;
use tidemill_contract::config::{Config, ConfigError};
use tidemill_crds::MqttClusterSpec;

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
        spec.tenants.iter().flat_map(|tenant| std::iter::repeat(tenant).zip(&tenant.namespaces))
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
