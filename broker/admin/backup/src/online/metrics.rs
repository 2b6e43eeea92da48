//! The metrics of backups. Only the coordinator has values, and the operator reads them for the status.

use crate::manifest::Manifest;
use prometheus::{IntGauge, IntGaugeVec, Opts, Registry};

pub(super) struct BackupMetrics {
    last: IntGaugeVec,
    deadline: IntGauge,
}

impl BackupMetrics {
    pub(super) fn register(registry: &Registry) -> prometheus::Result<Self> {
        let last = Opts::new(
            "tidemill_backup_last_timestamp_seconds",
            "Unix time of the start of the last complete backup",
        );
        let metrics = Self {
            last: IntGaugeVec::new(last, &["id"])?,
            deadline: IntGauge::new(
                "tidemill_backup_deadline_timestamp_seconds",
                "Unix time after which a scheduled backup is overdue",
            )?,
        };
        registry.register(Box::new(metrics.last.clone()))?;
        registry.register(Box::new(metrics.deadline.clone()))?;
        Ok(metrics)
    }

    pub(super) fn set(&self, last: Option<&Manifest>, deadline_ms: Option<u64>) {
        self.last.reset();
        if let Some(last) = last {
            self.last.with_label_values(&[&last.id.0]).set((last.start_ms / 1_000).cast_signed());
        }
        self.deadline.set((deadline_ms.unwrap_or(0) / 1_000).cast_signed());
    }
}
