//! The status. It contains nothing that changes all the time, such as times of renewals or counters.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Types of the conditions.
pub mod condition {
    /// Every broker is ready and runs the spec, and nothing is degraded.
    pub const READY: &str = "Ready";
    /// At least one broker is ready and at least one partition group has an owner: clients can connect.
    pub const AVAILABLE: &str = "Available";
    /// Brokers are being added, removed or replaced.
    pub const PROGRESSING: &str = "Progressing";
    /// Something needs attention; the message says what.
    pub const DEGRADED: &str = "Degraded";
    /// The operator and all brokers reach Kafka.
    pub const KAFKA_READY: &str = "KafkaReady";
    /// All topics exist and match the spec.
    pub const TOPICS_READY: &str = "TopicsReady";
    /// Every broker holds its lease and every partition group has an owner.
    pub const MEMBERSHIP_HEALTHY: &str = "MembershipHealthy";
    /// Certificates, users and rules can be used as they are.
    pub const ACCESS_READY: &str = "AccessReady";
    /// Every broker captures the streams of the spec.
    pub const STREAMS_READY: &str = "StreamsReady";
    /// `spec.paused` is set, and the operator changes nothing.
    pub const PAUSED: &str = "Paused";
}

/// Observed state of a cluster.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, KubeSchema, Default)]
#[serde(rename_all = "camelCase")]
pub struct MqttClusterStatus {
    /// Generation of the spec that this status belongs to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Broker pods that exist.
    #[serde(default)]
    pub replicas: i32,
    /// Broker pods that are ready.
    #[serde(default)]
    pub ready_replicas: i32,
    /// Broker pods that run the newest pod template.
    #[serde(default)]
    pub updated_replicas: i32,
    /// Label selector of the broker pods, for the scale subresource.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub selector: Option<String>,
    /// Addresses for clients.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub endpoints: Vec<Endpoint>,
    /// Secret with `username` and `password` of the generated user. Only for a spec without `auth`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub default_user_secret_name: Option<String>,
    /// The Kafka topics of the cluster, from when all of them existed. If one disappears, or another one takes its
    /// name, that is an alarm, and the operator creates no new one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub topics: Vec<TopicStatus>,
    /// The streams of the spec.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub streams: Vec<StreamStatus>,
    /// The brokers, according to their leases.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub members: Vec<MemberStatus>,
    /// Ownership of the partition groups. Absent without leases.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partition_groups: Option<PartitionGroupsStatus>,
    /// The storage format, according to the member leases. Absent without leases, and until a broker has joined.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub storage_format: Option<StorageFormatStatus>,
    /// Conditions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
}

/// Addresses of one listener.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Endpoint {
    /// Name of the listener.
    pub name: String,
    /// URL inside the Kubernetes cluster, for example `mqtt://demo-mqtt.default.svc:1883`.
    pub url: String,
    /// Port on every node, for the Service types NodePort and LoadBalancer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_port: Option<i32>,
    /// Addresses given by the load balancer.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub load_balancer: Vec<String>,
}

/// A Kafka topic of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TopicStatus {
    /// Full name.
    pub name: String,
    /// Id that Kafka gave it. A topic that is deleted and made again has another one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
}

/// A stream of the spec.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StreamStatus {
    /// Its name.
    pub name: String,
    /// Whether every broker captures it as specified. Absent if that is unknown: an embedded broker has no lease to say so.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ready: Option<bool>,
    /// Its topic in Kafka.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// Why it is not ready.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

/// One broker, according to its lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MemberStatus {
    /// Member id: the pod's name.
    pub name: String,
    /// Member epoch: grows with every start of the broker. 0 before the first.
    pub epoch: i32,
    /// `Joining`, `Serving`, `Draining` or `Leaving`; `Absent` when nobody holds the lease.
    pub state: String,
    /// Number of partition groups it owns.
    pub partition_groups: i32,
}

/// Ownership of the partition groups.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PartitionGroupsStatus {
    /// All groups of the cluster.
    pub total: i32,
    /// Groups with an owner.
    pub owned: i32,
    /// Groups without an owner.
    pub unowned: i32,
}

/// The format in which the brokers store data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StorageFormatStatus {
    /// The format that the brokers write: 1 or 2. Once it is 2, a release that reads only format 1 does not start.
    pub active: u16,
    /// What the switch to the next format waits for: older brokers by name, or `allowRollback`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waiting_for: Vec<String>,
}
