//! Backs up a running cluster. The owner of partition group 0 coordinates, and each owner exports its partition groups.

mod coordinator;
mod metrics;
mod worker;

pub use coordinator::Coordinator;
pub use worker::{Job, JobState, Worker};

use crate::manifest::Name;
use crate::{Repository, Store};
use futures::future::BoxFuture;
use std::sync::Arc;
use tidemill_contract::config::Config;
use tidemill_core::partition::PartitionGroup;
use tidemill_owner::service::OwnerService;
use tidemill_runtime::data_directory::write_whole;
use tidemill_runtime::random::random_u64;
use tidemill_streams::owner::definition::installation;
use tidemill_streams::service::Streams;
use tokio::sync::watch;
use xxhash_rust::xxh3::xxh3_64;

/// The parts of a broker that a backup reads.
#[derive(Clone)]
pub struct BackupParts {
    pub store: Store,
    pub owner: Arc<OwnerService>,
    pub streams: Arc<Streams>,
    pub config: watch::Receiver<Arc<Config>>,
}

/// What the coordinator needs from the cluster.
pub trait Owners: Sync {
    /// Whether this broker owns partition group 0 and has a valid membership.
    fn is_coordinator(&self) -> bool;

    /// Calls [`Worker::poll`] on the current owner of `group`.
    fn poll(&self, group: PartitionGroup, job: Job) -> BoxFuture<'_, Result<JobState, String>>;
}

/// The online backups of one broker.
pub struct Backups {
    pub repository: Repository,
    pub coordinator: Coordinator,
    pub worker: Worker,
}

impl Backups {
    /// `None` if the config has no section `backup`.
    pub fn new(parts: BackupParts, registry: &prometheus::Registry) -> prometheus::Result<Option<Arc<Self>>> {
        let config = Arc::clone(&parts.config.borrow());
        let Some(settings) = &config.backup else { return Ok(None) };
        let rate = settings.bytes_per_second.unwrap_or(tidemill_contract::config::Backup::BYTES_PER_SECOND);
        let repository = Repository::with_rate(settings.location(), Some(rate));
        let coordinator =
            Coordinator::new(parts.clone(), settings.clone(), repository.clone(), &config, registry)?;
        Ok(Some(Arc::new(Self {
            worker: Worker::new(parts, rate, repository.clone()),
            coordinator,
            repository,
        })))
    }
}

/// A restored copy has another store, so it does not delete the backups of the original.
fn source(config: &Config) -> Name {
    let prefix = config.kafka.as_ref().and_then(|kafka| kafka.topic_prefix.as_ref());
    let identity =
        serde_json::json!([installation(config), config.membership.namespace, config.cluster.0, prefix]);
    Name(format!("{:08x}", xxh3_64(identity.to_string().as_bytes()) >> 32))
}

/// The embedded log has no ID, so its data directory gets one.
fn directory_id(config: &Config) -> Option<String> {
    let path = config.data.directory.join("backup-source");
    let create = |_| {
        let id = format!("{:016x}", random_u64());
        // With a full disk, the ID lasts until a restart.
        drop(write_whole(&path, id.as_bytes()));
        id
    };
    (!config.has_shared_store()).then(|| std::fs::read_to_string(&path).unwrap_or_else(create))
}
