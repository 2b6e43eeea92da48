//! The runtime state of one partition: its log readers, its rejection status and the times of its periodic checks.

use super::backlog_trim::BacklogTrim;
use super::catch_up::CatchUps;
use super::head::HeadBatch;
use super::moving::Moving;
use super::origins::Origins;
use super::recent::Recent;
use super::trim::{IdleLog, TrimLag};
use super::truncation::{Continuity, Symptom};
use super::unreadable::Unreadable;
use crate::metrics::OwnerMetrics;
use crate::partition_log::PartitionLog;
use crate::parts::OwnerParts;
use std::collections::BTreeMap;
use std::hash::RandomState;
use std::sync::Arc;
use tidemill_core::owner::Owner;
use tidemill_core::owner::partition::OwnedPartition;
use tidemill_core::partition::{Offset, Partition};
use tidemill_runtime::health::{Affected, HealthIssue};
use tokio::time::Instant;
use tracing::{error, warn};

/// The reading state of one partition.
pub(super) struct PartitionRun {
    pub(super) partition: Partition,
    pub(super) log: Arc<PartitionLog>,
    pub(super) recent: Recent,
    /// What was read at the head and not offered yet; `None` while a read is armed.
    pub(super) at_head: Option<HeadBatch>,
    /// Queues that read behind the head.
    pub(super) catch_ups: CatchUps,
    /// When the trim floor was last computed, and the head at that time.
    pub(super) trim_seen: (Instant, Offset),
    /// How far the log may be trimmed.
    pub(super) trim_lag: TrimLag,
    /// The floor of the last trim of the message log.
    pub(super) trimmed_to: Offset,
    pub(super) idle_log: IdleLog,
    /// The next commit can raise the trim floor.
    pub(super) is_trim_due: bool,
    /// When all queues were last scanned.
    pub(super) scanned: Instant,
    /// From when on a commit also stores what was only counted.
    pub(super) counts_due_at: Instant,
    pub(super) moving: Moving,
    pub(super) backlog_trim: BacklogTrim,
    /// The number of queues near their limit that the metric has.
    pub(super) near_limit: i64,
    /// The number of queues that cannot continue that the metric has.
    pub(super) stopped: i64,
    /// Why the partition is refused.
    pub(super) refusal: Option<Refusal>,
    pub(super) origins: Origins,
    /// The log may have been truncated below this offset.
    pub(super) suspicion: Option<(Offset, Symptom)>,
    pub(super) continuity: Continuity,
    /// Bytes read below the head to learn the origins.
    pub(super) looked_back: usize,
    /// Somebody has accepted that records below this offset are damaged.
    pub(super) may_be_damaged_below: Offset,
    pub(super) unreadable: Unreadable,
    /// The whole log or the whole state of the partition was missing when it was opened, and it is still rejected.
    pub(super) has_lost_topic: bool,
    /// A record has matched a subscription since the partition was opened.
    pub(super) is_in_use: bool,
}

/// Why a partition is refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Refusal {
    pub(super) reason: String,
    /// Somebody has accepted what is lost, and the partition is being prepared.
    pub(super) is_accepted: bool,
}

impl PartitionRun {
    pub(super) fn new(owned: &OwnedPartition<RandomState>, parts: &OwnerParts) -> Self {
        let (partition, trim_floor, head) = (owned.number(), owned.stored().log_floor(), owned.queues.head());
        Self {
            partition,
            log: PartitionLog::new(
                partition,
                Arc::clone(&parts.log),
                Arc::clone(&parts.logs),
                owned.moved().clone(),
            ),
            trimmed_to: trim_floor,
            recent: Recent::new(head),
            at_head: None,
            catch_ups: CatchUps::default(),
            trim_seen: (Instant::now(), head),
            trim_lag: TrimLag::new(trim_floor, head),
            idle_log: IdleLog::default(),
            is_trim_due: false,
            scanned: Instant::now(),
            counts_due_at: Instant::now(),
            moving: Moving::new(owned.moved()),
            backlog_trim: BacklogTrim::new(owned.moved().boundary() > 0),
            near_limit: 0,
            stopped: 0,
            refusal: None,
            origins: Origins::default(),
            suspicion: None,
            continuity: Continuity::Checked,
            looked_back: 0,
            may_be_damaged_below: 0,
            unreadable: Unreadable::default(),
            has_lost_topic: false,
            is_in_use: false,
        }
    }

    /// Reports that the partition is refused: a human must act. A log that this broker alone uses accepts nothing more,
    /// because new records would hide what is missing, and nothing would ever be trimmed.
    pub(super) fn note_refused(&mut self, reason: &str, parts: &OwnerParts) {
        self.refusal = Some(Refusal { reason: reason.to_owned(), is_accepted: false });
        // Its reads hold a part of the broker's budget.
        self.catch_ups = CatchUps::default();
        self.moving.cancel();
        parts.metrics.partitions_refused.inc();
        let trouble = format!(
            "the partition is rejected until an administrator accepts the data loss \
             (POST /v1/partitions/accept-loss?cluster=true on any broker): {reason}"
        );
        parts.troubles.report(HealthIssue::new(Affected::Partition(self.partition), trouble));
        parts.log.reject(self.partition, reason);
        error!(
            partition = self.partition.0,
            reason,
            "partition rejected: its queues are unavailable until an administrator accepts the data loss \
             (docs/recovery.md#rejected-partitions)"
        );
    }

    /// The partition is served again: reads anew from its head. What is damaged below `damaged_below` is accepted.
    pub(super) fn start_again(
        &mut self,
        owned: &OwnedPartition<RandomState>,
        parts: &OwnerParts,
        damaged_below: Offset,
    ) {
        let mut again = Self::new(owned, parts);
        again.origins.note_time(self.origins.newest_ms());
        // The metrics have them.
        (again.near_limit, again.stopped) = (self.near_limit, self.stopped);
        again.may_be_damaged_below = damaged_below;
        *self = again;
    }

    /// Removes the partition's numbers from the metrics.
    pub(super) fn forget(&self, metrics: &OwnerMetrics) {
        metrics.queues_near_limit.sub(self.near_limit);
        metrics.queues_stopped.sub(self.stopped);
        metrics.set_largest(self.partition, Vec::new());
    }
}

/// The queues and the read state of a partition that is not rejected.
pub(super) struct ServedPartition<'a> {
    pub(super) owned: &'a mut OwnedPartition<RandomState>,
    pub(super) run: &'a mut PartitionRun,
}

/// All partitions that are served.
pub(super) fn served<'a>(
    owner: &'a mut Owner<RandomState>,
    runs: &'a mut BTreeMap<Partition, PartitionRun>,
) -> impl Iterator<Item = ServedPartition<'a>> {
    // Both have all partitions of the group, in order.
    let all = owner.partitions().zip(runs.values_mut());
    all.filter(|(owned, _)| !owned.is_refused()).map(|(owned, run)| ServedPartition { owned, run })
}

/// One partition, if it is served.
pub(super) fn served_one<'a>(
    owner: &'a mut Owner<RandomState>,
    runs: &'a mut BTreeMap<Partition, PartitionRun>,
    partition: Partition,
) -> Option<ServedPartition<'a>> {
    Some(ServedPartition { owned: owner.served(partition)?, run: runs.get_mut(&partition)? })
}

impl ServedPartition<'_> {
    /// Handles an external deletion of all records below `start`. The queues lose these messages and continue.
    pub(super) fn lose_below(&mut self, start: Offset) {
        warn!(
            partition = self.run.partition.0,
            start,
            "records below this offset were deleted externally; the Kafka topic must have unlimited retention"
        );
        self.owned.handle_log_start(start);
    }

    /// Rejects the partition until an administrator accepts the loss, because its log or state is invalid.
    pub(super) fn refuse(&mut self, reason: &str, parts: &OwnerParts) {
        if self.owned.refuse() {
            self.run.note_refused(reason, parts);
        }
    }
}
