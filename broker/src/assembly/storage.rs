//! Opens the logs and the state: embedded, in Kafka or in a database.

#[cfg(feature = "kafka")]
pub(crate) mod kafka;
mod previous;

use super::database::Database;
use crate::config_file::Environment;
use std::sync::Arc;
use std::time::Duration;
use tidemill_contract::config::{self, Config, Embedded};
use tidemill_contract::names::qualified_cluster;
use tidemill_core::format::OlderFormat;
use tidemill_core::partition::{Partitioning, PartitioningError};
use tidemill_runtime::data_directory::DataDirectory;
use tidemill_store::Log;
use tidemill_store::logs::{LogId, Logs, OpenLogError};
use tidemill_store::retained::RetainedStorage;
use tidemill_store::state::State;
use tidemill_store_embedded::{Durability, EmbeddedStorage, OpenStorageError};

/// The logs or the state cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    #[error(transparent)]
    Embedded(#[from] OpenStorageError),
    /// Kafka's topics do not fit the config.
    #[error(transparent)]
    #[cfg(feature = "kafka")]
    Topics(#[from] tidemill_kafka::TopicsError),
    /// The state in Kafka has a storage format that this process must not use.
    #[error("{0}")]
    #[cfg(feature = "kafka")]
    Format(String),
    /// The storage works, but the cluster's log in it cannot be opened.
    #[error(transparent)]
    Log(#[from] OpenLogError),
    /// The partitioning is invalid. The check of the config refuses it earlier.
    #[error(transparent)]
    Partitioning(#[from] PartitioningError),
}

/// Logs, state and retained messages of a broker.
pub struct Storage {
    pub(super) logs: Arc<dyn Logs>,
    /// The log of the cluster.
    pub(super) log: Arc<dyn Log>,
    pub(super) state: Arc<dyn State>,
    pub(super) retained: RetainedStorage,
    /// Locks the data directory, also with Kafka, so that a second broker on this machine does not fence this one by
    /// accident.
    pub(super) directory: DataDirectory,
    /// The prefix of the cluster's names in Kafka: topics, and the consumer groups and transactional IDs of bridges.
    pub(super) topic_prefix: Option<String>,
    pub(super) database: Option<Database>,
    #[cfg(feature = "kafka")]
    pub(super) kafka: Option<Arc<tidemill_store_kafka::KafkaStorage>>,
}

/// What a broker does with a store of an older format.
pub(super) fn older_format(config: &Config) -> OlderFormat {
    let remedy = "allowRollback prevents the migration, which cannot be undone; create a backup, then remove allowRollback";
    if config.allow_rollback { OlderFormat::Reject { remedy } } else { OlderFormat::Migrate }
}

/// Opens the configured storage. A shared store may be unavailable; the broker then serves what needs no log.
pub(super) async fn open(
    config: &Config,
    environment: &Environment,
    directory: DataDirectory,
    partitioning: Partitioning,
    older: OlderFormat,
) -> Result<Storage, StorageError> {
    let storage = open_store(config, environment, directory, partitioning, older).await?;
    previous::check(storage.directory.path(), config.store().kind());
    Ok(storage)
}

#[cfg_attr(not(feature = "kafka"), expect(unused_variables, reason = "only Kafka uses the environment"))]
async fn open_store(
    config: &Config,
    environment: &Environment,
    directory: DataDirectory,
    partitioning: Partitioning,
    older: OlderFormat,
) -> Result<Storage, StorageError> {
    if let Some(database) = Database::start(config, &directory, partitioning, older) {
        let retained = RetainedStorage::Shared(database.store.retained());
        let storage = Storage::new(Arc::clone(&database.store), retained, directory).await?;
        let topic_prefix = Some(qualified_cluster(config.store_namespace(), &config.cluster.0));
        return Ok(Storage { topic_prefix, database: Some(database), ..storage });
    }
    #[cfg(feature = "kafka")]
    if let Some(kafka) = &config.kafka {
        return kafka::open(config, kafka, environment, older, directory).await;
    }
    let embedded = config.embedded.clone().unwrap_or_default();
    let storage = EmbeddedStorage::open_and_migrate(&directory, partitioning, durability(&embedded), older)?;
    storage.hold_appends();
    let retained = RetainedStorage::Own(storage.retained());
    Storage::new(storage, retained, directory).await
}

impl Storage {
    /// Opens the log of the cluster in `storage`.
    ///
    /// # Errors
    ///
    /// [`StorageError::Log`].
    pub async fn new<S: Logs + State>(
        storage: Arc<S>,
        retained: RetainedStorage,
        directory: DataDirectory,
    ) -> Result<Self, StorageError> {
        let log = Arc::clone(&storage).open_log(LogId::Cluster).await?;
        let logs = Arc::clone(&storage) as Arc<dyn Logs>;
        Ok(Self {
            logs,
            log,
            state: storage,
            retained,
            directory,
            topic_prefix: None,
            database: None,
            #[cfg(feature = "kafka")]
            kafka: None,
        })
    }
}

/// What a power failure can lose.
fn durability(embedded: &Embedded) -> Durability {
    match embedded.durability {
        config::Durability::Fsync => Durability::Fsync,
        config::Durability::Interval => {
            let interval_ms = embedded.sync_interval_ms.unwrap_or(Embedded::SYNC_INTERVAL_MS);
            tracing::warn!(
                interval_ms,
                "embedded.durability is interval: a power failure can lose data acknowledged since the last sync"
            );
            Durability::Interval(Duration::from_millis(interval_ms.into()))
        }
        config::Durability::None => {
            tracing::warn!(
                "embedded.durability is none: a power failure can lose acknowledged data that the \
                 operating system has not written to disk, possibly the last 30 seconds or more"
            );
            Durability::None
        }
    }
}
