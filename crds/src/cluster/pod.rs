//! `spec.pod`: additions to the broker pods.
//!
//! Kubernetes' own types have no schema here, because theirs would double the size of the definition. The operator
//! validates them.

use super::file::OBJECT_NAME;
use super::settings::Text;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use serde_with::skip_serializing_none;
use std::borrow::Cow;
use std::collections::BTreeMap;

/// Additions to the broker pods.
#[skip_serializing_none]
#[serde_with::apply(
    Vec => #[serde(default, skip_serializing_if = "Vec::is_empty")],
    BTreeMap => #[serde(default, skip_serializing_if = "BTreeMap::is_empty")],
)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Default)]
#[serde(rename_all = "camelCase")]
pub struct PodSettings {
    /// Pull secrets for the broker image. They must be in the cluster's namespace. Default: none.
    #[schemars(length(max = 16))]
    pub image_pull_secrets: Vec<PullSecret>,
    /// Labels that a node must have to run a broker. Default: none.
    pub node_selector: BTreeMap<String, Text>,
    /// Tolerations, as in a Pod spec. Each needs a `key`. Tolerations of control-plane taints are rejected. Default:
    /// none.
    #[schemars(length(max = 64))]
    pub tolerations: Vec<KubernetesObject>,
    /// Topology spread constraints, as in a Pod spec. A missing `labelSelector` selects the brokers of this cluster.
    /// Default: a preferred spread across nodes.
    #[schemars(length(max = 8))]
    pub topology_spread_constraints: Vec<KubernetesObject>,
    /// Affinity, as in a Pod spec. A `podAntiAffinity` replaces the default. Default: preferred anti-affinity across
    /// zones.
    pub affinity: Option<KubernetesObject>,
    /// Name of the PriorityClass of the pods. Names that start with `system-` are rejected. Default: none.
    #[schemars(length(min = 1, max = 253), regex(pattern = OBJECT_NAME))]
    pub priority_class_name: Option<String>,
    /// Additional labels of the pods. Default: none.
    pub labels: BTreeMap<String, Text>,
    /// Additional annotations of the pods. Default: none.
    pub annotations: BTreeMap<String, Text>,
    /// Additional environment variables of the broker container, as in a Pod spec. Default: none.
    #[schemars(length(max = 128))]
    pub env: Vec<KubernetesObject>,
    /// Additional volumes, as in a Pod spec. The types `configMap`, `secret`, `emptyDir` and `downwardAPI` are
    /// allowed. The value `extraVolumeTypes` of the operator's chart allows more. Default: none.
    #[schemars(length(max = 32))]
    pub volumes: Vec<KubernetesObject>,
    /// Mounts of `pod.volumes` in the broker container, as in a Pod spec. Default: none.
    #[schemars(length(max = 64))]
    pub volume_mounts: Vec<KubernetesObject>,
    /// Annotations of the brokers' ServiceAccount, for example for workload identity. A change restarts no broker.
    /// Default: none.
    pub service_account_annotations: BTreeMap<String, Text>,
}

/// A Secret with registry credentials.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PullSecret {
    /// Name of the pull secret. Required.
    #[schemars(length(min = 1, max = 253), regex(pattern = OBJECT_NAME))]
    pub name: String,
}

/// A value of a built-in Kubernetes type. The API server stores it without validation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct KubernetesObject(pub Map<String, Value>);

impl JsonSchema for KubernetesObject {
    fn schema_name() -> Cow<'static, str> {
        "KubernetesObject".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": "object", "x-kubernetes-preserve-unknown-fields": true})
    }
}
