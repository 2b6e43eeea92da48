//! Regular scans of the active queues: messages that have waited too long, records to move, and the longest queues.

use super::Group;
use super::partition_run::{ServedPartition, served};
use crate::metrics::TOP;
use crate::parts::OwnerParts;
use tidemill_runtime::health::{Affected, HealthIssue};
use tokio::time::Instant;
use tracing::{error, warn};

/// The maximum number of sessions per partition whose losses are logged at once. The admin API reports all of them.
const LOSSES_LOGGED_MAX: usize = 10;
/// Queues of one partition whose drops are reported in one tick.
const DROP_REPORTS_MAX: usize = 256;
const STOPPED: &str = "a queue has stopped at a corrupt or deleted record; restore the store, or delete the session \
                       (docs/recovery.md#stopped-queues)";

impl ServedPartition<'_> {
    /// Reports to metrics and log lines what happened to messages since the last call.
    pub(super) fn tell(&mut self, parts: &OwnerParts) {
        let metrics = &parts.metrics;
        metrics.records_lost.inc_by(self.owned.queues.take_lost());
        let losses = self.owned.queues.take_losses();
        for (queue, messages) in losses.iter().take(LOSSES_LOGGED_MAX) {
            error!(client_id = %queue.name, messages, "messages lost: they are no longer in the message log");
        }
        if let Some(queues) = losses.len().checked_sub(LOSSES_LOGGED_MAX).filter(|queues| *queues > 0) {
            error!(partition = self.run.partition.0, queues, "additional sessions lost messages");
        }
        let drops = self.owned.queues.take_drops();
        if !drops.is_empty() {
            metrics.count_drops(&drops);
        }
        let near_limit = i64::try_from(self.owned.queues.near_limit_count()).unwrap_or(i64::MAX);
        if near_limit != self.run.near_limit {
            metrics.queues_near_limit.add(near_limit - self.run.near_limit);
            self.run.near_limit = near_limit;
        }
        let stopped = i64::try_from(self.run.catch_ups.stopped_count()).unwrap_or(i64::MAX);
        if stopped != self.run.stopped {
            metrics.queues_stopped.add(stopped - self.run.stopped);
            self.run.stopped = stopped;
            let affected = Affected::Partition(self.run.partition);
            match stopped {
                0 => parts.troubles.end(affected),
                _ => parts.troubles.report(HealthIssue::new(affected, STOPPED)),
            }
        }
        for (queue, waiting) in self.owned.queues.take_near_limit() {
            warn!(
                client_id = %queue.name,
                messages = waiting.messages,
                bytes = waiting.bytes,
                "queue is above 80% of its limit"
            );
        }
        for (queue, reason) in self.owned.queues.take_at_limit() {
            warn!(client_id = %queue.name, limit = reason.name(), "queue is at its limit; messages are dropped");
        }
    }
}

impl Group {
    /// Reports drops in batches, so that a full queue does not cause one event for each message.
    pub(super) fn report_drops(&mut self, now_ms: u64) {
        for owned in self.owner.partitions() {
            owned.queues.report_drops(DROP_REPORTS_MAX, now_ms, |queue, reason, messages| {
                self.parts.context.messages_dropped(queue, reason, messages);
            });
        }
    }

    /// Scans the queues of all partitions that are due for it.
    pub(super) fn scan_queues(&mut self) {
        let now_ms = self.parts.context.now_ms();
        let rules = &self.rules.current;
        for mut served in served(&mut self.owner, &mut self.runs) {
            if served.run.scanned.elapsed() < self.parts.trim_interval {
                continue;
            }
            served.run.scanned = Instant::now();
            self.parts.read_budget.expire();
            served.run.catch_ups.release_unused();
            served.owned.queues.deactivate_idle();
            served.owned.queues.drop_old(now_ms);
            served.owned.queues.forget_lost();
            served.owned.fences.forget_old(served.owned.stored().trim_floor, now_ms);
            let partition = served.run.partition;
            self.parts.metrics.set_largest(partition, served.owned.queues.largest(TOP));
            served.end_idle_segment(&self.parts);
            served.plan_move(rules.park_after, &self.parts, &mut self.jobs);
            served.plan_backlog_trim(&mut self.jobs);
        }
    }
}
