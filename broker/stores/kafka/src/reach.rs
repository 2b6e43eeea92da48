//! Monitors the availability of Kafka, even while there is no traffic.

use super::KafkaSettings;
use super::clients::SharedClients;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidemill_kafka::{NoAnswer, find_leaders, probe_leaders};
use tidemill_runtime::health::{Affected, HealthIssue, HealthIssues};
use tidemill_runtime::tick::every;
use tokio::task::{JoinError, JoinSet, spawn_blocking};

/// Bound of one question. An answer that takes longer is none.
const ANSWER_MAX: Duration = Duration::from_secs(3);
/// The followers of the message log request their end offsets on the same ticks.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// A probe uses a response to another request that arrives within this time before or after it.
const SHARING_WINDOW: Duration = Duration::from_millis(200);
/// A client that has had no answer for so long is replaced, again and again: after an outage of all Kafka brokers it can take
/// minutes to find them again by itself.
const CLIENT_MAX: Duration = Duration::from_secs(10);

/// Probes Kafka until it is dropped, and keeps the last result.
pub(super) struct AvailabilityMonitor {
    troubles: Arc<HealthIssues>,
    _asking: JoinSet<()>,
}

impl AvailabilityMonitor {
    /// Starts to ask.
    pub(super) fn start(settings: &Arc<KafkaSettings>, clients: &Arc<SharedClients>) -> Self {
        let troubles = Arc::<HealthIssues>::default();
        let reason = format!("Kafka at {} has not responded yet", settings.client.bootstrap_servers);
        troubles.report(HealthIssue::new(Affected::Storage, reason));
        let mut asking = JoinSet::new();
        asking.spawn(ask(Arc::clone(settings), Arc::clone(clients), Arc::clone(&troubles)));
        Self { troubles, _asking: asking }
    }

    /// The trouble with [`Affected::Storage`] while Kafka does not answer, from the first question without an answer on.
    pub(super) fn troubles(&self) -> Vec<HealthIssue> {
        self.troubles.all()
    }
}

async fn ask(settings: Arc<KafkaSettings>, clients: Arc<SharedClients>, troubles: Arc<HealthIssues>) {
    let mut client_from = Instant::now();
    let mut ticks = every(PROBE_INTERVAL);
    loop {
        ticks.tick().await;
        let since = Instant::now();
        // Waiting would delay the end of the health issue.
        let window = if troubles.all().is_empty() { SHARING_WINDOW } else { Duration::ZERO };
        match probe(&settings, &clients, window).await {
            Ok(Ok(())) => {
                troubles.end(Affected::Storage);
                client_from = Instant::now();
            }
            Ok(Err(error)) => {
                let reason =
                    format!("Kafka at {} is not responding: {error}", settings.client.bootstrap_servers);
                troubles.report(HealthIssue { affected: Affected::Storage, since, reason });
                if client_from.elapsed() >= CLIENT_MAX {
                    let clients = Arc::clone(&clients);
                    let renewed = spawn_blocking(move || clients.renew()).await;
                    if let Ok(Err(error)) = renewed {
                        tracing::warn!(%error, "cannot recreate the Kafka client");
                    }
                    client_from = Instant::now();
                }
            }
            // The runtime is shutting down.
            Err(_) => return,
        }
    }
}

/// Every probe requests the metadata, because an isolated previous leader still responds to ListOffsets.
async fn probe(
    settings: &KafkaSettings,
    clients: &SharedClients,
    window: Duration,
) -> Result<Result<(), NoAnswer>, JoinError> {
    let started = Instant::now();
    let (client, topic) = (clients.probe(), settings.topics.log());
    match spawn_blocking(move || find_leaders(&client, &topic, ANSWER_MAX)).await? {
        Ok(found) => clients.log_leaders.update(found),
        Err(error) => return Ok(Err(error)),
    }
    let since = started.checked_sub(window).unwrap_or(started);
    let remaining =
        clients.log_leaders.without_response(since, window.saturating_sub(started.elapsed())).await;
    if remaining.is_empty() {
        return Ok(Ok(()));
    }
    let (client, topic) = (clients.probe(), settings.topics.log());
    spawn_blocking(move || probe_leaders(&client, &topic, &remaining, started + ANSWER_MAX)).await
}
