//! The config section of a database.

use std::path::PathBuf;
use std::sync::Arc;
use tidemill_contract::config::{Config, Hbase, Postgres, Valkey};
use tidemill_store_remote::adapter::Adapter;

/// Valkey requires `sessions.queue.ageSecs`. No test runs for this long.
const QUEUE_AGE_SECS: u32 = 86_400;

/// Its `prefix`, `schema` or `table` is always set.
#[derive(Debug, Clone)]
pub enum Section {
    Valkey(Valkey),
    Postgres(Postgres),
    Hbase(Hbase),
}

impl Section {
    #[must_use]
    pub fn adapter(&self) -> Arc<dyn Adapter> {
        let name = |name: &Option<String>| name.clone().expect("a fixture sets the name of the store");
        match self {
            Self::Valkey(section) => {
                Arc::new(tidemill_store_valkey::ValkeyAdapter::new(section, &name(&section.prefix)))
            }
            Self::Postgres(section) => {
                Arc::new(tidemill_store_postgres::PostgresAdapter::new(section, &name(&section.schema)))
            }
            Self::Hbase(section) => {
                Arc::new(tidemill_store_hbase::HbaseAdapter::new(section, &name(&section.table)))
            }
        }
    }

    /// Adds this section and the settings that it requires to `config`.
    pub fn apply(&self, config: &mut Config) {
        match self.clone() {
            Self::Valkey(section) => {
                config.valkey = Some(section);
                config.sessions.queue.age_secs.get_or_insert(QUEUE_AGE_SECS);
            }
            Self::Postgres(section) => config.postgres = Some(section),
            Self::Hbase(section) => config.hbase = Some(section),
        }
    }

    /// The config of a standalone broker on this store.
    #[must_use]
    pub fn config(&self) -> Config {
        let mut config = Config::default();
        self.apply(&mut config);
        config
    }

    #[must_use]
    pub fn with_partitions(mut self, count: u16, groups: u16) -> Self {
        let (Self::Valkey(Valkey { partitions, partition_groups, .. })
        | Self::Postgres(Postgres { partitions, partition_groups, .. })
        | Self::Hbase(Hbase { partitions, partition_groups, .. })) = &mut self;
        (*partitions, *partition_groups) = (Some(count), Some(groups));
        self
    }

    /// The key `passwordFile`. HBase does not have it.
    pub fn password_file(&mut self) -> Option<&mut Option<PathBuf>> {
        match self {
            Self::Valkey(section) => Some(&mut section.password_file),
            Self::Postgres(section) => Some(&mut section.password_file),
            Self::Hbase(_) => None,
        }
    }
}
