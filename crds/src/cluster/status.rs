//! The status. It contains nothing that changes all the time, such as times of renewals or counters.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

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
    /// The brokers can use their shared store.
    pub const STORE_READY: &str = "StoreReady";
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
    /// Every broker runs the bridges of the spec and reports no problem with them.
    pub const BRIDGES_READY: &str = "BridgesReady";
    /// The last backup has succeeded, and the next one is not overdue.
    pub const BACKUP_READY: &str = "BackupReady";
    /// The import of `spec.restore` has finished.
    pub const RESTORED: &str = "Restored";
    /// The objects of `spec.monitoring` are applied.
    pub const MONITORING_READY: &str = "MonitoringReady";
    /// Present and false while the PersistentVolumeClaim does not have the size of the spec.
    pub const VOLUME_RESIZED: &str = "VolumeResized";
    /// No zone and no node has more than half of the brokers.
    pub const ZONE_REDUNDANT: &str = "ZoneRedundant";
    /// `spec.paused` is set, and the operator changes nothing.
    pub const PAUSED: &str = "Paused";
}

/// Observed state of a cluster.
#[skip_serializing_none]
#[serde_with::apply(Vec => #[serde(default, skip_serializing_if = "Vec::is_empty")])]
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, KubeSchema, Default)]
#[serde(rename_all = "camelCase")]
pub struct MqttClusterStatus {
    /// Generation of the spec that this status describes.
    pub observed_generation: Option<i64>,
    /// Generation of the last valid spec. The operator applies that spec while the current one is invalid.
    pub valid_generation: Option<i64>,
    /// Always true. The API server omits this field if the CRD is older than 0.3.0. The operator then changes nothing.
    pub schema_v3: Option<bool>,
    /// Number of broker pods.
    #[serde(default)]
    pub replicas: i32,
    /// Number of broker pods that are ready and not terminating.
    #[serde(default)]
    pub ready_replicas: i32,
    /// Number of broker pods that run the current pod template.
    #[serde(default)]
    pub updated_replicas: i32,
    /// Label selector of the broker pods, for the scale subresource.
    pub selector: Option<String>,
    /// Client addresses of each listener.
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub endpoints: Vec<Endpoint>,
    /// Name of the Secret with the `username` and `password` of the generated user. Present only if the spec omits
    /// `auth`.
    pub default_user_secret_name: Option<String>,
    /// The store for messages and state.
    pub store: Option<StoreStatus>,
    /// The cluster's Kafka topics, recorded once all of them exist. If a recorded topic is deleted or recreated,
    /// `TopicsReady` becomes false. The operator does not recreate a recorded topic.
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub topics: Vec<TopicStatus>,
    /// State of each stream.
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub streams: Vec<StreamStatus>,
    /// IDs of the streams and bridge buffers that were removed from the spec. They keep their messages until the
    /// annotation `tidemill.dev/delete-streams` lists them.
    pub removed_streams: Vec<String>,
    /// The last complete online backup.
    pub backup: Option<super::backup::BackupStatus>,
    /// State of each broker, read from its Lease. Absent with `embedded`.
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub members: Vec<MemberStatus>,
    /// Ownership of the partition groups. Absent with `embedded`.
    pub partition_groups: Option<PartitionGroupsStatus>,
    /// Storage format of the store. Absent until a broker has reported it.
    pub storage_format: Option<StorageFormatStatus>,
    /// Time since which Kafka responds again after an outage. Absent once `KafkaReady` is true.
    pub kafka_recovered_at: Option<Time>,
    /// Incidents for which the operator has published an Event. It prevents duplicate Events.
    pub reported: Option<ReportedEvents>,
    /// Conditions of the cluster. `Ready` summarizes them.
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,
}

/// Incidents for which the operator has published an Event.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Default)]
#[serde(rename_all = "camelCase")]
pub struct ReportedEvents {
    /// Lost brokers whose failover is not complete.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost_brokers: Vec<String>,
    /// Number of the membership view that resolved the last network split.
    pub split_view: Option<i64>,
    /// End of the last outage of the Kubernetes API.
    pub api_outage_ended_at: Option<Time>,
}

/// Addresses of one listener.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Endpoint {
    /// Name of the listener.
    pub name: String,
    /// URL inside the Kubernetes cluster, for example `mqtt://demo-mqtt.default.svc:1883`.
    pub url: String,
    /// Node port of a `NodePort` or `LoadBalancer` Service.
    pub node_port: Option<i32>,
    /// IP addresses or host names of the load balancer.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub load_balancer: Vec<String>,
}

/// The store for messages and state. With `kafka` and `embedded`, only `kind` and `guarantee` are present.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema, Default)]
#[serde(rename_all = "camelCase")]
pub struct StoreStatus {
    /// Key of the store in the spec, such as `postgres`.
    pub kind: String,
    /// Which failures can lose acknowledged data with the settings of the spec.
    pub guarantee: String,
    /// Random ID of the store. A store that was emptied has a different ID.
    pub id: Option<String>,
    /// Starts at 1, and increases each time the store loses acknowledged data.
    pub generation: Option<u32>,
    /// Product and version of the database server.
    pub version: Option<String>,
    /// The last loss of acknowledged data.
    pub last_loss: Option<StoreLoss>,
}

/// A loss of acknowledged data.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StoreLoss {
    /// Time of the detection.
    pub time: Time,
    /// Broker that detected the loss. Absent if the operator detected it.
    pub member: Option<String>,
    /// What happened to the store.
    pub reason: String,
}

/// A Kafka topic of the cluster.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TopicStatus {
    /// Name of the topic, including the prefix.
    pub name: String,
    /// Kafka topic ID. A recreated topic has a different ID.
    pub id: Option<String>,
}

/// State of one stream.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StreamStatus {
    /// Name of the stream.
    pub name: String,
    /// Whether every broker captures the stream as specified. Absent if that is unknown, because an embedded broker
    /// has no Lease in which to report it.
    pub ready: Option<bool>,
    /// Name of the stream's Kafka topic.
    pub topic: Option<String>,
    /// Reason why the stream is not ready.
    pub message: Option<String>,
}

/// State of one broker, read from its Lease.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MemberStatus {
    /// Member ID, which is the name of the pod.
    pub name: String,
    /// Member epoch. It increases each time the broker starts, and is 0 before the first start.
    pub epoch: i32,
    /// State of the broker: `Joining`, `Serving`, `Draining` or `Leaving`. It is `Absent` if the Lease has no holder.
    pub state: String,
    /// Number of partition groups that the broker owns.
    pub partition_groups: i32,
    /// Zone of the pod, if it is known.
    pub zone: Option<String>,
}

/// Ownership of the partition groups.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PartitionGroupsStatus {
    /// Number of partition groups in the cluster.
    pub total: i32,
    /// Number of partition groups whose owner holds its member Lease.
    pub owned: i32,
    /// Number of partition groups without such an owner.
    pub unowned: i32,
}

/// The format in which the brokers store data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StorageFormatStatus {
    /// Storage format that the brokers write. A release that does not read this format cannot start.
    pub active: u16,
    /// Always empty, because brokers migrate the store when they start.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waiting_for: Vec<String>,
}

impl StorageFormatStatus {
    /// The status of a store with the format `active`.
    #[must_use]
    pub fn new(active: u16) -> Self {
        Self { active, waiting_for: Vec::new() }
    }
}
