//! Reloads changed certificates and passwords without a restart.
//!
//! The files are polled instead of watched. Kubernetes updates a mounted Secret by replacing the symlink `..data`, and
//! some file systems do not report changes.

use super::KafkaStorage;
use std::sync::Weak;
use std::time::Duration;
use tokio::task::JoinSet;

/// The interval for reading the files.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// Polls the files until it is dropped.
pub(super) struct Renewal {
    _looking: JoinSet<()>,
}

/// Whether the clients of a storage have the credentials that are in the files.
enum Clients {
    Current,
    Renewed,
}

impl Renewal {
    pub(super) fn start(storage: Weak<KafkaStorage>) -> Self {
        let mut looking = JoinSet::new();
        looking.spawn(run(storage));
        Self { _looking: looking }
    }
}

async fn run(storage: Weak<KafkaStorage>) {
    // Told once, and again when it is another problem.
    let mut told = None;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let Some(storage) = storage.upgrade() else { return };
        // The runtime is shutting down if nothing was looked at.
        let Ok(reloaded) = tokio::task::spawn_blocking(move || reload_credentials(&storage)).await else {
            return;
        };
        match reloaded {
            Ok(Clients::Current) => told = None,
            Ok(Clients::Renewed) => {
                told = None;
                tracing::info!("reloaded the Kafka certificates and credentials");
            }
            Err(problem) => {
                if told.as_ref() != Some(&problem) {
                    tracing::warn!(
                        problem,
                        "new Kafka certificates or credentials do not work; keeping the previous ones"
                    );
                }
                told = Some(problem);
            }
        }
    }
}

/// Adopts what has changed, if Kafka lets a client in with it. Blocks.
fn reload_credentials(storage: &KafkaStorage) -> Result<Clients, String> {
    let client = &storage.settings.client;
    let Some(credentials) = client.changed_credentials(Some(&storage.settings.topics.log()))? else {
        return Ok(Clients::Current);
    };
    let former = client.security.adopt(credentials);
    storage.renew().map_err(|error| {
        // The next poll retries.
        client.security.restore(former);
        error.to_string()
    })?;
    Ok(Clients::Renewed)
}
