//! The sections `valkey`, `postgres` and `hbase` of the config file.
//!
//! Required keys parse as empty if they are absent, because `--set` adds one key at a time. The check rejects them.

mod check;

use super::drain::some_plain_bool;
use crate::bridges::not_null;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// Valkey or Redis as the store.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Valkey {
    /// `host:port` of the primary. In cluster mode, one or more nodes, separated by commas. Not with `sentinel`.
    pub address: Option<String>,
    /// A file with a `redis://` or `rediss://` URL, instead of `address`. It is read for each new connection.
    pub url_file: Option<PathBuf>,
    /// Finds the primary through Sentinel.
    pub sentinel: Option<Sentinel>,
    /// The user. Not with `usernameFile`.
    pub username: Option<String>,
    /// A file with the user. It is read for each new connection.
    pub username_file: Option<PathBuf>,
    /// A file with the password. It is read for each new connection.
    pub password_file: Option<PathBuf>,
    /// The hash tag of all keys. The default is derived from the namespace and the cluster name.
    pub prefix: Option<String>,
    /// What confirms a write.
    #[serde(default)]
    pub durability: ValkeyDurability,
    /// The fewest replicas that must have a write before it is acknowledged.
    pub min_replicas: Option<u16>,
    /// Encrypts the connections.
    #[serde(default, deserialize_with = "not_null")]
    pub tls: Option<StoreTls>,
    /// Partitions of the message log, 1 to 64. Default: 32.
    pub partitions: Option<u16>,
    /// Partition groups, 1 to `partitions`. Default: 16, or `partitions` if that is less.
    pub partition_groups: Option<u16>,
}

impl Valkey {
    /// `minReplicas` or its default.
    #[must_use]
    pub fn min_replicas(&self) -> u16 {
        self.min_replicas.unwrap_or(u16::from(self.durability != ValkeyDurability::Server))
    }
}

/// The Sentinels that monitor the primary.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Sentinel {
    /// `host:port` of each Sentinel. A majority of them must name the same primary.
    #[serde(default)]
    pub addresses: Vec<String>,
    /// The name in `sentinel monitor`.
    #[serde(default)]
    pub primary_name: String,
    /// The user. Not with `usernameFile`.
    pub username: Option<String>,
    /// A file with the user. It is read for each new connection.
    pub username_file: Option<PathBuf>,
    /// A file with the password. It is read for each new connection.
    pub password_file: Option<PathBuf>,
}

/// When a write is acknowledged. With `fsync`, the primary and all online replicas have synced it to disk. With
/// `replicas`, all online replicas have it in memory. With `server`, the primary has responded. Default: `fsync`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Default, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ValkeyDurability {
    /// The primary and all online replicas have synced it to disk.
    #[default]
    Fsync,
    /// All online replicas have it in memory.
    Replicas,
    /// The server has responded.
    Server,
}

/// PostgreSQL as the store.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Postgres {
    /// `host:port` of the primary, or of several servers, separated by commas. The broker uses the one that is no standby.
    #[serde(default)]
    pub address: String,
    /// A file with a `postgres://` URL, instead of `address`. It is read for each new connection.
    pub url_file: Option<PathBuf>,
    /// The database, which must exist.
    #[serde(default)]
    pub database: String,
    /// The user. Not with `usernameFile`.
    pub username: Option<String>,
    /// A file with the user. It is read for each new connection.
    pub username_file: Option<PathBuf>,
    /// A file with the password. It is read for each new connection.
    pub password_file: Option<PathBuf>,
    /// The schema of all tables. The default is derived from the namespace and the cluster name.
    pub schema: Option<String>,
    /// What makes a commit durable.
    pub durability: Option<PostgresDurability>,
    /// The fewest replicas that must have a write before it is acknowledged.
    pub min_replicas: Option<u16>,
    /// Encrypts the connections.
    #[serde(default, deserialize_with = "not_null")]
    pub tls: Option<StoreTls>,
    /// Partitions of the message log, 1 to 64. Default: 32.
    pub partitions: Option<u16>,
    /// Partition groups, 1 to `partitions`. Default: 16, or `partitions` if that is less.
    pub partition_groups: Option<u16>,
}

impl Postgres {
    /// `minReplicas` or its default.
    #[must_use]
    pub fn min_replicas(&self) -> u16 {
        self.min_replicas.unwrap_or(u16::from(!self.trusts_server()))
    }

    /// Whether `durability` is `server`.
    #[must_use]
    pub fn trusts_server(&self) -> bool {
        self.durability == Some(PostgresDurability::Server)
    }
}

/// What makes a commit durable. With `fsync`, brokers require `fsync = on` and check the standbys. With `server`, the
/// storage of the service must be durable, as with Neon. Default: `fsync`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum PostgresDurability {
    /// The primary and its synchronous standbys have synced it to disk.
    Fsync,
    /// The server has responded.
    Server,
}

/// HBase as the store.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Hbase {
    /// `host:port` of masters or region servers, separated by commas.
    #[serde(default)]
    pub bootstrap_servers: String,
    /// The user for simple authentication. Default: `tidemill`.
    pub user: Option<String>,
    /// `table` or `namespace:table`. The default is derived from the namespace and the cluster name.
    pub table: Option<String>,
    /// What confirms a write.
    #[serde(default)]
    pub durability: HbaseDurability,
    /// Whether the broker creates a missing table. Default: true.
    #[serde(default, deserialize_with = "some_plain_bool")]
    pub create_table: Option<bool>,
    /// Encrypts the connections.
    #[serde(default, deserialize_with = "not_null")]
    pub tls: Option<StoreTls>,
    /// Partitions of the message log, 1 to 64. Default: 8.
    pub partitions: Option<u16>,
    /// Partition groups, 1 to `partitions`. Default: 16, or `partitions` if that is less.
    pub partition_groups: Option<u16>,
}

/// When a write is acknowledged. With `replicas`, the HDFS data nodes have it in memory. With `fsync`, they have synced
/// it to disk. Default: `replicas`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Default, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum HbaseDurability {
    /// The data nodes have the write-ahead log entry in memory (`SYNC_WAL`).
    #[default]
    Replicas,
    /// The data nodes have synced it to disk (`FSYNC_WAL`).
    Fsync,
}

/// TLS to a database. The files are read for each new connection.
#[serde_with::skip_serializing_none]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct StoreTls {
    /// The trusted certificate authorities, PEM. Default: those of the system.
    pub ca_file: Option<PathBuf>,
    /// The client certificate with its chain, PEM. Requires `keyFile`.
    pub certificate_file: Option<PathBuf>,
    /// The private key of the client certificate, PEM.
    pub key_file: Option<PathBuf>,
    /// Whether the server certificate must match the host. `false` requires `caFile`. Default: true.
    #[serde(default, deserialize_with = "some_plain_bool")]
    pub verify_hostname: Option<bool>,
}
