//! How long readiness waits for retained messages and for the routes of partitions. Those come from the owners of the partitions, which need the log's
//! storage. A broker without them serves its clients all the same: it appends more than it had to.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tidemill_contract::admin::trouble::{Affected, HealthIssue};

/// A group that takes longer to open does not hold up a broker, nor the rolling restart that waits for it.
const ROUTES_WAIT: Duration = Duration::from_secs(30);

/// Remembers when the wait has ended, because a broker that was ready stays ready.
pub(super) struct RoutesWait {
    since: Instant,
    is_over: AtomicBool,
}

impl RoutesWait {
    pub(super) fn begin(now: Instant) -> Self {
        Self { since: now, is_over: AtomicBool::new(false) }
    }

    /// Whether readiness still waits for partitions of which `unknown` have unknown routes.
    pub(super) fn lasts(&self, unknown: usize, troubles: &[HealthIssue], now: Instant) -> bool {
        if unknown == 0 || is_storage_silent(troubles) || now >= self.since + ROUTES_WAIT {
            self.is_over.store(true, Ordering::Relaxed);
        }
        !self.is_over.load(Ordering::Relaxed)
    }
}

/// Without a limit in time: there may be millions.
#[derive(Default)]
pub(super) struct RetainedWait {
    is_over: AtomicBool,
}

impl RetainedWait {
    pub(super) fn lasts(&self, is_loaded: bool, troubles: &[HealthIssue]) -> bool {
        self.is_over.fetch_or(is_loaded || is_storage_silent(troubles), Ordering::Relaxed);
        !self.is_over.load(Ordering::Relaxed)
    }
}

pub(super) fn is_storage_silent(troubles: &[HealthIssue]) -> bool {
    troubles.iter().any(|trouble| trouble.affected == Affected::Storage)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readiness_waits_for_routes_once_and_neither_long_nor_for_a_storage_that_is_away() {
        let start = Instant::now();
        let after = |secs| start + Duration::from_secs(secs);
        let silent = HealthIssue {
            affected: Affected::Storage,
            numbers: Vec::new(),
            since: String::new(),
            reason: String::new(),
        };

        let wait = RoutesWait::begin(start);
        assert!(wait.lasts(3, &[], after(29)));
        assert!(!wait.lasts(3, &[], after(30)));

        let wait = RoutesWait::begin(start);
        assert!(!wait.lasts(3, &[silent], after(5)));
        assert!(!wait.lasts(3, &[], after(6)), "it was ready");

        let wait = RoutesWait::begin(start);
        assert!(!wait.lasts(0, &[], after(1)) && !wait.lasts(1, &[], after(2)));
    }
}
