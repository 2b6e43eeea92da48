//! `MqttUser`: credentials and permissions of one user of a cluster.
#![allow(clippy::duplicated_attributes, reason = "several columns have the same type")]

use crate::cluster::acl::TopicRule;
use crate::cluster::file::OBJECT_NAME;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

/// Credentials and permissions of a user of an `MqttCluster`.
#[skip_serializing_none]
#[derive(CustomResource, Debug, Clone, PartialEq, Serialize, Deserialize, KubeSchema)]
#[kube(
    group = "tidemill.dev",
    version = "v1alpha1",
    kind = "MqttUser",
    plural = "mqttusers",
    shortname = "mqu",
    namespaced,
    doc = "A user of an MqttCluster, with credentials and permissions.",
    status = "MqttUserStatus",
    derive = "PartialEq",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.cluster"),
    printcolumn(name = "Secret", type_ = "string", json_path = ".status.secretName"),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status"
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    printcolumn(
        name = "Status",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].message"
    )
)]
#[x_kube(
    validation = Rule::new("self.cluster == oldSelf.cluster")
        .message("cluster cannot change; create a new MqttUser"),
    validation = Rule::new("has(self.username) == has(oldSelf.username) && (!has(self.username) || self.username == oldSelf.username)")
        .message("username cannot change; create a new MqttUser"),
    validation = Rule::new("has(self.clusterNamespace) == has(oldSelf.clusterNamespace) && (!has(self.clusterNamespace) || self.clusterNamespace == oldSelf.clusterNamespace)")
        .message("clusterNamespace cannot change; create a new MqttUser"),
    validation = Rule::new("!(self.external && has(self.passwordFrom))")
        .message("passwordFrom is not allowed for an external user")
)]
#[serde(rename_all = "camelCase")]
pub struct MqttUserSpec {
    /// Name of the `MqttCluster`. Required. Cannot change.
    #[schemars(length(min = 1, max = 40))]
    pub cluster: String,
    /// Namespace of the `MqttCluster`. One of its tenants must list the namespace of this resource. The username becomes
    /// `TENANT/username`. Cannot change. Default: the namespace of this resource.
    #[schemars(length(min = 1, max = 63), regex(pattern = "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub cluster_namespace: Option<String>,
    /// MQTT username. Cannot change. Default: the name of this resource.
    #[schemars(length(min = 1, max = 256))]
    pub username: Option<String>,
    /// Reads the password from an existing Secret. Not allowed with `external`. Default: a generated password in the
    /// Secret `<name>-mqtt`.
    pub password_from: Option<PasswordSource>,
    /// If true, this resource supplies only ACL rules and no password. The user authenticates with a client
    /// certificate, a token or another authentication source of the cluster. Default: `false`.
    #[serde(default)]
    pub external: bool,
    /// ACL rules of this user, at most 64. They are evaluated after the cluster's `acl.rules` and `acl.files`. The
    /// first matching rule applies. If no rule matches, the action is denied. Default: only the cluster's ACL
    /// applies.
    #[schemars(length(max = 64))]
    pub rules: Option<Vec<TopicRule>>,
}

/// Reference to a password in a Secret in the same namespace.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PasswordSource {
    /// Name of the Secret, which must be in the same namespace. Required.
    #[schemars(length(min = 1, max = 253), regex(pattern = OBJECT_NAME))]
    pub secret_name: String,
    /// Key of the Secret that contains the password. The value is used unchanged, including any trailing newline.
    /// Default: `password`.
    #[schemars(length(min = 1, max = 253))]
    pub key: Option<String>,
}

/// Observed state of a user.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, KubeSchema, Default)]
#[serde(rename_all = "camelCase")]
pub struct MqttUserStatus {
    /// Generation of the spec that this status describes.
    pub observed_generation: Option<i64>,
    /// Name of the Secret that contains the password. Absent for an external or rejected user.
    pub secret_name: Option<String>,
    /// Conditions of the user. The only type is `Ready`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
}

impl MqttUser {
    /// The namespace of this resource, if its cluster is in another namespace.
    #[must_use]
    pub fn foreign_namespace(&self) -> Option<&str> {
        self.metadata
            .namespace
            .as_deref()
            .filter(|own| self.spec.cluster_namespace.as_ref().is_some_and(|other| other != own))
    }

    /// The name in MQTT.
    #[must_use]
    pub fn username(&self) -> &str {
        self.spec.username.as_deref().or(self.metadata.name.as_deref()).unwrap_or_default()
    }
}
