//! The custom resource types of Tidemill, and their definitions as YAML.
//!
//! Keys of the spec have the same names as the keys of the broker's config file.
// The doc comments become the descriptions of the definition.
#![warn(missing_docs)]
#![allow(
    unreachable_pub,
    reason = "the schema derive repeats every struct, with its visibility, inside a function"
)]

mod cluster;
mod definition;
mod user;

pub use cluster::acl::{Acl, AclMode, Action, ClusterRule, Permission, TopicRule};
pub use cluster::admin::{Admin, AdminTls};
pub use cluster::auth::{
    Auth, AuthHttp, AuthSource, HttpCall, HttpEncoding, HttpMethod, Jwt, Ldap, Mosquitto, TemplateValue,
    TokenPlace,
};
pub use cluster::bridge::{Bridge, BridgeKafka, BridgeMqtt, BridgeMqttTls};
pub use cluster::databases::{
    Hbase, HbaseDurability, Postgres, Sentinel, StoreTls, Valkey, ValkeyDurability,
};
pub use cluster::diagnostics::{Diagnostics, Otlp, Tracing};
pub use cluster::drain::Drain;
pub use cluster::file::FileSource;
pub use cluster::kafka::access::{
    ClientSetting, Compression, KafkaSasl, KafkaTls, SaslExtension, SaslMechanism,
};
pub use cluster::kafka::{Durability, Embedded, Kafka, TopicManagement};
pub use cluster::listener::{
    CertificateName, ClientCertificates, IpFamilyPolicy, Listener, ListenerProtocol, ListenerService,
    ListenerTls, ServiceType, TlsLibrary, TrafficPolicy,
};
pub use cluster::monitoring::{DashboardSettings, Monitoring, PodMonitorSettings, PrometheusRuleSettings};
pub use cluster::network_policy::NetworkPolicySettings;
pub use cluster::pod::{KubernetesObject, PodSettings, PullSecret};
pub use cluster::sessions::{QueuePolicy, SessionQueue, Sessions};
pub use cluster::settings::{CoordinationLoss, Limits, Membership, Mqtt, Storage, Text};
pub use cluster::shared::{SharedGroup, SharedStrategy, SharedSubscriptions};
pub use cluster::status::{
    Endpoint, MemberStatus, MqttClusterStatus, PartitionGroupsStatus, ReportedEvents, StorageFormatStatus,
    StoreLoss, StoreStatus, StreamStatus, TopicStatus, condition,
};
pub use cluster::stream::{Stream, StreamArchive, StreamRetention};
pub use cluster::{MqttCluster, MqttClusterSpec};
pub use definition::{mqtt_cluster_definition, mqtt_cluster_yaml, mqtt_user_definition, mqtt_user_yaml};
pub use user::{MqttUser, MqttUserSpec, MqttUserStatus, PasswordSource};
