//! `spec.networkPolicy`: the traffic that broker pods need under a default-deny policy.

use super::pod::KubernetesObject;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

/// The NetworkPolicy of the broker pods.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Default)]
#[serde(rename_all = "camelCase")]
pub struct NetworkPolicySettings {
    /// Sources that may connect to the listeners, as in `ingress[].from` of a NetworkPolicy. An empty list allows
    /// none. Default: all.
    #[schemars(length(max = 64))]
    pub clients: Option<Vec<KubernetesObject>>,
    /// Sources that may connect to the metrics port 8080 and to `admin.tls.port`, as in `ingress[].from` of a
    /// NetworkPolicy. An empty list allows none. Default: all.
    #[schemars(length(max = 64))]
    pub admin: Option<Vec<KubernetesObject>>,
    /// Sources in addition to `admin` that may connect only to port 8080, such as Prometheus. Default: none.
    #[schemars(length(max = 64))]
    pub metrics: Option<Vec<KubernetesObject>>,
    /// Egress rules, as in a NetworkPolicy. They must allow the store, the Kubernetes API, the targets of bridges and every
    /// other service that the spec uses. DNS and the other brokers are always allowed. Default: all destinations.
    #[schemars(length(max = 64))]
    pub egress: Option<Vec<KubernetesObject>>,
}
