//! Rejects partitions after a data loss, and resumes them when the loss is accepted.
//!
//! The usual cause is a truncation that removed acknowledged records. In a shared log, other brokers can already have
//! appended new records at the lost offsets. The queues are therefore rewound to the truncation point, and read these
//! records.

use super::Group;
use super::job::Job;
use super::origins::Origins;
use super::partition_run::{Refusal, served_one};
use super::truncation::{Symptom, TruncationSearchError, find_truncation};
use crate::refused::{Acceptance, RefusedPartition};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tidemill_core::attach::OwnerError;
use tidemill_core::owner::stored::truncation_reason;
use tidemill_core::partition::{Offset, Partition};
use tidemill_runtime::backoff::Backoff;
use tidemill_runtime::health::Affected;
use tidemill_store::truncation::reconcile;
use tidemill_store::{Bounds, Loss};
use tokio::time::sleep;
use tracing::warn;

/// Pause before something is tried again.
const RETRY: Duration = Duration::from_secs(1);
/// Why a whole group is refused.
const STATE_DAMAGED: &str = "the state of the partition group is corrupt; restore it from a backup";

impl Group {
    /// Starts a job that checks whether the log was truncated `below` this offset.
    pub(super) fn find_truncation(&mut self, partition: Partition, below: Offset, symptom: Symptom) {
        let Some(served) = served_one(&mut self.owner, &mut self.runs, partition) else { return };
        let read = std::mem::take(&mut served.run.origins);
        let parts = Arc::clone(&self.parts);
        self.jobs.push(async move {
            let found = find_truncation(&parts, partition, below, symptom, &read).await;
            let was_end_stale = symptom == Symptom::EndTooLow && found == Ok(below);
            if was_end_stale || found.is_err() {
                sleep(RETRY).await;
            }
            Job::TruncationChecked { partition, symptom, below, found, read }
        });
    }

    /// Handles the result of [`Self::find_truncation`]. `Ok(below)` means that the log is intact.
    pub(super) fn handle_truncation_checked(
        &mut self,
        partition: Partition,
        below: Offset,
        symptom: Symptom,
        found: Result<Offset, TruncationSearchError>,
        read: Origins,
    ) {
        let Some(served) = served_one(&mut self.owner, &mut self.runs, partition) else { return };
        served.run.origins = read;
        match found {
            Ok(from) if from < below => {
                if self.owner.mark_truncated(partition, from)
                    && let Some(run) = self.runs.get_mut(&partition)
                {
                    self.parts.context.data_lost(&truncation_reason(from));
                    run.note_refused(&truncation_reason(from), &self.parts);
                }
            }
            // A previous leader reported a stale end, or a producer omitted records.
            Ok(_) => self.read_head(partition),
            Err(error) => {
                let reason = error.to_string();
                warn!(
                    partition = partition.0,
                    reason, "the end offset of the message log is unknown; deliveries are paused"
                );
                self.find_truncation(partition, below, symptom);
            }
        }
    }

    pub(super) fn refused_partitions(&self) -> Vec<RefusedPartition> {
        if self.is_damaged {
            let all = self.parts.partitioning.partitions_of(self.group);
            let refused = |partition| RefusedPartition {
                partition,
                reason: STATE_DAMAGED.to_owned(),
                is_accepted: false,
            };
            return all.map(refused).collect();
        }
        let refused = self.runs.iter().filter_map(|(partition, run)| {
            let Refusal { reason, is_accepted } = run.refusal.clone()?;
            Some(RefusedPartition { partition: *partition, reason, is_accepted })
        });
        refused.collect()
    }

    /// Serves a refused partition again, without what it lost.
    ///
    /// # Errors
    ///
    /// `Unavailable` while the group is not open.
    pub(super) fn accept_loss(&mut self, partition: Partition) -> Result<Acceptance, OwnerError> {
        if self.is_damaged {
            return Ok(Acceptance::Impossible(STATE_DAMAGED.to_owned()));
        }
        let owned = self.owner.partitions().find(|owned| owned.number() == partition);
        let owned = owned.ok_or(OwnerError::Unavailable)?;
        let (is_truncated, until) = (owned.lost_from().is_some(), owned.known_end());
        let refusal = self.runs.get_mut(&partition).and_then(|run| run.refusal.as_mut());
        let Some(refusal) = refusal else { return Ok(Acceptance::NothingLost) };
        if !std::mem::replace(&mut refusal.is_accepted, true) {
            if is_truncated {
                self.close_connections(partition);
            } else {
                self.skip_lost_offsets(partition, until);
            }
        }
        Ok(Acceptance::Begun)
    }

    /// Applies the cluster's decision about a lost topic. It does not cover a truncation or a corrupt record.
    pub(super) fn accept_lost_topics(&mut self) {
        let lost: Vec<_> =
            self.runs.values().filter(|run| run.has_lost_topic).map(|run| run.partition).collect();
        if !lost.is_empty()
            && let Some(store) = self.parts.state.identity()
            && self.parts.context.is_topic_loss_accepted(&store)
        {
            // The next tick repeats a call that fails.
            lost.into_iter().for_each(|partition| drop(self.accept_loss(partition)));
        }
    }

    /// Closes the connections of a partition before it is rewound. Their in-flight messages refer to offsets that other
    /// messages reuse.
    fn close_connections(&mut self, partition: Partition) {
        let closed = self.close(self.owner.connections(partition));
        self.jobs.push(async move {
            closed.await;
            Job::ConnectionsClosed { partition }
        });
    }

    /// Rewinds the queues of a rejected partition. The commit that stores the last queue calls [`Self::serve_again`].
    pub(super) fn rewind(&mut self, partition: Partition) {
        // Hosts have reported the ends of the connections before they answered.
        self.take_notices();
        let has_index = self.parts.state.index().is_some();
        if self.owner.rewind(partition)
            && has_index
            && let Some(owned) = self.owner.partitions().find(|owned| owned.number() == partition)
        {
            owned.queues.keep_index(self.parts.index_block_offsets);
        }
    }

    /// Moves the end of a single-writer log up to `until`, so that no offset is reused. A shared log is not changed.
    fn skip_lost_offsets(&mut self, partition: Partition, until: Offset) {
        let parts = Arc::clone(&self.parts);
        self.jobs.push(async move {
            let mut backoff = Backoff::up_to(RETRY);
            let mut old_end = None;
            loop {
                // If a shared log was truncated in the meantime, the reader at the head detects it.
                let bounds = async {
                    old_end.get_or_insert(parts.log.bounds(partition).await?.end);
                    reconcile(&*parts.log, partition, until, Loss::Accepted).await?;
                    parts.log.bounds(partition).await
                }
                .await;
                match bounds {
                    Ok(bounds) => {
                        let skipped =
                            old_end.filter(|_| parts.log.local_recovery().is_some()).unwrap_or(until)..until;
                        return Job::LossAccepted { partition, bounds, skipped };
                    }
                    Err(error) => {
                        warn!(partition = partition.0, %error, "cannot resume the partition yet");
                    }
                }
                backoff.wait().await;
            }
        });
    }

    /// The log of a refused partition is ready: serves it again.
    pub(super) fn handle_loss_accepted(
        &mut self,
        partition: Partition,
        bounds: Bounds,
        skipped: Range<Offset>,
    ) {
        if let Some(owned) = self.owner.partitions().find(|owned| owned.number() == partition) {
            owned.handle_log_start(bounds.start);
            owned.queues.handle_skipped(skipped.start, skipped.end);
        }
        self.serve_again(partition, bounds.end);
    }

    /// Serves a refused partition again. What cannot be read below `damaged_below` is accepted as lost.
    pub(super) fn serve_again(&mut self, partition: Partition, damaged_below: Offset) {
        let now = self.now();
        if !self.owner.readmit(partition, now) {
            return;
        }
        self.parts.log.admit(partition);
        self.parts.metrics.partitions_refused.dec();
        self.parts.troubles.end(Affected::Partition(partition));
        let Some(served) = served_one(&mut self.owner, &mut self.runs, partition) else { return };
        served.run.start_again(served.owned, &self.parts, damaged_below);
        warn!(partition = partition.0, "data loss accepted; the partition is available again");
        self.read_head(partition);
    }
}
