//! The config file of the broker, in YAML. Unknown keys are errors. Keys have the same names as in the `MqttCluster`
//! spec. The CRD also uses the types that derive `JsonSchema`, and their comments are its descriptions.
//! Their parameter `F` is a file: a path in the config file, and a key of a Secret or ConfigMap in the CRD.

mod admin_jwt;
mod auth;
mod backup;
mod check;
mod databases;
mod diagnostics;
mod drain;
mod kafka;
mod listeners;
mod live;
mod sections;
mod sessions;
mod shared;
mod store;
mod tenants;
mod tracing;

pub use admin_jwt::{AdminJwt, AdminRoles};
pub use auth::{
    Acl, AclMode, Auth, AuthHttp, AuthSource, HttpCall, HttpEncoding, HttpMethod, Jwt, Ldap, Mosquitto,
    Permission, TokenPlace,
};
pub use backup::Backup;
pub use check::ConfigError;
pub(crate) use check::{DNS_NAME, conflict, invalid_name, missing};
pub use databases::{
    Hbase, HbaseDurability, Postgres, PostgresDurability, Sentinel, StoreTls, Valkey, ValkeyDurability,
};
pub use diagnostics::Diagnostics;
pub use drain::Drain;
pub use kafka::{
    Compression, Kafka, KafkaProducer, KafkaSasl, KafkaTls, SaslMechanism, default_min_in_sync_replicas,
    default_replication_factor,
};
pub use listeners::{
    CertificateName, ClientCertificates, Listener, ListenerTls, Listeners, Protocol, TlsLibrary,
};
pub use sections::*;
pub use sessions::{QueuePolicy, SessionQueue, Sessions};
pub use shared::{SharedGroup, SharedStrategy, SharedSubscriptions};
pub use store::Store;
pub use tenants::{Quotas, Selectors, TENANTS_MAX, Tenant, TenantEntry, TenantQueue};
pub use tracing::{Otlp, Ratio, Tracing};

use crate::bridges::{Bridge, not_null};
use crate::streams::Stream;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// The config file. Every key has a default: an empty file configures a standalone broker.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Config {
    /// Member id of this broker. Default: the name of the pod, or of the host.
    pub member: Option<String>,
    /// Name of the cluster. The names of its leases begin with it.
    pub cluster: ClusterName,
    /// Addresses for clients. Default: `mqtt://localhost:1883`, `ws://localhost:8083/mqtt` and `http://localhost:8085`.
    pub listeners: Listeners,
    /// Health, readiness, metrics and the admin API.
    pub admin: Admin,
    /// The memory for diagnostic events and for the records of messages.
    #[serde(skip_serializing_if = "sections::is_default")]
    pub diagnostics: Diagnostics,
    /// The export of sampled messages to OpenTelemetry.
    #[serde(skip_serializing_if = "sections::is_default")]
    pub tracing: Tracing,
    /// The directory with the embedded log and with the lock that keeps a second broker out.
    pub data: Data,
    /// Who may connect.
    pub auth: Auth,
    /// What clients may publish and receive.
    pub acl: Acl,
    /// Groups of clients with their own quotas and names.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tenants: Vec<Tenant>,
    /// Publishes a message below `$events/clients/` when a client connects or disconnects.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub client_events: bool,
    /// Stores messages and state in Kafka.
    pub kafka: Option<Kafka>,
    /// Stores messages and state in Valkey or Redis.
    #[serde(deserialize_with = "not_null")]
    pub valkey: Option<Valkey>,
    /// Stores messages and state in PostgreSQL.
    #[serde(deserialize_with = "not_null")]
    pub postgres: Option<Postgres>,
    /// Stores messages and state in HBase.
    #[serde(deserialize_with = "not_null")]
    pub hbase: Option<Hbase>,
    /// The embedded log, which is the default store. At most one store can be configured.
    pub embedded: Option<Embedded>,
    /// How brokers agree on members and on owners of partition groups.
    pub coordination: Coordination,
    /// Leases, for `coordination: kubernetes`.
    pub membership: Membership,
    /// Links to the other brokers. Needed with `coordination: kubernetes`.
    pub peers: Option<Peers>,
    /// How a broker of a cluster moves its clients to other brokers.
    #[serde(skip_serializing_if = "sections::is_default")]
    pub drain: Drain,
    /// Persistent sessions.
    pub sessions: Sessions,
    /// Shared subscriptions.
    pub shared_subscriptions: SharedSubscriptions,
    /// Queues that keep the messages of topic filters. A stream that is taken out of this list stays until it is deleted.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub streams: Vec<Stream>,
    /// Instead of `streams`: a file with a revision, which is read again when it changes. The operator writes one.
    pub streams_file: Option<PathBuf>,
    /// Bridges that write MQTT messages to Kafka topics.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub bridges: Vec<Bridge>,
    /// The location and the schedule of online backups.
    pub backup: Option<Backup>,
    /// Behaviour that MQTT leaves to the broker.
    pub mqtt: Mqtt,
    /// Limits.
    pub limits: Limits,
    /// Threads that serve connections. Default: 1 with up to two cores, otherwise one less than there are cores.
    pub threads: Option<u16>,
    /// Exits instead of migrating a store of an older storage format, so that the previous release can still open it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allow_rollback: bool,
}
