//! Valkey, PostgreSQL and HBase as the store. Secrets replace the files of the broker's config.

use super::file::OBJECT_NAME;
use super::kafka::{GROUPS_RULE, GROUPS_STAY_RULE};
use kube::KubeSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;
use tidemill_contract::config::{HbaseDurability, PostgresDurability, ValkeyDurability, default_partitions};

const ADDRESS: &str = r"^[^,\s/@]+:[0-9]+$";
const ADDRESSES: &str = r"^[^,\s/@]+:[0-9]+(,[^,\s/@]+:[0-9]+)*$";
const PLAIN_NAME: &str = "^[A-Za-z0-9][-A-Za-z0-9_.]*$";
const PARTITIONS_STAY: &str =
    "partitions cannot change because existing session queues would map to different partitions";

/// Valkey or Redis as the store for messages and state.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[x_kube(
    validation = Rule::new("has(self.urlFrom) ? !has(self.address) && !has(self.sentinel) : has(self.address) != has(self.sentinel)")
        .message("exactly one of address and sentinel must be set, or only urlFrom"),
    validation = Rule::new("!has(self.username) || has(self.secretName)").message("username requires secretName"),
    validation = Rule::new("!has(self.durability) || self.durability != 'server' || !has(self.minReplicas) || self.minReplicas == 0")
        .message("minReplicas has no effect with durability: server; remove it, or use fsync or replicas")
        .field_path(".minReplicas"),
    validation = Rule::new(GROUPS_RULE).message("partitionGroups must not exceed partitions").field_path(".partitionGroups"),
    validation = Rule::new(GROUPS_STAY_RULE).message("partitionGroups cannot change").field_path(".partitionGroups")
)]
#[serde(rename_all = "camelCase")]
pub struct Valkey {
    /// Address of the primary, as `host:port`. In cluster mode, one or more nodes, separated by commas. Set exactly one
    /// of `address`, `sentinel` and `urlFrom`.
    #[schemars(length(min = 3, max = 2048), regex(pattern = ADDRESSES))]
    pub address: Option<String>,
    /// Finds the primary through Sentinel. Set exactly one of `address`, `sentinel` and `urlFrom`.
    pub sentinel: Option<Sentinel>,
    /// Secret key with a connection URL, instead of `address`. Default: none.
    pub url_from: Option<UrlSource>,
    /// Name of the Secret with the keys `username` and `password`. Default: no authentication.
    #[schemars(length(min = 1, max = 253), regex(pattern = OBJECT_NAME))]
    pub secret_name: Option<String>,
    /// Username, if the Secret has only the key `password`. With `requirepass`, it is `default`. Default: the key
    /// `username` of the Secret.
    #[schemars(length(min = 1, max = 253))]
    pub username: Option<String>,
    /// Hash tag of all keys. Can change only after a failed restore. Default: `<namespace>.<name>`.
    #[schemars(length(min = 1, max = 253), regex(pattern = PLAIN_NAME))]
    pub prefix: Option<String>,
    /// When a write is acknowledged.
    pub durability: Option<ValkeyDurability>,
    /// Minimum number of replicas that must have a write, 0 to 16. Default: 1, or 0 with `durability: server`.
    #[schemars(range(min = 0, max = 16))]
    pub min_replicas: Option<u16>,
    /// Enables TLS. `{}` trusts public CAs. Default: plaintext.
    pub tls: Option<StoreTls>,
    /// Number of partitions of the message log, 1 to 64. Cannot change. Default: 32.
    #[serde(default = "default_partitions")]
    #[schemars(range(min = 1, max = 64))]
    #[x_kube(validation = Rule::new("self == oldSelf").message(PARTITIONS_STAY))]
    pub partitions: u16,
    /// Number of partition groups, 1 to `partitions`. Cannot change. Default: 16, or `partitions` if that is less.
    #[schemars(range(min = 1, max = 64))]
    pub partition_groups: Option<u16>,
}

/// The Sentinels that monitor the primary.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[x_kube(validation = Rule::new("!has(self.username) || has(self.secretName)").message("username requires secretName"))]
#[serde(rename_all = "camelCase")]
pub struct Sentinel {
    /// Address of each Sentinel, as `host:port`. A majority of them must report the same primary. Required.
    #[schemars(length(min = 1, max = 16), inner(length(min = 3, max = 260), regex(pattern = ADDRESS)))]
    pub addresses: Vec<String>,
    /// Name in the Sentinel setting `sentinel monitor`. Required.
    #[schemars(length(min = 1, max = 253), regex(pattern = PLAIN_NAME))]
    pub primary_name: String,
    /// Name of the Secret with the keys `username` and `password`. Default: no authentication to the Sentinels.
    #[schemars(length(min = 1, max = 253), regex(pattern = OBJECT_NAME))]
    pub secret_name: Option<String>,
    /// Username, if the Secret has only the key `password`. With `requirepass`, it is `default`. Default: the key
    /// `username` of the Secret.
    #[schemars(length(min = 1, max = 253))]
    pub username: Option<String>,
}

/// PostgreSQL as the store for messages and state.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[x_kube(
    validation = Rule::new("has(self.urlFrom) ? !has(self.address) : has(self.address) && has(self.database)")
        .message("set either address and database, or urlFrom"),
    validation = Rule::new("has(self.urlFrom) || has(self.secretName) || has(self.username)")
        .message("set secretName, or set username if the server requires no password"),
    validation = Rule::new(GROUPS_RULE).message("partitionGroups must not exceed partitions").field_path(".partitionGroups"),
    validation = Rule::new(GROUPS_STAY_RULE).message("partitionGroups cannot change").field_path(".partitionGroups")
)]
#[serde(rename_all = "camelCase")]
pub struct Postgres {
    /// Address of the primary, as `host:port`, or of several servers, separated by commas. Do not use a connection
    /// pooler. Required without `urlFrom`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(length(min = 3, max = 2048), regex(pattern = ADDRESSES))]
    pub address: String,
    /// Name of an existing database. Required without `urlFrom`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(length(min = 1, max = 63))]
    pub database: String,
    /// Secret key with a connection URL, instead of `address`. Default: none.
    pub url_from: Option<UrlSource>,
    /// Name of the Secret with the keys `username` and `password`. CloudNativePG names it `<cluster>-app`. Default: no
    /// password.
    #[schemars(length(min = 1, max = 253), regex(pattern = OBJECT_NAME))]
    pub secret_name: Option<String>,
    /// Username, if the Secret has only the key `password`. Required without `secretName` or `urlFrom`. Default: the
    /// key `username` of the Secret.
    #[schemars(length(min = 1, max = 253))]
    pub username: Option<String>,
    /// Schema of all tables. Can change only after a failed restore. Default: `tidemill_<namespace>_<name>`, followed
    /// by a hash if the names contain `-` or are too long.
    #[schemars(length(min = 1, max = 63), regex(pattern = "^[a-z_][a-z0-9_]*$"))]
    pub schema: Option<String>,
    /// What makes a commit durable.
    pub durability: Option<PostgresDurability>,
    /// Minimum number of synchronous standbys that must have a write, 0 to 16. Use 0 for a single server. Default: 1.
    #[schemars(range(min = 0, max = 16))]
    pub min_replicas: Option<u16>,
    /// Enables TLS. `{}` trusts public CAs. Default: plaintext.
    pub tls: Option<StoreTls>,
    /// Number of partitions of the message log, 1 to 64. Cannot change. Default: 32.
    #[serde(default = "default_partitions")]
    #[schemars(range(min = 1, max = 64))]
    #[x_kube(validation = Rule::new("self == oldSelf").message(PARTITIONS_STAY))]
    pub partitions: u16,
    /// Number of partition groups, 1 to `partitions`. Cannot change. Default: 16, or `partitions` if that is less.
    #[schemars(range(min = 1, max = 64))]
    pub partition_groups: Option<u16>,
}

/// HBase as the store for messages and state.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[x_kube(
    validation = Rule::new(GROUPS_RULE).message("partitionGroups must not exceed partitions").field_path(".partitionGroups"),
    validation = Rule::new(GROUPS_STAY_RULE).message("partitionGroups cannot change").field_path(".partitionGroups")
)]
#[serde(rename_all = "camelCase")]
pub struct Hbase {
    /// RPC addresses of masters or region servers, as `host:port,host:port`. Required.
    #[schemars(length(min = 3, max = 2048), regex(pattern = ADDRESSES))]
    pub bootstrap_servers: String,
    /// User for simple authentication. Default: `tidemill`.
    #[schemars(length(min = 1, max = 253))]
    pub user: Option<String>,
    /// Name of the table, with an optional HBase namespace and a colon before it. Can change only after a failed
    /// restore. Default: `<namespace>.<name>`.
    #[schemars(length(min = 1, max = 253), regex(pattern = "^([A-Za-z0-9_]+:)?[A-Za-z0-9][-A-Za-z0-9_.]*$"))]
    pub table: Option<String>,
    /// When a write is acknowledged.
    pub durability: Option<HbaseDurability>,
    /// Whether the brokers create a missing table. Default: `true`.
    pub create_table: Option<bool>,
    /// Enables TLS. `{}` trusts public CAs. Default: plaintext.
    pub tls: Option<StoreTls>,
    /// Number of partitions of the message log, 1 to 64. Cannot change. Default: 8.
    #[serde(default = "default_hbase_partitions")]
    #[schemars(range(min = 1, max = 64))]
    #[x_kube(validation = Rule::new("self == oldSelf").message(PARTITIONS_STAY))]
    pub partitions: u16,
    /// Number of partition groups, 1 to `partitions`. Cannot change. Default: 16, or `partitions` if that is less.
    #[schemars(range(min = 1, max = 64))]
    pub partition_groups: Option<u16>,
}

/// TLS for connections to a database.
#[skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct StoreTls {
    /// Name of the Secret with the CA certificates in the key `ca.crt`. Default: public CAs.
    #[schemars(length(min = 1, max = 253), regex(pattern = OBJECT_NAME))]
    pub ca_secret_name: Option<String>,
    /// Name of the Secret with a client certificate in the key `tls.crt` and its private key in `tls.key`. Default: no
    /// client certificate.
    #[schemars(length(min = 1, max = 253), regex(pattern = OBJECT_NAME))]
    pub secret_name: Option<String>,
    /// Whether the server certificate must match the host. `false` requires `caSecretName`. Default: `true`.
    pub verify_hostname: Option<bool>,
}

/// The key of a Secret that contains a connection URL.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct UrlSource {
    /// Name of the Secret. Required.
    #[schemars(length(min = 1, max = 253), regex(pattern = OBJECT_NAME))]
    pub secret_name: String,
    /// Key in the Secret. Required.
    #[schemars(length(min = 1, max = 253), regex(pattern = "^[A-Za-z0-9_][-A-Za-z0-9_.]*$"))]
    pub key: String,
}

fn default_hbase_partitions() -> u16 {
    8
}
