//! Validates the topics at startup. A broker can start while Kafka is unavailable. It writes no record and opens
//! no partition group until Kafka responds and the topics are valid.

use super::clients::SharedClients;
use super::{KafkaSettings, topic_watch};
use futures::future::BoxFuture;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tidemill_kafka::{TopicCreation, TopicsError, ensure_topics};
use tidemill_runtime::health::{Affected, HealthIssue, HealthIssues};
use tokio::sync::watch;
use tokio::time::sleep;

/// Pause between two attempts.
const PAUSE: Duration = Duration::from_secs(2);
/// How long the topics may be invalid after Kafka responds. After an outage, they may still be created or changed.
const MISMATCH_TIMEOUT: Duration = Duration::from_secs(60);

/// Whether the topics were found to be right.
pub(super) struct TopicCheck {
    has_passed: AtomicBool,
    troubles: HealthIssues,
    refusal: watch::Sender<Option<String>>,
}

impl TopicCheck {
    /// The topics were checked before.
    pub(super) fn passed() -> Self {
        let check = Self::pending();
        check.pass();
        check
    }

    pub(super) fn pending() -> Self {
        Self {
            has_passed: AtomicBool::new(false),
            troubles: HealthIssues::default(),
            refusal: watch::Sender::new(None),
        }
    }

    pub(super) fn has_passed(&self) -> bool {
        self.has_passed.load(Ordering::Acquire)
    }

    fn pass(&self) {
        self.has_passed.store(true, Ordering::Release);
    }

    pub(super) fn troubles(&self) -> Vec<HealthIssue> {
        self.troubles.all()
    }

    /// Completes with the reason when the topics stay wrong, or are other ones.
    pub(super) fn refusal(&self) -> BoxFuture<'static, String> {
        let mut refusal = self.refusal.subscribe();
        Box::pin(async move {
            let reason = refusal.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
            match reason {
                Some(reason) => reason,
                None => std::future::pending().await,
            }
        })
    }

    /// Checks the topics, then watches them. Ends with a refusal.
    pub(super) async fn run(
        self: Arc<Self>,
        settings: Arc<KafkaSettings>,
        clients: Arc<SharedClients>,
        creation: TopicCreation,
    ) {
        let reason = match self.check(&settings, creation).await {
            Ok(()) => topic_watch::watch(&settings, &clients, &self.troubles).await,
            Err(reason) => reason,
        };
        self.refuse(reason);
    }

    /// The broker must not go on with these topics.
    pub(super) fn refuse(&self, reason: String) {
        self.refusal.send_replace(Some(reason));
    }

    /// Repeats the check until it has passed, or the topics have been wrong for too long.
    async fn check(&self, settings: &KafkaSettings, creation: TopicCreation) -> Result<(), String> {
        let wanted = settings.startup_topics(creation);
        let mut wrong_since = None;
        while !self.has_passed() {
            let error = match ensure_topics(&settings.client, &settings.topics, &wanted, creation).await {
                Ok(()) => {
                    tracing::info!("Kafka is available; durable operations are enabled");
                    self.troubles.end(Affected::Storage);
                    self.pass();
                    break;
                }
                Err(error) => error,
            };
            let reason = error.to_string();
            match error {
                TopicsError::Unavailable { .. } => wrong_since = None,
                TopicsError::Forbidden { .. } | TopicsError::Create { .. } | TopicsError::Refused { .. } => {
                    if wrong_since.get_or_insert_with(Instant::now).elapsed() > MISMATCH_TIMEOUT {
                        return Err(reason);
                    }
                }
            }
            self.troubles.report(HealthIssue::new(Affected::Storage, reason));
            sleep(PAUSE).await;
        }
        Ok(())
    }
}
