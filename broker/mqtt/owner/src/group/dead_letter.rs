//! Publishes undeliverable messages to the dead-letter topic. A queue's cursor advances past such a message when its
//! dead letter is durable.

use super::Group;
use super::job::Job;
use std::sync::Arc;
use std::time::Duration;
use tidemill_cluster_api::DeadLetterError;
use tidemill_core::attach::QueueId;
use tidemill_core::partition::{Offset, Partition};
use tidemill_core::queue::dead_letter;
use tokio::time::sleep;
use tracing::warn;

/// Pause before a dead letter that was not published is read and published again.
const RETRY: Duration = Duration::from_secs(1);

/// What became of a dead letter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DeadLetterOutcome {
    /// It is durable, or can never be published.
    Done,
    /// It is to be published again.
    Failed,
}

impl Group {
    /// Publishes what queues gave up.
    pub(super) fn publish_dead_letters(&mut self) {
        let now_ms = self.parts.context.now_ms();
        for owned in self.owner.partitions() {
            let partition = owned.number();
            while let Some(letter) = owned.queues.poll_dead_letter() {
                let Some(queue) = owned.queues.id(letter.slot).cloned() else { continue };
                let template = &*self.rules.current.dead_letter_topic;
                let message = dead_letter::build(template, &queue, &letter.message, letter.reason, now_ms);
                let published = message.map(|message| self.parts.dead_letters.publish(Arc::new(message)));
                let offset = letter.offset;
                let count = self.parts.metrics.dead_letters.clone();
                self.jobs.push(async move {
                    let outcome = match published {
                        Some(published) => match published.await {
                            Ok(()) => {
                                count.inc();
                                DeadLetterOutcome::Done
                            }
                            Err(error @ DeadLetterError::Refused { .. }) => {
                                warn!(
                                    client_id = %queue.name,
                                    %error,
                                    "cannot publish a dead letter; message dropped"
                                );
                                DeadLetterOutcome::Done
                            }
                            Err(DeadLetterError::Unavailable) => {
                                sleep(RETRY).await;
                                DeadLetterOutcome::Failed
                            }
                        },
                        None => {
                            warn!(
                                client_id = %queue.name,
                                "no dead-letter topic is available; message dropped"
                            );
                            DeadLetterOutcome::Done
                        }
                    };
                    Job::DeadLettered { partition, queue, offset, outcome }
                });
            }
        }
    }

    /// A dead letter is durable, or was not published.
    pub(super) fn handle_dead_letter_stored(
        &mut self,
        partition: Partition,
        queue: &QueueId,
        offset: Offset,
        outcome: DeadLetterOutcome,
    ) {
        let Some(owned) = self.owner.served(partition) else { return };
        let Some(slot) = owned.queues.slot(queue) else { return };
        match outcome {
            DeadLetterOutcome::Done => owned.queues.handle_dead_letter_stored(slot, offset),
            DeadLetterOutcome::Failed => owned.queues.handle_dead_letter_failed(slot, offset),
        }
    }
}
