//! The durations of the phases in which a partition group changes its owner.

use prometheus::{HistogramOpts, HistogramVec, IntCounter, Registry};
use tokio::time::Instant;

const BUCKETS_SECS: [f64; 11] = [0.005, 0.01, 0.025, 0.05, 0.1, 0.2, 0.4, 0.8, 2.0, 5.0, 10.0];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// The next owner reads the state in advance. The group is served meanwhile.
    Prepare,
    /// The previous owner commits its last changes.
    Stop,
    /// The next owner fences and reads the state, or the rest of it.
    Open,
    /// It compares the state with the log and restores the queues.
    Restore,
    /// It commits its epoch.
    Commit,
    /// It gives the re-attached connections their queues and starts to read the log.
    Resume,
}

#[derive(Debug, Clone)]
pub struct HandOverMetrics {
    phases: HistogramVec,
    /// Groups that were opened from a preparation.
    pub prepared: IntCounter,
}

impl HandOverMetrics {
    pub(super) fn register(registry: &Registry) -> Result<Self, prometheus::Error> {
        let options = HistogramOpts::new(
            "tidemill_owner_handover_phase_seconds",
            "Duration of each phase in which a partition group changes its owner",
        );
        let phases = HistogramVec::new(options.buckets(BUCKETS_SECS.into()), &["phase"])?;
        let prepared = IntCounter::new(
            "tidemill_owner_prepared_handovers_total",
            "Partition groups that this broker opened from state that it had read in advance",
        )?;
        registry.register(Box::new(phases.clone()))?;
        registry.register(Box::new(prepared.clone()))?;
        Ok(Self { phases, prepared })
    }

    /// Records a phase that ends now. Returns the start of the next phase.
    pub(crate) fn observe(&self, phase: Phase, started: Instant) -> Instant {
        let label = match phase {
            Phase::Prepare => "prepare",
            Phase::Stop => "stop",
            Phase::Open => "open",
            Phase::Restore => "restore",
            Phase::Commit => "commit",
            Phase::Resume => "resume",
        };
        let now = Instant::now();
        self.phases.with_label_values(&[label]).observe(now.duration_since(started).as_secs_f64());
        now
    }
}
