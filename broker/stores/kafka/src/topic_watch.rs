//! Detects external changes to the topics while the broker runs.

use super::KafkaSettings;
use super::clients::SharedClients;
use super::topic_ids::IdError;
use std::time::{Duration, Instant};
use tidemill_contract::topics::{compare_topics, desired_topics};
use tidemill_kafka::{TopicsError, TrimError};
use tidemill_runtime::health::{Affected, HealthIssue, HealthIssues};
use tidemill_runtime::tick::every;

const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Pause between two checks of DeleteRecords while it works.
const TRIM_CHECK_PAUSE: Duration = Duration::from_secs(60);
/// How long DeleteRecords may fail with a retriable error before that is reported.
const TRIM_FAILURE_MAX: Duration = Duration::from_secs(300);

/// Reports topics that are missing, too weak, or cannot be trimmed, for as long as they are. Ends with the reason when the
/// log, the state or the retained messages have another topic.
pub(super) async fn watch(
    settings: &KafkaSettings,
    clients: &SharedClients,
    troubles: &HealthIssues,
) -> String {
    let wanted = desired_topics(&settings.topics, settings.topic_numbers());
    let names: Vec<_> = wanted.iter().map(|topic| topic.name.clone()).collect();
    let mut polls = every(POLL_INTERVAL);
    let mut trimming = TrimCheck::default();
    loop {
        polls.tick().await;
        if let Err(error @ (IdError::Replaced { .. } | IdError::RetainedReplaced { .. })) =
            clients.confirm_topics().await
        {
            return error.to_string();
        }
        // Others tell that Kafka does not answer.
        let Ok(observed) = clients.admin().describe(&names).await else { continue };
        let report = compare_topics(&wanted, &observed);
        let faults: Vec<_> = match TopicsError::check(&settings.client, &report) {
            Ok(()) => {
                let shortfall = report.shortfall(&settings.client.connection_of_tools());
                trimming.fault(settings, clients).await.into_iter().chain(shortfall).collect()
            }
            Err(error) => vec![error.to_string()],
        };
        if faults.is_empty() {
            troubles.end(Affected::Topics);
        } else {
            troubles.report(HealthIssue::new(Affected::Topics, faults.join("; ")));
        }
    }
}

/// Checks that Kafka deletes records of the logs and the index. They have no retention, so nothing else limits their size.
#[derive(Default)]
struct TrimCheck {
    passed_at: Option<Instant>,
    failing_since: Option<Instant>,
}

impl TrimCheck {
    async fn fault(&mut self, settings: &KafkaSettings, clients: &SharedClients) -> Option<String> {
        if self.passed_at.is_some_and(|at| at.elapsed() < TRIM_CHECK_PAUSE) {
            return None;
        }
        for topic in [settings.topics.log(), settings.topics.index(), settings.topics.backlog()] {
            let Err(error) = clients.admin().check_trim(&topic).await else { continue };
            let failing_for = self.failing_since.get_or_insert_with(Instant::now).elapsed();
            let is_lasting = match error {
                TrimError::Forbidden { .. } | TrimError::Unsupported => true,
                TrimError::Request(_) => failing_for >= TRIM_FAILURE_MAX,
            };
            return is_lasting
                .then(|| format!("{topic} cannot be trimmed and grows without a limit: {error}"));
        }
        *self = Self { passed_at: Some(Instant::now()), failing_since: None };
        None
    }
}
