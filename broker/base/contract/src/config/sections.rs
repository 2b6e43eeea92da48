//! The sections of the config file.

use crate::units;
use schemars::{JsonSchema, Schema};
use serde::de::{Deserializer, Visitor};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_with::skip_serializing_none;
use std::fmt;
use std::path::PathBuf;

/// Name of a cluster, default `tidemill`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClusterName(pub String);

impl Default for ClusterName {
    fn default() -> Self {
        Self("tidemill".into())
    }
}

/// The admin port.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Admin {
    /// `host:port` to listen on. The admin API (`/v1`) is available there on a loopback address, or with `tokenFile`.
    pub address: String,
    /// A further port that serves the admin API on any address, to clients with a certificate. Default: none.
    pub tls: Option<AdminTls>,
    /// A file with a token. Whoever sends it as `Authorization: Bearer` may use `/v1` at `address`, and nobody else.
    pub token_file: Option<PathBuf>,
    /// A file with a token that allows only reading.
    pub read_only_token_file: Option<PathBuf>,
    /// Accepts the tokens of an identity provider.
    pub jwt: Option<super::AdminJwt>,
    /// Serves `/v1` on loopback without a login, even if MQTT authentication or an ACL is configured.
    #[serde(deserialize_with = "plain_bool", skip_serializing_if = "is_default")]
    pub anonymous: bool,
}

impl Admin {
    /// Whether `address` serves `/v1` to callers with a token.
    #[must_use]
    pub fn accepts_tokens(&self) -> bool {
        self.token_file.is_some() || self.read_only_token_file.is_some() || self.jwt.is_some()
    }
}

impl Default for Admin {
    fn default() -> Self {
        Self {
            address: format!("127.0.0.1:{}", crate::ports::ADMIN),
            tls: None,
            token_file: None,
            read_only_token_file: None,
            jwt: None,
            anonymous: false,
        }
    }
}

/// The admin API with mutual TLS. The files are in PEM format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AdminTls {
    /// `IP:PORT` to listen on.
    #[serde(default = "default_admin_tls_address")]
    pub address: String,
    /// The CA that issues the client certificates.
    pub ca_file: PathBuf,
    /// The common names of the client certificates with the admin role. Other certificates are read-only.
    /// `Config::check` requires it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub admin_common_names: Option<Vec<String>>,
    /// Certificate of this port.
    pub certificate_file: PathBuf,
    /// Its private key.
    pub key_file: PathBuf,
}

fn default_admin_tls_address() -> String {
    format!("[::]:{}", crate::ports::ADMIN_TLS)
}

/// The data directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Data {
    /// Created if it does not exist. The broker that uses it holds a lock on it.
    pub directory: PathBuf,
}

impl Default for Data {
    fn default() -> Self {
        Self { directory: PathBuf::from("./tidemill-data") }
    }
}

/// Default of `partitions`.
#[must_use]
pub fn default_partitions() -> u16 {
    32
}
/// Default of `partitionGroups`.
#[must_use]
pub fn default_partition_groups(partitions: u16) -> u16 {
    partitions.min(16)
}
/// The embedded log of a single broker.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
#[schemars(!deny_unknown_fields)]
pub struct Embedded {
    /// Number of partitions of the message log, 1 to 64. Cannot change. Default: 32.
    #[schemars(range(min = 1, max = 64))]
    #[schemars(extend("x-kubernetes-validations" = [
        {"rule": "self == oldSelf",
         "message": "partitions cannot change because existing session queues would map to different partitions"}
    ]))]
    pub partitions: u16,
    /// Number of partition groups, 1 to `partitions`. Cannot change. Default: 16, or `partitions` if that is less.
    #[schemars(range(min = 1, max = 64))]
    pub partition_groups: Option<u16>,
    /// When the broker syncs messages to disk.
    #[schemars(description = "", skip_serializing_if = "is_default")]
    pub durability: Durability,
    /// Interval between disk syncs in milliseconds, 1 to 60,000. Requires `durability: interval`. Default: 100.
    #[serde(deserialize_with = "units::ms")]
    #[schemars(range(min = 1, max = 60_000))]
    pub sync_interval_ms: Option<u32>,
}

impl Default for Embedded {
    fn default() -> Self {
        Self {
            partitions: default_partitions(),
            partition_groups: None,
            durability: Durability::default(),
            sync_interval_ms: None,
        }
    }
}

impl Embedded {
    /// Default of `syncIntervalMs`.
    pub const SYNC_INTERVAL_MS: u32 = 100;
}

/// When the broker syncs messages to disk. With `fsync`, a power failure loses no acknowledged message. With
/// `interval`, it can lose the messages since the last sync. With `none`, it can lose the messages that the operating
/// system has not written to disk. Default: `fsync`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Default, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Durability {
    /// After a sync. A power failure loses nothing that was acknowledged.
    #[default]
    Fsync,
    /// After the write. A sync follows every `syncIntervalMs`; a power failure can lose the messages since the last
    /// one.
    Interval,
    /// After the write. The operating system decides when the message reaches the disk.
    None,
}

/// How brokers agree on members and on owners of partition groups.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(rename_all = "lowercase")]
pub enum Coordination {
    /// A single broker owns everything. A lock on the data directory keeps a second one out.
    #[default]
    Local,
    /// Through leases in the Kubernetes API.
    Kubernetes,
}

/// Lease timeouts, and the behavior during an outage of the Kubernetes API.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
#[schemars(!deny_unknown_fields, transform = without_defaults)]
pub struct Membership {
    /// Namespace of the leases. Default: the pod's, or the kubeconfig's.
    #[schemars(skip)]
    pub namespace: Option<String>,
    /// Time in seconds without a lease renewal after which a broker's partition groups fail over to other brokers.
    /// Must be at least `stopAfterSecs` + 3. Default: 9, or 20 with 17 or more brokers, or 30 with `disconnect`.
    #[serde(deserialize_with = "units::secs")]
    #[schemars(range(min = 6, max = 300))]
    pub lease_duration_secs: Option<u16>,
    /// Interval between lease renewals in seconds. Default: 2, or 5 with 17 or more brokers.
    #[serde(deserialize_with = "units::secs")]
    #[schemars(range(min = 1, max = 60))]
    pub renew_interval_secs: Option<u16>,
    /// Time in seconds without a successful lease renewal after which a broker disconnects its clients and exits,
    /// unless other brokers confirm its membership. Must be more than twice `renewIntervalSecs`. Default: 6, or 15
    /// with 17 or more brokers, or 25 with `disconnect`.
    #[serde(deserialize_with = "units::secs")]
    #[schemars(range(min = 3, max = 240))]
    pub stop_after_secs: Option<u16>,
    /// If true, a replacement pod with the same name does not count as proof that the previous broker process has
    /// exited. Set it if pods may be force-deleted while their node is unreachable. Default: `false`.
    #[serde(deserialize_with = "plain_bool")]
    pub strict_identity: bool,
    /// What a broker does when it cannot renew its Lease. With `hold` it keeps serving while more than half of the
    /// brokers confirm its membership. With `disconnect` it disconnects its clients and exits. Default: `hold`.
    pub on_coordination_loss: Option<CoordinationLoss>,
    /// The longest outage of the Kubernetes API that brokers tolerate with `hold`, in seconds. Default: 300.
    #[serde(deserialize_with = "units::secs")]
    #[schemars(range(min = 30, max = 3600))]
    pub hold_limit_secs: Option<u16>,
}

/// What a broker does when it cannot renew its Lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Default, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum CoordinationLoss {
    /// It keeps serving while more than half of the brokers confirm its membership.
    #[default]
    Hold,
    /// It disconnects its clients and exits.
    Disconnect,
}

/// Links to the other brokers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Peers {
    /// `host:port` to listen on.
    #[serde(default = "default_peer_address")]
    pub address: String,
    /// `host:port` at which other brokers reach this one. Default in a pod: the IP address of the pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advertised: Option<String>,
    /// Mutual TLS. The name in the certificate is the member id.
    pub tls: PeerTls,
}

fn default_peer_address() -> String {
    format!("[::]:{}", crate::ports::PEERS)
}

/// The files for mutual TLS between brokers, in PEM format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct PeerTls {
    /// Certificate of the cluster's certificate authority.
    pub ca_file: PathBuf,
    /// Certificate of this broker.
    pub certificate_file: PathBuf,
    /// Private key of this broker.
    pub key_file: PathBuf,
}

/// Protocol options that the MQTT specification leaves to the server.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
#[schemars(!deny_unknown_fields, transform = without_defaults)]
pub struct Mqtt {
    /// Maximum Keep Alive in seconds. An MQTT 5 client that requests more, or no Keep Alive, receives this value as
    /// Server Keep Alive. Default: no limit.
    #[serde(deserialize_with = "units::secs")]
    #[schemars(range(min = 1, max = 65535))]
    pub maximum_keep_alive_secs: Option<u16>,
    /// Response Information for MQTT 5 clients that request it, at most 1,024 bytes. `{clientId}` is replaced with
    /// the client ID. Default: none.
    #[schemars(length(min = 1, max = 1024))]
    pub response_information: Option<String>,
    /// Rejects a message whose Payload Format Indicator declares UTF-8 if its payload is not valid UTF-8. Default:
    /// `false`.
    #[serde(deserialize_with = "plain_bool")]
    pub check_payload_format: bool,
    /// Interval in seconds at which each broker publishes the `$SYS/broker/...` topics. 0 disables them. Default: 10.
    #[serde(deserialize_with = "units::secs")]
    #[schemars(range(min = 0, max = 86400))]
    pub sys_interval_secs: u32,
}

impl Default for Mqtt {
    fn default() -> Self {
        Self {
            maximum_keep_alive_secs: None,
            response_information: None,
            check_payload_format: false,
            sys_interval_secs: 10,
        }
    }
}

/// Limits of each broker.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
#[schemars(!deny_unknown_fields, transform = without_defaults)]
pub struct Limits {
    /// Maximum size of an MQTT packet from a client, in bytes. A larger packet closes the connection.
    /// Default: 1 MiB, or 16 MiB with `embedded`.
    #[serde(deserialize_with = "units::bytes")]
    #[schemars(range(min = 128, max = 268_435_455))]
    pub maximum_packet_bytes: Option<u32>,
    /// Maximum number of concurrent connections. Default: 1,000,000.
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub connections: u32,
    /// Receive Maximum: the maximum number of unacknowledged QoS 1 and QoS 2 publishes from one client. Default:
    /// 1,000.
    #[schemars(range(min = 1, max = 65535))]
    pub receive_maximum: u16,
    /// Maximum number of QoS 1 and QoS 2 messages in flight to one MQTT 3.x client. Default: 100.
    #[schemars(range(min = 1, max = 65535))]
    pub in_flight: u16,
    /// Maximum number of outgoing messages that a broker buffers in memory for one connection. Default: no limit.
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub mailbox_messages: Option<u32>,
    /// Maximum total size of the outgoing messages that a broker buffers for one connection, in bytes. Default: 32
    /// MiB, or an eighth of `memoryBytes` if that is less.
    #[serde(deserialize_with = "units::bytes")]
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub mailbox_bytes: Option<u32>,
    /// Maximum number of subscriptions per session. Default: 10,000.
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub subscriptions: u32,
    /// Maximum memory for retained messages, in bytes. Every broker holds all retained messages of the cluster.
    /// Default: 256 MiB, or a quarter of `memoryBytes` if that is less.
    #[serde(deserialize_with = "units::bytes")]
    #[schemars(range(min = 1, max = 1_099_511_627_776_u64))]
    pub retained_bytes: Option<u64>,
    /// Total time for which one slow subscriber can delay QoS 1 and QoS 2 publishers, in milliseconds. 0 disables the
    /// delay. Default: 5,000.
    #[serde(deserialize_with = "units::ms")]
    #[schemars(range(min = 0, max = 3_600_000))]
    pub publisher_delay_ms: Option<u32>,
    /// Maximum number of connections that are not authenticated yet. Default: 20,000.
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub pending_connections: u32,
    /// Maximum number of levels in a topic name or topic filter, 1 to 128. Default: 128.
    #[schemars(range(min = 1, max = 128))]
    pub topic_levels: u8,
    /// Maximum rate of new connections, in connections per second. Default: no limit.
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub connections_per_second: Option<u32>,
    /// Maximum publish rate of one client, in messages per second. The broker applies back-pressure to a faster
    /// client. Default: no limit.
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub publishes_per_second: Option<u32>,
    /// Maximum publish throughput of one client, in bytes per second. The broker applies back-pressure to a faster
    /// client. Default: no limit.
    #[serde(deserialize_with = "units::bytes")]
    #[schemars(range(min = 1, max = 4_294_967_295_u32))]
    pub publish_bytes_per_second: Option<u32>,
    /// Memory usage in bytes above which a broker rejects new clients and throttles publishers. Default: 90% of
    /// `resources.limits.memory`, if that is set.
    #[serde(deserialize_with = "units::bytes")]
    #[schemars(range(min = 1_048_576, max = 1_099_511_627_776_u64))]
    pub memory_bytes: Option<u64>,
}

impl Limits {
    /// `mailboxBytes`, or its default for a memory budget. 32 MiB have room for a 16 MiB message and its neighbors.
    #[must_use]
    pub fn mailbox_bytes_within(&self, budget: Option<u64>) -> u32 {
        let share = u32::try_from(budget.unwrap_or(u64::MAX) / 8).unwrap_or(u32::MAX);
        self.mailbox_bytes.unwrap_or(share.min(32 << 20))
    }

    /// `retainedBytes`, or its default for a memory budget.
    #[must_use]
    pub fn retained_bytes_within(&self, budget: Option<u64>) -> u64 {
        self.retained_bytes.unwrap_or((budget.unwrap_or(u64::MAX) / 4).min(256 << 20))
    }

    /// `publisherDelayMs` or its default.
    #[must_use]
    pub fn publisher_delay_ms(&self) -> u32 {
        self.publisher_delay_ms.unwrap_or(5_000)
    }

    /// Removes the values that brokers of 0.3.0 omit from the hash of their live settings. With another hash, the operator
    /// would report such a cluster as not ready, and hold the new users of its tenants.
    pub(super) fn omit_previous_defaults(&mut self) {
        self.mailbox_messages.take_if(|messages| *messages == 1_000);
        self.retained_bytes.take_if(|bytes| *bytes == 256 << 20);
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            maximum_packet_bytes: None,
            connections: 1_000_000,
            receive_maximum: 1_000,
            in_flight: 100,
            mailbox_messages: None,
            mailbox_bytes: None,
            subscriptions: 10_000,
            retained_bytes: None,
            publisher_delay_ms: None,
            pending_connections: 20_000,
            topic_levels: 128,
            connections_per_second: None,
            publishes_per_second: None,
            publish_bytes_per_second: None,
            memory_bytes: None,
        }
    }
}

/// Accepts `true` and `false` without quotes only. A quoted value may be meant as something else.
pub(super) fn plain_bool<'de, D: Deserializer<'de>>(deserializer: D) -> Result<bool, D::Error> {
    struct PlainBool;

    impl Visitor<'_> for PlainBool {
        type Value = bool;

        fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
            formatter.write_str("true or false, without quotes")
        }

        fn visit_bool<E>(self, value: bool) -> Result<bool, E> {
            Ok(value)
        }
    }

    deserializer.deserialize_any(PlainBool)
}

/// Keeps the defaults of a section out of the CRD. The API server would store them in every `MqttCluster`.
pub(super) fn without_defaults(schema: &mut Schema) {
    let fields = schema.get_mut("properties").and_then(Value::as_object_mut).into_iter().flatten();
    for field in fields.filter_map(|(_, field)| field.as_object_mut()) {
        field.remove("default");
    }
}

pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
