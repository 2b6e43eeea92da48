//! Schedules the deadline checks of a partition group. A group without a near deadline sleeps, because an idle broker
//! has many groups.

use super::Group;
use super::partition_run::{ServedPartition, served};
use std::pin::Pin;
use std::time::Duration;
use tidemill_runtime::tick::next_tick;
use tokio::time::{Instant, Sleep, sleep_until};

/// Interval of the checks while there are no deadlines.
const IDLE: Duration = Duration::from_secs(60);

/// Wakes the task of a group for its next check.
pub(super) struct Alarm {
    earliest: Option<Instant>,
    sleep: Pin<Box<Sleep>>,
}

impl Alarm {
    /// Rings at once the first time.
    pub(super) fn new() -> Self {
        Self { earliest: None, sleep: Box::pin(sleep_until(Instant::now())) }
    }

    /// Completes when it is time for a check. Cancel-safe.
    pub(super) async fn ring(&mut self) {
        self.sleep.as_mut().await;
        let now = Instant::now();
        self.earliest = Some(next_tick(now));
        self.sleep.as_mut().reset(now + IDLE);
    }

    /// Rings at `at`, or a tick after it last rang if that is later. It never rings later than it was set to before:
    /// an unnecessary check is cheaper than setting the timer for every message.
    pub(super) fn set(&mut self, at: Instant) {
        let at = self.earliest.map_or(at, |earliest| at.max(earliest));
        if at < self.sleep.deadline() {
            self.sleep.as_mut().reset(at);
        }
    }
}

impl ServedPartition<'_> {
    /// When [`Group::handle_tick`] next has something to do for the partition; past or now, if it may at any moment.
    fn next_look(&mut self, now: Instant, now_ms: u64, interval: Duration) -> Instant {
        // Queues behind the head may be waiting because their rate is limited.
        if self.owned.queues.next_lagging(None).is_some() || self.owned.queues.has_unreported_drops() {
            return now;
        }
        let next = self.next_trim_look(interval).min(self.run.scanned + interval);
        let expiry = self.owned.next_expiry_ms().map(|at| Duration::from_millis(at.saturating_sub(now_ms)));
        // By the system clock, which may jump: then the next scan finds it.
        expiry.map_or(next, |left| next.min(now + left.min(interval)))
    }
}

impl Group {
    /// When the deadlines of the group must be checked again.
    pub(super) fn next_look(&mut self) -> Instant {
        let now = Instant::now();
        // A broker whose validity cannot end has no peers. Otherwise its validity may end at any moment, or another
        // host may.
        let is_alone = self.parts.validity.is_for_good() && !self.parts.has_peers;
        if !is_alone || self.owner.has_waiting() {
            return now;
        }
        let idle = now + self.owner.next_will_in_ms(self.now()).map_or(IDLE, Duration::from_millis).min(IDLE);
        if self.runs.is_empty() {
            return idle;
        }
        let now_ms = self.parts.context.now_ms();
        let mut next = self.commits.due_at().unwrap_or(idle).min(idle);
        for mut served in served(&mut self.owner, &mut self.runs) {
            next = next.min(served.next_look(now, now_ms, self.parts.trim_interval));
        }
        next
    }
}
