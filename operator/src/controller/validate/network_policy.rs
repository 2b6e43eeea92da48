//! Parses `spec.networkPolicy`. An unknown field is an error, because ignoring it would allow more traffic.

use super::Refusal;
use crate::controller::pod::{PodError, parse_list};
use k8s_openapi::api::networking::v1::{NetworkPolicyEgressRule, NetworkPolicyPeer};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tidemill_crds::{KubernetesObject, NetworkPolicySettings};

/// `spec.networkPolicy` in Kubernetes' types. `None` allows all traffic of that kind.
#[derive(Debug, Clone, PartialEq)]
pub struct ValidatedNetworkPolicy {
    pub clients: Option<Vec<NetworkPolicyPeer>>,
    pub admin: Option<Vec<NetworkPolicyPeer>>,
    pub metrics: Vec<NetworkPolicyPeer>,
    pub egress: Option<Vec<NetworkPolicyEgressRule>>,
}

pub(super) fn validate(spec: &NetworkPolicySettings) -> Result<ValidatedNetworkPolicy, Refusal> {
    Ok(ValidatedNetworkPolicy {
        clients: parse("clients", spec.clients.as_deref())?,
        admin: parse("admin", spec.admin.as_deref())?,
        metrics: parse("metrics", spec.metrics.as_deref())?.unwrap_or_default(),
        egress: parse("egress", spec.egress.as_deref())?,
    })
}

fn parse<T: DeserializeOwned + Serialize>(
    key: &str,
    objects: Option<&[KubernetesObject]>,
) -> Result<Option<Vec<T>>, Refusal> {
    let parsed = objects.map(|objects| parse_list(key, objects)).transpose();
    parsed.map_err(|PodError { key, reason }| Refusal::Value {
        key: "networkPolicy",
        reason: format!("{key}: {reason}"),
    })
}
