//! `MqttUser`: credentials and rights of one user of a cluster.
#![allow(clippy::duplicated_attributes, reason = "several columns have the same type")]

use crate::cluster::acl::TopicRule;
use crate::cluster::file::OBJECT_NAME;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A user of an `MqttCluster`.
#[derive(CustomResource, Debug, Clone, PartialEq, Serialize, Deserialize, KubeSchema)]
#[kube(
    group = "tidemill.dev",
    version = "v1alpha1",
    kind = "MqttUser",
    plural = "mqttusers",
    shortname = "mqu",
    namespaced,
    doc = "A user of an MqttCluster, with credentials and rights.",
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
        .message("cluster cannot change: make another MqttUser"),
    validation = Rule::new("has(self.username) == has(oldSelf.username) && (!has(self.username) || self.username == oldSelf.username)")
        .message("username cannot change: make another MqttUser"),
    validation = Rule::new("!(self.external && has(self.passwordFrom))")
        .message("an external user has no password here")
)]
#[serde(rename_all = "camelCase")]
pub struct MqttUserSpec {
    /// Name of the `MqttCluster` in the same namespace. Cannot change.
    #[schemars(length(min = 1, max = 40))]
    pub cluster: String,
    /// The name in MQTT. Default: that of the resource. Cannot change.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 256))]
    pub username: Option<String>,
    /// Takes the password from a Secret. Default: one is generated into the Secret `<name>-mqtt`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password_from: Option<PasswordSource>,
    /// The user logs in by a certificate, a token or another source of the cluster, and only gets its rules here.
    #[serde(default)]
    pub external: bool,
    /// Tried after the cluster's `acl`; what none of them allows is refused. Default: the cluster alone decides.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub rules: Option<Vec<TopicRule>>,
}

/// A password in a Secret of the same namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PasswordSource {
    /// Name of the Secret.
    #[schemars(length(min = 1, max = 253), regex(pattern = OBJECT_NAME))]
    pub secret_name: String,
    /// The key with the password, which is taken byte by byte. Default: `password`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub key: Option<String>,
}

/// Observed state of a user.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, KubeSchema, Default)]
#[serde(rename_all = "camelCase")]
pub struct MqttUserStatus {
    /// Generation of the spec that this status belongs to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The Secret that has the password.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_name: Option<String>,
    /// The condition `Ready`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
}

impl MqttUser {
    /// The name in MQTT.
    #[must_use]
    pub fn username(&self) -> &str {
        self.spec.username.as_deref().or(self.metadata.name.as_deref()).unwrap_or_default()
    }
}
