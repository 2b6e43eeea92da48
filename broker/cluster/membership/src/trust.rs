//! Detects a stalled watch. The watch counts as healthy while it delivers this broker's own writes.

use std::collections::VecDeque;
use std::time::Duration;

use super::lease::ResourceVersion;
use tidemill_core::time::BootTime;

/// The watch must show a renewal of this broker within this time.
const WATCH_LAG_MAX: Duration = Duration::from_secs(5);
/// Writes to remember until the watch shows them. A later write proves the earlier ones, so the oldest may be dropped.
const UNOBSERVED_WRITES_MAX: usize = 16;

#[derive(Debug, Default)]
pub(super) struct WatchTrust {
    /// The start of the newest write that the watch has shown. Everything stored before was read.
    pub(super) shown: BootTime,
    /// The newest version of this broker's lease that the watch has shown.
    version: Option<ResourceVersion>,
    unshown: VecDeque<(ResourceVersion, BootTime)>,
}

impl WatchTrust {
    /// A new incarnation has joined.
    pub(super) fn reset(&mut self, now: BootTime) {
        self.shown = self.shown.max(now);
    }

    /// After a restore of etcd, the versions that the watch has shown do not prove later writes.
    pub(super) fn forget_versions(&mut self) {
        *self = Self { shown: self.shown, ..Self::default() };
    }

    /// A write that was sent at `started` was stored as `version`.
    pub(super) fn wrote(&mut self, version: ResourceVersion, started: BootTime) {
        if self.unshown.len() == UNOBSERVED_WRITES_MAX {
            self.unshown.pop_front();
        }
        self.unshown.push_back((version, started));
        self.settle();
    }

    /// The watch showed this broker's lease.
    pub(super) fn saw(&mut self, version: ResourceVersion) {
        self.version = self.version.max(Some(version));
        self.settle();
    }

    /// Until when the watch counts as working, with renewals every `renew`.
    pub(super) fn believed_until(&self, renew: Duration) -> BootTime {
        self.shown + renew + WATCH_LAG_MAX
    }

    fn settle(&mut self) {
        while let Some((version, started)) = self.unshown.front().copied()
            && self.version >= Some(version)
        {
            self.shown = self.shown.max(started);
            self.unshown.pop_front();
        }
    }
}
