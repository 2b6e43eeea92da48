//! Connects backups to a running broker, and opens a store without a broker for the `backup` commands.

use super::DataPath;
use super::storage::{self, Storage};
use crate::config_file::Environment;
use anyhow::{Context, Result, bail, ensure};
use std::sync::Arc;
use std::time::Duration;
use tidemill_backup::online::{BackupParts, Backups};
use tidemill_backup::{Progress, Store};
use tidemill_contract::admin::store::StoreState;
use tidemill_contract::config::Config;
use tidemill_core::format::OlderFormat;
use tidemill_core::partition::Partitioning;
use tidemill_owner::service::OwnerService;
use tidemill_runtime::data_directory::DataDirectory;
use tokio::time::{Instant, sleep, timeout};

pub(super) const UNFINISHED_IMPORT: &str =
    "the store has an unfinished import; repeat `tidemill-broker backup import`";
/// A running installation writes to Kafka every 3 s, and to a database every second.
const QUIET_TIME: Duration = Duration::from_secs(5);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn online(
    store: Store,
    owner: &Arc<OwnerService>,
    data_path: &DataPath,
) -> prometheus::Result<Option<Arc<Backups>>> {
    let parts = BackupParts {
        store,
        owner: Arc::clone(owner),
        streams: Arc::clone(&data_path.streams),
        config: data_path.config.subscribe(),
    };
    Backups::new(parts, data_path.metrics.registry())
}

impl Storage {
    pub(super) fn for_backup(&self, partitioning: Partitioning) -> Store {
        let (logs, log, state) = (Arc::clone(&self.logs), Arc::clone(&self.log), Arc::clone(&self.state));
        Store { partitioning, logs, log, state, retained: self.retained.clone() }
    }
}

/// Runs `work` on the configured store if no broker uses it. The command is no installation, so a broker can start at once.
pub(crate) async fn with_store<T>(
    config: &Config,
    older: OlderFormat,
    progress: &Progress,
    work: impl AsyncFnOnce(&Store) -> Result<T>,
) -> Result<T> {
    progress.begin("Opening the store", None);
    let partitioning = Partitioning::new(config.partition_count(), config.group_count())?;
    let directory = DataDirectory::lock(&config.data.directory)
        .context("the command needs the data directory of a stopped broker")?;
    let storage =
        storage::open(config, &Environment::read(), directory, partitioning, older).await.map_err(explain)?;
    let run = async {
        connect(&storage).await?;
        let (started, before) = (Instant::now(), activity(&storage).await?);
        while before.is_some() && started.elapsed() < QUIET_TIME {
            progress.begin("Checking that no broker is running", None);
            sleep(QUIET_TIME / 5).await;
            ensure!(
                activity(&storage).await? == before,
                "a broker is running on the store; stop all brokers first"
            );
        }
        work(&storage.for_backup(partitioning)).await
    };
    let result = tokio::select! {
        result = Box::pin(run) => result,
        reason = storage.logs.failed() => Err(anyhow::anyhow!(reason)),
    };
    let issue = storage.logs.troubles().into_iter().next();
    storage.logs.close().await;
    match (result, issue) {
        (Err(error), Some(issue)) if !issue.reason.ends_with(&error.to_string()) => {
            bail!("{error:#} ({})", issue.reason)
        }
        (result, _) => result,
    }
}

/// The usual error has a command for each missing topic. An export must not create them.
fn explain(error: storage::StorageError) -> anyhow::Error {
    #[cfg(feature = "kafka")]
    if let storage::StorageError::Topics(tidemill_kafka::TopicsError::Refused { problems, .. }) = &error
        && let Some(missing) = problems.iter().find(|problem| problem.ends_with("does not exist"))
    {
        return anyhow::anyhow!(
            "Kafka topic {missing}; check kafka.topicPrefix; for an import, create the topics or set kafka.createTopics"
        );
    }
    error.into()
}

async fn connect(storage: &Storage) -> Result<()> {
    let Some(database) = &storage.database else { return Ok(()) };
    database.store.set_peer_ids(Vec::new());
    let mut statuses = database.store.status();
    drop(
        timeout(
            CONNECT_TIMEOUT,
            statuses.wait_for(|status| status.id.is_some() || status.state == StoreState::Refused),
        )
        .await,
    );
    let status = statuses.borrow();
    ensure!(
        status.id.is_some(),
        "cannot use the store: {}",
        status.reason.as_deref().unwrap_or("no response")
    );
    Ok(())
}

async fn activity(storage: &Storage) -> Result<Option<u64>> {
    #[cfg(feature = "kafka")]
    if let Some(kafka) = storage.kafka.clone() {
        return tokio::task::spawn_blocking(move || kafka.activity())
            .await?
            .context("cannot read the state topic");
    }
    let Some(database) = &storage.database else { return Ok(None) };
    Ok(database.store.activity().await?)
}
