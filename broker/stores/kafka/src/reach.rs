//! Monitors the availability of Kafka, even while there is no traffic.

use super::KafkaSettings;
use super::clients::SharedClients;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidemill_kafka::ask_leaders;
use tidemill_runtime::health::{Affected, HealthIssue, HealthIssues};
use tokio::task::JoinSet;
use tokio::time::sleep;

/// Bound of one question. An answer that takes longer is none.
const ANSWER_MAX: Duration = Duration::from_secs(3);
/// Pause between two questions.
const PAUSE: Duration = Duration::from_secs(1);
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
    loop {
        let since = Instant::now();
        let (probe, topic) = (clients.probe(), settings.topics.log());
        let asked = tokio::task::spawn_blocking(move || ask_leaders(&probe, &topic, ANSWER_MAX));
        match asked.await {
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
                    let renewed = tokio::task::spawn_blocking(move || clients.renew()).await;
                    if let Ok(Err(error)) = renewed {
                        tracing::warn!(%error, "cannot recreate the Kafka client");
                    }
                    client_from = Instant::now();
                }
            }
            // The runtime is shutting down.
            Err(_) => return,
        }
        sleep(PAUSE).await;
    }
}
