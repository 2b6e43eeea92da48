//! Opens the logs and the state: embedded, in Kafka or in a database.

use super::database::Database;
use crate::config_file::Environment;
use std::sync::Arc;
use std::time::Duration;
use tidemill_contract::config::{self, Config, Coordination, Embedded, Kafka};
use tidemill_contract::names::{Topics, default_topic_prefix, qualified_cluster};
use tidemill_core::format::StorageFormat;
use tidemill_core::partition::{Partitioning, PartitioningError};
use tidemill_kafka::{TopicCreation, TopicsError};
use tidemill_runtime::data_directory::DataDirectory;
use tidemill_runtime::format::FormatGate;
use tidemill_store::Log;
use tidemill_store::logs::{LogId, Logs, OpenLogError};
use tidemill_store::retained::RetainedStorage;
use tidemill_store::state::State;
use tidemill_store_embedded::{Durability, EmbeddedStorage, OpenStorageError};
use tidemill_store_kafka::{DirectPath, KafkaSettings, KafkaStorage};

const _: () = assert!(
    matches!(StorageFormat::LATEST, StorageFormat::V2),
    "databases start in the latest format; with a new format, they must start at V2 and switch as Kafka does"
);

/// The logs or the state cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    #[error(transparent)]
    Embedded(#[from] OpenStorageError),
    /// Kafka's topics do not fit the config.
    #[error(transparent)]
    Topics(#[from] TopicsError),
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
    pub(super) format: FormatGate,
    /// The prefix of the cluster's names in Kafka: topics, and the consumer groups and transactional IDs of bridges.
    pub(super) topic_prefix: Option<String>,
    pub(super) database: Option<Database>,
    pub(super) direct: Option<Arc<DirectPath>>,
}

/// Opens the configured storage. A shared store may be unavailable; the broker then serves what needs no log.
pub(super) async fn open(
    config: &Config,
    environment: &Environment,
    directory: DataDirectory,
    partitioning: Partitioning,
) -> Result<Storage, StorageError> {
    if let Some(database) = Database::start(config, &directory, partitioning) {
        // No older release can use a database, so the store starts in the latest format.
        let retained = RetainedStorage::Shared(database.store.retained());
        let storage = Storage::new(Arc::clone(&database.store), retained, directory).await?;
        let topic_prefix = Some(qualified_cluster(config.store_namespace(), &config.cluster.0));
        return Ok(Storage { topic_prefix, database: Some(database), ..storage });
    }
    // The members of a cluster switch together, by their leases.
    let switches = config.coordination == Coordination::Local && !config.allow_rollback;
    let wanted = if switches { StorageFormat::LATEST } else { StorageFormat::V1 };
    let format = FormatGate::default();
    if config.allow_rollback {
        format.set_waiting_for(vec!["allowRollback is set".to_owned()]);
    }
    if let Some(kafka) = &config.kafka {
        format.raise(wanted);
        let storage = connect(config, kafka, environment, format.clone()).await?;
        let retained = RetainedStorage::Shared(storage.retained());
        let topic_prefix = Some(topic_prefix(config, kafka, environment));
        if config.coordination == Coordination::Local {
            storage.set_only_writer();
        }
        let direct = Some(storage.direct_path());
        return Ok(Storage {
            format,
            topic_prefix,
            direct,
            ..Storage::new(storage, retained, directory).await?
        });
    }
    let embedded = config.embedded.clone().unwrap_or_default();
    let storage = EmbeddedStorage::open(&directory, partitioning, durability(&embedded))?;
    format.raise(EmbeddedStorage::raise_format(&directory, wanted)?);
    storage.hold_appends();
    let retained = RetainedStorage::Own(storage.retained());
    Ok(Storage { format, ..Storage::new(storage, retained, directory).await? })
}

impl Storage {
    /// Opens the log of the cluster in `storage`, which is written in the latest format.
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
        let format = FormatGate::at(StorageFormat::LATEST);
        Ok(Self {
            logs,
            log,
            state: storage,
            retained,
            directory,
            format,
            topic_prefix: None,
            database: None,
            direct: None,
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

async fn connect(
    config: &Config,
    kafka: &Kafka,
    environment: &Environment,
    format: FormatGate,
) -> Result<Arc<KafkaStorage>, StorageError> {
    let topics = Topics::new(topic_prefix(config, kafka, environment));
    let member = config.member.as_deref();
    let settings = KafkaSettings::new(kafka, member, topics, config.maximum_packet_bytes())?;
    let settings = KafkaSettings { format, ..settings };
    if kafka.replication_factor == 1 {
        tracing::warn!(
            "kafka.replicationFactor is 1: acknowledged data does not survive the loss of a Kafka broker"
        );
    }
    if kafka.sends_secrets_openly() {
        tracing::warn!("kafka.sasl: the password or token is sent over an unencrypted connection");
    }
    tracing::info!(bootstrap_servers = kafka.bootstrap_servers, "connecting to Kafka");
    let creation = if kafka.create_topics { TopicCreation::Create } else { TopicCreation::Check };
    match KafkaStorage::connect(settings.clone(), creation).await {
        Err(error @ TopicsError::Unavailable { .. }) => {
            // Fails if the clients cannot be made, because a password cannot be read, say. Then nothing is served.
            let storage = KafkaStorage::start(settings, creation)?;
            tracing::warn!(
                %error,
                "starting without Kafka: operations that need storage block until it is available; other \
                 traffic is served"
            );
            Ok(storage)
        }
        connected => Ok(connected?),
    }
}

/// `<namespace>.<cluster>` in Kubernetes, `<cluster>` without it.
pub(crate) fn topic_prefix(config: &Config, kafka: &Kafka, environment: &Environment) -> String {
    let namespace = config.membership.namespace.as_ref().or(environment.namespace.as_ref());
    match (&kafka.topic_prefix, namespace) {
        (Some(prefix), _) => prefix.clone(),
        (None, Some(namespace)) if config.coordination == Coordination::Kubernetes => {
            default_topic_prefix(namespace, &config.cluster.0)
        }
        (None, _) => config.cluster.0.clone(),
    }
}
