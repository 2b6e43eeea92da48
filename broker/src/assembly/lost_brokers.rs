//! Records each broker that ended without a graceful shutdown as an incident.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tidemill_cluster_api::Coordination;
use tidemill_metrics::{IncidentKind, Metrics};
use tidemill_runtime::clock::unix_ms;

/// An empty file in the data directory of a broker without peers. It remains after a crash.
pub(super) struct RunMarker {
    path: PathBuf,
    was_left: bool,
    has_started: bool,
}

impl RunMarker {
    pub(super) fn create(directory: &Path) -> Self {
        let path = directory.join("running");
        let was_left = path.exists();
        // A broker with a full disk must still start.
        if let Err(error) = fs::File::create(&path) {
            tracing::warn!(%error, path = %path.display(), "cannot create a file; the status will not report a crash");
        }
        Self { path, was_left, has_started: false }
    }

    pub(super) fn report_crash(&self, metrics: &Metrics) {
        if self.was_left {
            metrics.report_incident(IncidentKind::BROKER_LOST, None);
        }
    }

    pub(super) fn note_start(&mut self) {
        self.has_started = true;
    }

    pub(super) fn remove(&self) {
        let _ = fs::remove_file(&self.path);
    }
}

/// A failed or cancelled start is not a crash, and does not hide an earlier one.
impl Drop for RunMarker {
    fn drop(&mut self) {
        if !self.has_started && !self.was_left {
            self.remove();
        }
    }
}

/// Reports the failures of peers. Runs until it is dropped.
pub(super) async fn report(coordination: Arc<dyn Coordination>, metrics: Metrics) {
    let mut view = coordination.view();
    view.mark_changed();
    while view.changed().await.is_ok() {
        for (member, age) in coordination.failures() {
            let time_ms = unix_ms().saturating_sub(age.as_millis() as u64);
            metrics.diagnostics().incidents.record(IncidentKind::BROKER_LOST, Some(member.as_str()), time_ms);
        }
    }
    std::future::pending().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cancelled_start_neither_reports_nor_hides_a_crash() {
        let directory = tempfile::tempdir().unwrap();
        let start = || RunMarker::create(directory.path());
        for has_crashed in [false, true] {
            drop(start());
            assert_eq!(start().was_left, has_crashed);
            start().note_start();
        }
    }
}
