//! Where messages and state are kept.

pub(crate) mod access;

use access::{ClientSetting, KafkaSasl, KafkaTls};
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;
use std::collections::BTreeMap;
use tidemill_contract::config::{
    Compression, KafkaProducer, default_min_in_sync_replicas, default_partitions, default_replication_factor,
};

pub(super) const GROUPS_RULE: &str = "!has(self.partitionGroups) || self.partitionGroups <= self.partitions";
/// Writing the default value explicitly, or removing it again, is no change.
pub(super) const GROUPS_STAY_RULE: &str = "(has(self.partitionGroups) ? self.partitionGroups : (self.partitions < 16 ? self.partitions : 16)) \
     == (has(oldSelf.partitionGroups) ? oldSelf.partitionGroups : (oldSelf.partitions < 16 ? oldSelf.partitions : 16))";
const GROUPS_GROW_RULE: &str = "(has(self.partitionGroups) ? self.partitionGroups : (self.partitions < 16 ? self.partitions : 16)) \
     >= (has(oldSelf.partitionGroups) ? oldSelf.partitionGroups : (oldSelf.partitions < 16 ? oldSelf.partitions : 16))";

/// Kafka as the store for messages and state.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[x_kube(
    validation = Rule::new("self.minInSyncReplicas <= self.replicationFactor")
        .message("minInSyncReplicas must not exceed replicationFactor, or Kafka would reject every write")
        .field_path(".minInSyncReplicas"),
    validation = Rule::new("!has(self.produceIntervalMs) || !has(self.producer) || self.producer == 'native'")
        .message("produceIntervalMs requires producer: native")
        .field_path(".produceIntervalMs"),
    validation = Rule::new(GROUPS_RULE)
        .message("partitionGroups must not exceed partitions")
        .field_path(".partitionGroups"),
    validation = Rule::new(GROUPS_GROW_RULE)
        .message("partitionGroups cannot decrease because the owners of the removed groups would not be fenced in Kafka")
        .field_path(".partitionGroups")
)]
#[serde(rename_all = "camelCase")]
pub struct Kafka {
    /// Kafka bootstrap servers, as `host:port,host:port`. Required.
    #[schemars(length(min = 3, max = 2048), regex(pattern = "^[^,\\s]+:[0-9]+(,[^,\\s]+:[0-9]+)*$"))]
    pub bootstrap_servers: String,
    /// Enables TLS for connections to Kafka. `{}` trusts public CAs. Default: plaintext.
    pub tls: Option<KafkaTls>,
    /// SASL authentication of the brokers and the operator to Kafka. It is not needed with a client certificate.
    /// Default: none.
    pub sasl: Option<KafkaSasl>,
    /// Rack of the brokers, matching Kafka's `broker.rack`. Brokers fetch from replicas in that rack. The value
    /// `{zone}` selects the zone of each broker's node, and needs Kubernetes 1.35 or later. Default: none.
    #[schemars(length(min = 1, max = 249))]
    pub rack: Option<String>,
    /// Compression of the records that brokers produce.
    pub compression: Option<Compression>,
    /// The client that writes records outside of transactions.
    pub producer: Option<KafkaProducer>,
    /// Minimum time between two Produce requests on a busy connection, in milliseconds, 0 to 1000. Requires the
    /// producer `native`. Default: 2.
    #[schemars(range(min = 0, max = 1000))]
    pub produce_interval_ms: Option<u32>,
    /// Additional librdkafka properties, at most 64. Properties that would weaken delivery guarantees are rejected.
    /// Default: none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 64))]
    pub client: BTreeMap<String, ClientSetting>,
    /// Prefix of the Kafka topic names. Can change only after a failed restore. Default: `<namespace>.<name>`.
    #[schemars(length(min = 1, max = 200), regex(pattern = "^[a-zA-Z0-9._-]+$"))]
    pub topic_prefix: Option<String>,
    /// Replication factor of every Kafka topic. With 1, a power failure of a Kafka broker can lose acknowledged
    /// messages. Default: 3.
    #[serde(default = "default_replication_factor")]
    #[schemars(range(min = 1, max = 100))]
    pub replication_factor: i16,
    /// `min.insync.replicas` of every Kafka topic. Must not exceed `replicationFactor`. Default: 2.
    #[serde(default = "default_min_in_sync_replicas")]
    #[schemars(range(min = 1, max = 100))]
    pub min_in_sync_replicas: i16,
    /// Number of partitions of each Kafka topic, 1 to 64. Stream topics use `streams[].partitions` instead. Cannot
    /// change. Default: 32.
    #[serde(default = "default_partitions")]
    #[schemars(range(min = 1, max = 64))]
    #[x_kube(validation = Rule::new("self == oldSelf").message("partitions cannot change because existing session queues would map to different partitions"))]
    pub partitions: u16,
    /// Number of partition groups, 1 to `partitions`. One broker owns each partition group. Cannot decrease. An
    /// increase stops all brokers and starts them again. Default: 16, or `partitions` if that is less.
    #[schemars(range(min = 1, max = 64))]
    pub partition_groups: Option<u16>,
    /// With `Managed`, the operator creates missing Kafka topics and corrects settings that are weaker than the spec.
    /// With `Observe`, it only checks the topics. Default: `Managed`.
    #[serde(default)]
    pub topic_management: TopicManagement,
}

/// Whether the operator creates and alters Kafka topics (`Managed`) or only checks them (`Observe`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Default)]
pub enum TopicManagement {
    /// The operator creates missing topics and corrects settings that are weaker than the spec.
    #[default]
    Managed,
    /// The operator only checks the topics.
    Observe,
}
