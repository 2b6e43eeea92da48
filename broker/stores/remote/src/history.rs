//! The recent results of each kind of call. They determine its timeout, and reveal failures that a small probe misses.

use crate::adapter::CallError;
use crate::session::CALL_TIMEOUT;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// A timeout doubles up to this limit, so that a large call can complete on a slow link.
const TIMEOUT_MAX: Duration = Duration::from_secs(40);
/// How long an extended timeout applies after the last slow call.
const EXTENDED_FOR: Duration = Duration::from_mins(5);
/// Failures are reported when they have lasted this long, and forgotten when no retry follows within this time.
const FAILURE_WINDOW: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(crate) struct History {
    /// The extended timeouts, with their expiry times.
    timeouts: Mutex<BTreeMap<&'static str, (Duration, Instant)>>,
    failures: Mutex<BTreeMap<&'static str, Failure>>,
}

struct Failure {
    error: CallError,
    since: Instant,
    expires: Instant,
}

impl History {
    /// Returns the timeout of a call that starts now.
    pub(crate) fn start(&self, name: &str) -> Duration {
        let now = Instant::now();
        let extended = self.timeouts.lock().get(name).copied().filter(|(_, expires)| now < *expires);
        let timeout = extended.map_or(CALL_TIMEOUT, |(timeout, _)| timeout);
        let mut failures = self.failures.lock();
        failures.retain(|_, failure| now < failure.expires);
        if let Some(failure) = failures.get_mut(name) {
            failure.expires = now + timeout + FAILURE_WINDOW;
        }
        timeout
    }

    pub(crate) fn add_duration(&self, name: &'static str, duration: Duration) {
        if duration * 2 > CALL_TIMEOUT {
            self.timeouts
                .lock()
                .insert(name, ((duration * 2).min(TIMEOUT_MAX), Instant::now() + EXTENDED_FOR));
        }
    }

    pub(crate) fn add_result(&self, name: &'static str, error: Option<&CallError>) {
        let (mut failures, now) = (self.failures.lock(), Instant::now());
        let since = failures.remove(name).map_or(now, |failure| failure.since);
        if let Some(error) = error.filter(|error| **error != CallError::Fenced) {
            failures.insert(name, Failure { error: error.clone(), since, expires: now + FAILURE_WINDOW });
        }
    }

    /// The last error of a kind of call that keeps failing.
    pub(crate) fn lasting_failure(&self, name: &str) -> Option<CallError> {
        let failures = self.failures.lock();
        let lasts =
            |failure: &&Failure| (failure.since + FAILURE_WINDOW..failure.expires).contains(&Instant::now());
        failures.get(name).filter(lasts).map(|failure| failure.error.clone())
    }

    /// Call it when an outage explains the recent results. A long timeout would delay the next failover.
    pub(crate) fn clear(&self) {
        self.timeouts.lock().clear();
        self.failures.lock().clear();
    }
}
