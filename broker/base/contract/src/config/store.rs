//! The store that a config selects.

use super::check::{ConfigError, conflict};
use super::{
    Config, Coordination, Durability, Embedded, Hbase, HbaseDurability, Kafka, Postgres, Valkey,
    ValkeyDurability, default_partition_groups, default_partitions,
};
use crate::names;
use std::sync::LazyLock;

/// The cost of HBase grows with the number of partitions.
const HBASE_PARTITIONS: u16 = 8;

/// The config section of the store for messages and state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Store<'a> {
    /// Files in the data directory.
    Embedded(&'a Embedded),
    /// Kafka.
    Kafka(&'a Kafka),
    /// Valkey or Redis.
    Valkey(&'a Valkey),
    /// PostgreSQL.
    Postgres(&'a Postgres),
    /// HBase.
    Hbase(&'a Hbase),
}

impl Config {
    /// The configured store. The default is the embedded log.
    #[must_use]
    pub fn store(&self) -> Store<'_> {
        static DEFAULT: LazyLock<Embedded> = LazyLock::new(Embedded::default);
        self.stores().next().unwrap_or(Store::Embedded(&DEFAULT))
    }

    /// The namespace that distinguishes this cluster in a shared store. A standalone broker has none.
    #[must_use]
    pub fn store_namespace(&self) -> Option<&str> {
        self.membership.namespace.as_deref().filter(|_| self.coordination == Coordination::Kubernetes)
    }

    fn stores(&self) -> impl Iterator<Item = Store<'_>> {
        let sections = [
            self.kafka.as_ref().map(Store::Kafka),
            self.valkey.as_ref().map(Store::Valkey),
            self.postgres.as_ref().map(Store::Postgres),
            self.hbase.as_ref().map(Store::Hbase),
            self.embedded.as_ref().map(Store::Embedded),
        ];
        sections.into_iter().flatten()
    }

    pub(super) fn check_one_store(&self) -> Result<(), ConfigError> {
        let Some(second) = self.stores().nth(1) else { return Ok(()) };
        let reason = match self.store() {
            Store::Kafka(_) => "cannot be combined with kafka; remove one of the two sections",
            Store::Valkey(_) => "cannot be combined with valkey; remove one of the two sections",
            Store::Postgres(_) => "cannot be combined with postgres; remove one of the two sections",
            Store::Hbase(_) => "cannot be combined with hbase; remove one of the two sections",
            Store::Embedded(_) => "cannot be combined with embedded; remove one of the two sections",
        };
        Err(conflict(second.kind(), reason))
    }

    pub(super) fn check_store(&self) -> Result<(), ConfigError> {
        match self.store() {
            Store::Embedded(_) => Ok(()),
            Store::Kafka(kafka) => kafka.check(),
            Store::Valkey(valkey) => valkey.check(&self.sessions),
            Store::Postgres(postgres) => postgres.check(),
            Store::Hbase(hbase) => hbase.check(),
        }
    }
}

impl Store<'_> {
    /// The key of the config section.
    #[must_use]
    pub fn kind(self) -> &'static str {
        match self {
            Self::Embedded(_) => "embedded",
            Self::Kafka(_) => "kafka",
            Self::Valkey(_) => "valkey",
            Self::Postgres(_) => "postgres",
            Self::Hbase(_) => "hbase",
        }
    }

    /// Whether the store is Valkey, PostgreSQL or HBase.
    #[must_use]
    pub fn is_database(self) -> bool {
        !matches!(self, Self::Embedded(_) | Self::Kafka(_))
    }

    /// `partitions` or its default.
    #[must_use]
    pub fn partition_count(self) -> u16 {
        match self {
            Self::Embedded(Embedded { partitions, .. }) | Self::Kafka(Kafka { partitions, .. }) => {
                *partitions
            }
            Self::Valkey(Valkey { partitions, .. }) | Self::Postgres(Postgres { partitions, .. }) => {
                partitions.unwrap_or_else(default_partitions)
            }
            Self::Hbase(hbase) => hbase.partitions.unwrap_or(HBASE_PARTITIONS),
        }
    }

    /// `partitionGroups` or its default.
    #[must_use]
    pub fn group_count(self) -> u16 {
        let (Self::Embedded(Embedded { partition_groups, .. })
        | Self::Kafka(Kafka { partition_groups, .. })
        | Self::Valkey(Valkey { partition_groups, .. })
        | Self::Postgres(Postgres { partition_groups, .. })
        | Self::Hbase(Hbase { partition_groups, .. })) = self;
        partition_groups.unwrap_or_else(|| default_partition_groups(self.partition_count()))
    }

    /// The topic prefix, key prefix, schema or table, or its default. `None` for the embedded log.
    #[must_use]
    pub fn name(self, namespace: Option<&str>, cluster: &str) -> Option<String> {
        match self {
            Self::Embedded(_) => None,
            Self::Kafka(Kafka { topic_prefix: name, .. })
            | Self::Valkey(Valkey { prefix: name, .. })
            | Self::Hbase(Hbase { table: name, .. }) => {
                Some(name.clone().unwrap_or_else(|| names::qualified_cluster(namespace, cluster)))
            }
            Self::Postgres(Postgres { schema, .. }) => {
                Some(schema.clone().unwrap_or_else(|| names::default_schema(namespace, cluster)))
            }
        }
    }

    /// One sentence that states which failure can lose acknowledged data with these settings.
    #[must_use]
    pub fn guarantee(self) -> &'static str {
        match self {
            Self::Embedded(embedded) => match embedded.durability {
                Durability::Fsync => {
                    "Acknowledged data survives a power failure, but not the loss of the disk."
                }
                Durability::Interval => {
                    "A power failure can lose the data since the last sync, and the loss of the disk loses all data."
                }
                Durability::None => {
                    "A power failure can lose the last 30 seconds or more, and the loss of the disk loses all data."
                }
            },
            Self::Kafka(kafka) if kafka.replication_factor.min(kafka.min_in_sync_replicas) < 2 => {
                "The loss of one Kafka broker can lose acknowledged data."
            }
            Self::Kafka(_) => {
                "Acknowledged data survives as long as one in-sync Kafka replica keeps its data."
            }
            Self::Valkey(valkey) => match (valkey.durability, valkey.min_replicas()) {
                (ValkeyDurability::Fsync, 1..) => {
                    "Acknowledged data survives one failure at a time as long as the nodes keep their volumes."
                }
                (ValkeyDurability::Fsync, 0) => {
                    "Acknowledged data survives a restart, but a failover or the loss of the primary's volume can lose it."
                }
                (ValkeyDurability::Replicas, _) => {
                    "A restart of the primary, a failover or a power failure can lose acknowledged data."
                }
                (ValkeyDurability::Server, _) => {
                    "Any server failure can lose acknowledged data, unless the service stores writes durably before \
                     it responds."
                }
            },
            Self::Postgres(postgres) if postgres.trusts_server() => {
                "Any server failure can lose acknowledged data, unless the storage of the service is durable."
            }
            Self::Postgres(postgres) if postgres.min_replicas() == 0 => {
                "Acknowledged data survives a restart, but a failover or the loss of the primary's volume can lose it."
            }
            Self::Postgres(_) => {
                "Acknowledged data survives the loss of the primary if the most advanced synchronous standby is promoted."
            }
            Self::Hbase(hbase) => match hbase.durability {
                HbaseDurability::Replicas => {
                    "Acknowledged data survives the loss of a region server, but a power failure of all HDFS replicas \
                     can lose it."
                }
                HbaseDurability::Fsync => {
                    "Acknowledged data survives as long as one HDFS replica keeps its disk."
                }
            },
        }
    }
}

#[cfg(test)]
mod tests;
