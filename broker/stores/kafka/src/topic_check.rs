//! Validates the topics at startup. A broker can start while Kafka is unavailable. It acknowledges no append and opens
//! no partition group until Kafka responds and the topics are valid.

use super::clients::SharedClients;
use super::{KafkaSettings, topic_watch};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tidemill_contract::topics::desired_topics;
use tidemill_kafka::{TopicCreation, TopicsError, ensure_topics};
use tidemill_runtime::health::{Affected, HealthIssue, HealthIssues};
use tidemill_store::AppendDone;
use tokio::sync::watch;
use tokio::time::sleep;

/// Pause between two attempts.
const PAUSE: Duration = Duration::from_secs(2);
/// How long the topics may be invalid after Kafka responds. After an outage, they may still be created or changed.
const MISMATCH_TIMEOUT: Duration = Duration::from_secs(60);

/// Calls the function that an append ends with.
type Answer = Box<dyn FnOnce() + Send>;

/// Whether the topics were found to be right.
pub(super) struct TopicCheck {
    has_passed: AtomicBool,
    /// Answers of appends that wait for the check; `None` once it has passed. Bounded by the callers' windows.
    held: Mutex<Option<Vec<Answer>>>,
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
            held: Mutex::new(Some(Vec::new())),
            troubles: HealthIssues::default(),
            refusal: watch::Sender::new(None),
        }
    }

    pub(super) fn has_passed(&self) -> bool {
        self.has_passed.load(Ordering::Acquire)
    }

    /// `done`, or until the check has passed one that waits for it: the topic may keep records less safely than it must.
    pub(super) fn hold(self: &Arc<Self>, done: AppendDone) -> AppendDone {
        if self.has_passed() {
            return done;
        }
        let check = Arc::clone(self);
        Box::new(move |outcome| {
            let mut held = check.held.lock();
            match &mut *held {
                Some(held) => held.push(Box::new(move || done(outcome))),
                None => {
                    drop(held);
                    done(outcome);
                }
            }
        })
    }

    fn pass(&self) {
        let held = self.held.lock().take();
        self.has_passed.store(true, Ordering::Release);
        held.into_iter().flatten().for_each(|answer| answer());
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
        let wanted = desired_topics(&settings.topics, settings.topic_numbers());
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

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    #[test]
    fn an_append_is_answered_only_after_the_topics_were_checked() {
        let check = Arc::new(TopicCheck::pending());
        let (answer, answered) = mpsc::channel();
        let done = |number: u64| {
            let answer = answer.clone();
            check.hold(Box::new(move |outcome| answer.send((number, outcome)).unwrap()))
        };
        let (first, late) = (done(1), done(2));

        first(Ok(7));
        assert!(answered.try_recv().is_err());
        check.pass();
        assert_eq!(answered.try_recv(), Ok((1, Ok(7))));
        late(Ok(8));
        done(3)(Ok(9));

        assert_eq!(answered.try_iter().collect::<Vec<_>>(), [(2, Ok(8)), (3, Ok(9))]);
    }
}
