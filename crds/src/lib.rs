//! The custom resource types of Tidemill, and their definitions as YAML.
//!
//! Keys of the spec have the same names as the keys of the broker's config file. Both use the sections of
//! `tidemill-contract`. A section has its own type here if its fields differ from those keys.
// The doc comments become the descriptions of the definition. An optional enum gets the comment of its type.
#![warn(missing_docs)]
#![allow(
    unreachable_pub,
    reason = "the schema derive repeats every struct, with its visibility, inside a function"
)]

mod cluster;
mod definition;
mod user;

pub use cluster::acl::{Acl, Action, ClusterRule, TopicRule};
pub use cluster::admin::{Admin, AdminTls};
pub use cluster::auth::Auth;
pub use cluster::backup::{Backup, BackupStatus, Restore};
pub use cluster::bridge::{
    Bridge, BridgeEndpoint, BridgeEndpointTls, BridgeHttp, BridgeKafka, BridgeMqtt, BridgeMqttTls,
};
pub use cluster::databases::{Hbase, Postgres, Sentinel, StoreTls, UrlSource, Valkey};
pub use cluster::file::FileSource;
pub use cluster::kafka::access::{ClientSetting, KafkaSasl, KafkaTls, SaslExtension};
pub use cluster::kafka::{Kafka, TopicManagement};
pub use cluster::listener::{
    IpFamilyPolicy, Listener, ListenerService, ListenerTls, ServiceType, TrafficDistribution, TrafficPolicy,
};
pub use cluster::monitoring::{DashboardSettings, Monitoring, PodMonitorSettings, PrometheusRuleSettings};
pub use cluster::network_policy::NetworkPolicySettings;
pub use cluster::pod::{KubernetesObject, PodSettings, PullSecret};
pub use cluster::settings::{Storage, Text};
pub use cluster::status::{
    Endpoint, MemberStatus, MqttClusterStatus, PartitionGroupsStatus, ReportedEvents, StorageFormatStatus,
    StoreLoss, StoreStatus, StreamStatus, TopicStatus, condition,
};
pub use cluster::stream::{Stream, StreamArchive, StreamRetention};
pub use cluster::tenant::Tenant;
pub use cluster::{MqttCluster, MqttClusterSpec};
pub use definition::{mqtt_cluster_definition, mqtt_cluster_yaml, mqtt_user_definition, mqtt_user_yaml};
pub use tidemill_contract::config::{
    AclMode, AuthSource, CertificateName, ClientCertificates, Compression, CoordinationLoss, Durability,
    HbaseDurability, HttpEncoding, KafkaProducer, Permission, Protocol as ListenerProtocol, QueuePolicy,
    SaslMechanism, SharedStrategy, TlsLibrary, TokenPlace, ValkeyDurability,
};
pub use user::{MqttUser, MqttUserSpec, MqttUserStatus, PasswordSource};
