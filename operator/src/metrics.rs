//! The metrics of the operator. One registry per process.

use prometheus::{
    Encoder, HistogramOpts, HistogramVec, IntCounterVec, IntGaugeVec, Opts, Registry, TextEncoder,
};

/// How a reconcile pass ended; a label of the metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Done,
    /// The spec is invalid.
    Refused,
    Failed,
    TimedOut,
    /// The resource could not be read as an `MqttCluster`.
    Unreadable,
}

impl Outcome {
    fn label(self) -> &'static str {
        match self {
            Self::Done => "done",
            Self::Refused => "refused",
            Self::Failed => "failed",
            Self::TimedOut => "timed_out",
            Self::Unreadable => "unreadable",
        }
    }
}

pub struct Metrics {
    registry: Registry,
    passes: IntCounterVec,
    pass_seconds: HistogramVec,
    ready: IntGaugeVec,
    certificate_expiry: IntGaugeVec,
    watch_errors: IntCounterVec,
}

impl Metrics {
    /// Registers all metrics, and those of the process.
    ///
    /// # Errors
    ///
    /// [`prometheus::Error`] when two metrics have the same name, which is a bug.
    pub fn new() -> Result<Self, prometheus::Error> {
        let registry = Registry::new();
        let passes = IntCounterVec::new(
            Opts::new("tidemill_operator_reconciles_total", "Number of MqttCluster reconciles, by outcome."),
            &["outcome"],
        )?;
        let pass_seconds = HistogramVec::new(
            HistogramOpts::new("tidemill_operator_reconcile_seconds", "Duration of a reconcile in seconds."),
            &["outcome"],
        )?;
        let cluster = ["namespace", "cluster"];
        let ready = IntGaugeVec::new(
            Opts::new(
                "tidemill_operator_cluster_ready",
                "1 if the cluster's Ready condition is true, else 0.",
            ),
            &cluster,
        )?;
        let certificate_expiry = IntGaugeVec::new(
            Opts::new(
                "tidemill_operator_peer_certificate_expiry_timestamp_seconds",
                "Earliest expiry of the cluster's peer certificates, in seconds since the Unix epoch.",
            ),
            &cluster,
        )?;
        let watch_errors = IntCounterVec::new(
            Opts::new("tidemill_operator_watch_errors_total", "Number of failed watches, by resource kind."),
            &["kind"],
        )?;
        registry.register(Box::new(passes.clone()))?;
        registry.register(Box::new(pass_seconds.clone()))?;
        registry.register(Box::new(ready.clone()))?;
        registry.register(Box::new(certificate_expiry.clone()))?;
        registry.register(Box::new(watch_errors.clone()))?;
        #[cfg(target_os = "linux")]
        registry.register(Box::new(prometheus::process_collector::ProcessCollector::for_self()))?;
        Ok(Self { registry, passes, pass_seconds, ready, certificate_expiry, watch_errors })
    }

    pub fn count_pass(&self, outcome: Outcome, seconds: f64) {
        self.passes.with_label_values(&[outcome.label()]).inc();
        self.pass_seconds.with_label_values(&[outcome.label()]).observe(seconds);
    }

    pub fn set_ready(&self, namespace: &str, cluster: &str, ready: bool) {
        self.ready.with_label_values(&[namespace, cluster]).set(i64::from(ready));
    }

    /// `expires_at_secs`: when the first of the cluster's certificates expires, in seconds since 1970.
    pub fn set_certificate_expiry(&self, namespace: &str, cluster: &str, expires_at_secs: i64) {
        self.certificate_expiry.with_label_values(&[namespace, cluster]).set(expires_at_secs);
    }

    pub fn count_watch_error(&self, kind: &str) {
        self.watch_errors.with_label_values(&[kind]).inc();
    }

    /// Drops the metrics of a deleted cluster.
    pub fn forget(&self, namespace: &str, cluster: &str) {
        // An error means that there were none.
        let _ = self.ready.remove_label_values(&[namespace, cluster]);
        let _ = self.certificate_expiry.remove_label_values(&[namespace, cluster]);
    }

    /// All metrics in the Prometheus text format.
    ///
    /// # Errors
    ///
    /// [`prometheus::Error`] when a metric cannot be encoded, which is a bug.
    pub fn text(&self) -> Result<String, prometheus::Error> {
        let mut bytes = Vec::new();
        TextEncoder::new().encode(&self.registry.gather(), &mut bytes)?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passes_are_counted_by_outcome_and_forgotten_clusters_vanish() {
        let metrics = Metrics::new().unwrap();
        metrics.count_pass(Outcome::Done, 0.1);
        metrics.set_ready("messaging", "demo", true);
        assert!(metrics.text().unwrap().contains("cluster=\"demo\""));

        metrics.forget("messaging", "demo");

        let text = metrics.text().unwrap();
        assert!(text.contains("tidemill_operator_reconciles_total{outcome=\"done\"} 1"), "{text}");
        assert!(!text.contains("cluster=\"demo\""), "{text}");
    }
}
