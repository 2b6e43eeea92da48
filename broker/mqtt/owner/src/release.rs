//! Lets bridges finish their messages and store their positions before a partition group stops.

use std::time::Duration;
use tokio::sync::watch;

/// After this time the group stops, and the next owner sends the unfinished messages again.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// The planned release of one partition group. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Release(watch::Sender<bool>);

/// Delays a planned release until it is dropped, for at most 2 s. The group works normally during that time.
#[derive(Debug)]
pub struct ReleaseGuard(watch::Receiver<bool>);

impl Release {
    #[must_use]
    pub fn guard(&self) -> ReleaseGuard {
        ReleaseGuard(self.0.subscribe())
    }

    /// Notifies the guards. Returns whether there are any.
    pub(crate) fn request(&self) -> bool {
        self.0.send_replace(true);
        !self.0.is_closed()
    }

    /// Returns whether all guards were dropped in time.
    pub(crate) async fn wait_for_guards(&self) -> bool {
        tokio::time::timeout(WAIT_MAX, self.0.closed()).await.is_ok()
    }

    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.0.same_channel(&other.0)
    }
}

impl ReleaseGuard {
    #[must_use]
    pub fn is_requested(&self) -> bool {
        *self.0.borrow()
    }

    /// Completes when the group is about to stop.
    pub async fn requested(&self) {
        drop(self.0.clone().wait_for(|is_requested| *is_requested).await);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_wait_reports_a_guard_that_is_not_dropped() {
        let release = Release::default();
        let guard = release.guard();
        assert!(!release.wait_for_guards().await);
        drop(guard);
        assert!(release.wait_for_guards().await);
    }
}
