//! Records each broker that left the cluster without a drain as an incident.

use std::sync::Arc;
use tidemill_cluster_api::Coordination;
use tidemill_runtime::clock::unix_ms;
use tidemill_server::metrics::{IncidentKind, Metrics};

/// Runs until it is dropped.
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
