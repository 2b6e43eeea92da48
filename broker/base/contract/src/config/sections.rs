//! The sections of the config file.

use crate::units;
use schemars::JsonSchema;
use serde::de::{Deserializer, Visitor};
use serde::{Deserialize, Serialize};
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
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Admin {
    /// `host:port` to listen on. The admin API (`/v1`) is available there on a loopback address, or with `tokenFile`.
    pub address: String,
    /// A further port that serves the admin API on any address, to clients with a certificate. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<AdminTls>,
    /// A file with a token. Whoever sends it as `Authorization: Bearer` may use `/v1` at `address`, and nobody else.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token_file: Option<PathBuf>,
    /// A file with a token that allows only reading.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_only_token_file: Option<PathBuf>,
    /// Accepts the tokens of an identity provider.
    #[serde(skip_serializing_if = "Option::is_none")]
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
/// The embedded log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Embedded {
    /// Partitions, 1 to 64. Cannot change once the data directory is created.
    pub partitions: u16,
    /// Partition groups, 1 to `partitions`. Default: 16, or `partitions` if that is less.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partition_groups: Option<u16>,
    /// When a message counts as stored, which decides what a power failure can lose.
    pub durability: Durability,
    /// Milliseconds between two syncs with `durability: interval`, 1 to 60000. Default: 100.
    #[serde(deserialize_with = "units::ms", skip_serializing_if = "Option::is_none")]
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

/// Leases.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Membership {
    /// Namespace of the leases. Default: the pod's, or the kubeconfig's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// Seconds without a renewal after which other brokers take over. Default: by the number of members.
    #[serde(deserialize_with = "units::secs", skip_serializing_if = "Option::is_none")]
    pub lease_duration_secs: Option<u16>,
    /// Seconds between renewals. Default: by the number of members.
    #[serde(deserialize_with = "units::secs", skip_serializing_if = "Option::is_none")]
    pub renew_interval_secs: Option<u16>,
    /// Seconds after its last successful renewal at which this broker stops serving clients. Default: by the number of
    /// members.
    #[serde(deserialize_with = "units::secs", skip_serializing_if = "Option::is_none")]
    pub stop_after_secs: Option<u16>,
    /// A new pod of the same name does not prove that the process of the former pod has ended: its lease must expire.
    #[serde(deserialize_with = "plain_bool")]
    pub strict_identity: bool,
    /// What this broker does when it cannot renew its lease. Default: `hold`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_coordination_loss: Option<CoordinationLoss>,
    /// Seconds after its last successful renewal at which a broker that holds stops serving clients. Default: 300.
    #[serde(deserialize_with = "units::secs", skip_serializing_if = "Option::is_none")]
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

/// Behaviour that MQTT leaves to the broker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Mqtt {
    /// Maximum keep alive in seconds. A 5.0 client that asks for more, or for none, gets this value as Server Keep
    /// Alive. It does not apply to 3.x clients. Default: no limit.
    #[serde(deserialize_with = "units::secs", skip_serializing_if = "Option::is_none")]
    pub maximum_keep_alive_secs: Option<u16>,
    /// Response Information for 5.0 clients that ask for it. `{clientId}` stands for the client id. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub response_information: Option<String>,
    /// Refuses messages whose Payload Format Indicator says UTF-8 and whose payload is not, with 0x99.
    #[serde(deserialize_with = "plain_bool")]
    pub check_payload_format: bool,
    /// Interval in seconds at which the broker publishes `$SYS/broker/...`. 0: never.
    #[serde(deserialize_with = "units::secs")]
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

/// Limits.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Limits {
    /// Maximum size of an MQTT packet from a client, in bytes. Default: 16 MiB, or 1 MiB with a shared store. Read it with
    /// [`Config::maximum_packet_bytes`](super::Config::maximum_packet_bytes).
    #[serde(deserialize_with = "units::bytes", skip_serializing_if = "Option::is_none")]
    pub maximum_packet_bytes: Option<u32>,
    /// Maximum number of connections.
    pub connections: u32,
    /// Maximum number of QoS 1 and 2 messages from a client that are not acknowledged yet. 5.0 clients get it as
    /// Receive Maximum.
    pub receive_maximum: u16,
    /// Maximum number of QoS 1 and 2 messages in flight to a 3.x client. A 5.0 client sends its own Receive Maximum.
    pub in_flight: u16,
    /// Maximum number of messages in memory that wait for one connection. Default: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mailbox_messages: Option<u32>,
    /// Maximum size of the messages that wait for one connection, in bytes. Default: 32 MiB, or less with little memory.
    #[serde(deserialize_with = "units::bytes", skip_serializing_if = "Option::is_none")]
    pub mailbox_bytes: Option<u32>,
    /// Maximum number of subscriptions of one session.
    pub subscriptions: u32,
    /// Maximum memory for retained messages, in bytes. Default: 256 MiB, or less with little memory.
    #[serde(deserialize_with = "units::bytes", skip_serializing_if = "Option::is_none")]
    pub retained_bytes: Option<u64>,
    /// Total time for which a slow subscriber can delay publishers, in milliseconds. Default: 5,000.
    #[serde(deserialize_with = "units::ms", skip_serializing_if = "Option::is_none")]
    pub publisher_delay_ms: Option<u32>,
    /// Maximum number of connections that have not logged in yet.
    pub pending_connections: u32,
    /// Maximum number of levels of a topic or filter.
    pub topic_levels: u8,
    /// Maximum number of new connections in a second. Default: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connections_per_second: Option<u32>,
    /// Messages that are read from one client in a second. Default: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub publishes_per_second: Option<u32>,
    /// Bytes of messages that are read from one client in a second. Default: no limit.
    #[serde(deserialize_with = "units::bytes", skip_serializing_if = "Option::is_none")]
    pub publish_bytes_per_second: Option<u32>,
    /// Memory of the process above which new clients are refused and publishers are slowed. Default: nine tenths of the
    /// container's limit, if there is one.
    #[serde(deserialize_with = "units::bytes", skip_serializing_if = "Option::is_none")]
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

    /// Removes the values that equal the defaults of 0.2.0. That release omits them from its hashes.
    pub fn omit_previous_defaults(&mut self) {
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

pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
