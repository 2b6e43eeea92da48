//! Back-pressure: says when too many appends wait, and since when none was answered.

use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tidemill_runtime::health::{Affected, HealthIssue};
use tokio::sync::watch;

/// The reason of the health issue while writes wait for disk space.
pub const DISK_FULL: &str = "the disk is full";

/// Waiting appends above which a log is congested.
pub const RECORDS_HIGH: usize = 16_384;
/// Waiting bytes above which a log is congested.
pub const BYTES_HIGH: usize = 32 << 20;

/// Counts what is waiting. Congested above a high mark or while stalled, relieved below half of it.
pub struct Congestion {
    load: Mutex<Load>,
    congested: watch::Sender<bool>,
    /// A copy of `congested` that each publish reads without a lock.
    is_congested: AtomicBool,
}

#[derive(Default)]
struct Load {
    records_high: usize,
    bytes_high: usize,
    records: usize,
    bytes: usize,
    /// When the first of the waiting appends came, or the last one before them was answered.
    waits_since: Option<Instant>,
    stalled: bool,
    congested: bool,
}

impl Load {
    /// Compares the load with the marks; returns whether the log has just become congested or relieved.
    fn update_congestion(&mut self) -> bool {
        let above = |share: usize| {
            self.records > self.records_high / share || self.bytes > self.bytes_high / share || self.stalled
        };
        let congested = if self.congested { above(2) } else { above(1) };
        let changed = congested != self.congested;
        self.congested = congested;
        changed
    }
}

impl Default for Congestion {
    fn default() -> Self {
        Self::new()
    }
}

impl Congestion {
    pub fn new() -> Self {
        Self::with_marks(RECORDS_HIGH, tidemill_runtime::memory::scaled(BYTES_HIGH))
    }

    /// Congested above `records_high` appends or `bytes_high` bytes.
    pub fn with_marks(records_high: usize, bytes_high: usize) -> Self {
        let load = Load { records_high, bytes_high, ..Load::default() };
        Self {
            load: Mutex::new(load),
            congested: watch::Sender::new(false),
            is_congested: AtomicBool::new(false),
        }
    }

    /// Whether it is congested, and no append has completed for `duration`.
    pub fn is_blocked_for(&self, duration: Duration) -> bool {
        let load = self.load.lock();
        load.congested && load.waits_since.is_some_and(|since| since.elapsed() >= duration)
    }

    /// One more append of `bytes` waits.
    pub fn add(&self, bytes: usize) {
        self.change(|load| {
            load.records += 1;
            load.bytes += bytes;
            load.waits_since.get_or_insert_with(Instant::now);
        });
    }

    /// `records` appends of `bytes` together were answered.
    pub fn remove(&self, records: usize, bytes: usize) {
        self.change(|load| {
            debug_assert!(load.records >= records && load.bytes >= bytes, "nothing is answered twice");
            load.records = load.records.saturating_sub(records);
            load.bytes = load.bytes.saturating_sub(bytes);
            load.waits_since = (load.records > 0).then(Instant::now);
        });
    }

    /// The storage takes nothing for now (disk full): congested whatever the load.
    pub fn stall(&self) {
        self.change(|load| load.stalled = true);
    }

    /// The storage takes records again.
    pub fn unstall(&self) {
        self.change(|load| load.stalled = false);
    }

    pub fn is_congested(&self) -> bool {
        self.is_congested.load(Ordering::Acquire)
    }

    /// Whether every append was answered.
    pub fn is_empty(&self) -> bool {
        self.load.lock().records == 0
    }

    /// What to report while appends wait. Under load some always do; it is a trouble if `since` is long ago.
    pub fn trouble(&self) -> Option<HealthIssue> {
        let load = self.load.lock();
        let reason = if load.stalled { DISK_FULL } else { "pending appends are not being committed" };
        let since = load.waits_since?;
        Some(HealthIssue { affected: Affected::Appends, since, reason: reason.to_owned() })
    }

    /// Completes when nothing is congested, also when the log has ended.
    pub fn until_uncongested(&self) -> BoxFuture<'static, ()> {
        let mut congested = self.congested.subscribe();
        Box::pin(async move {
            // An error means that the log is gone. The caller goes on, and its next append is answered `Closed`.
            let _ = congested.wait_for(|congested| !congested).await;
        })
    }

    fn change(&self, change: impl FnOnce(&mut Load)) {
        let mut load = self.load.lock();
        change(&mut load);
        if load.update_congestion() {
            self.is_congested.store(load.congested, Ordering::Release);
            // Sent under the lock, so that receivers see two changes in their order.
            self.congested.send_replace(load.congested);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn a_log_is_congested_above_the_high_mark_until_half_of_it() {
        let congestion = Congestion::new();
        for _ in 0..RECORDS_HIGH {
            congestion.add(1);
        }
        assert!(!congestion.is_congested());

        congestion.add(1);
        assert!(congestion.is_congested());
        let until_uncongested = congestion.until_uncongested();
        congestion.remove(RECORDS_HIGH / 2, RECORDS_HIGH / 2);
        assert!(congestion.is_congested(), "half a mark of distance");
        congestion.remove(1, 1);

        assert!(!congestion.is_congested());
        assert!(until_uncongested.now_or_never().is_some());
    }

    #[test]
    fn appends_wait_since_the_last_one_was_answered_and_not_when_all_are() {
        let congestion = Congestion::new();
        assert_eq!(congestion.trouble(), None);

        congestion.add(1);
        congestion.add(1);
        let first = congestion.trouble().unwrap();
        assert_eq!(congestion.trouble(), Some(first.clone()), "nothing was answered");
        congestion.remove(1, 1);
        let second = congestion.trouble().unwrap();
        congestion.remove(1, 1);

        assert!(second.since > first.since);
        assert_eq!(congestion.trouble(), None);
    }

    #[test]
    fn a_stalled_log_is_congested_without_load() {
        let congestion = Congestion::new();

        congestion.stall();
        assert!(congestion.is_congested());
        congestion.unstall();

        assert!(!congestion.is_congested());
    }
}
