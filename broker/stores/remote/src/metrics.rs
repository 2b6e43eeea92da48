//! The metrics of a store on a database.

use prometheus::core::Collector;
use prometheus::{
    Gauge, Histogram, HistogramOpts, HistogramVec, IntCounterVec, Opts, Registry, exponential_buckets,
};

pub(crate) struct Metrics {
    pub(crate) calls: IntCounterVec,
    pub(crate) failures: IntCounterVec,
    pub(crate) seconds: HistogramVec,
    pub(crate) append_records: Histogram,
    pub(crate) replicas: Gauge,
    pub(crate) used_bytes: Gauge,
    pub(crate) limit_bytes: Gauge,
    pub(crate) losses: Gauge,
    pub(crate) last_loss: Gauge,
}

impl Metrics {
    pub(crate) fn new() -> Result<Self, prometheus::Error> {
        let by_call = |name: &str, help: &str| IntCounterVec::new(Opts::new(name, help), &["call"]);
        let seconds = HistogramOpts::new("tidemill_store_call_seconds", "Duration of database calls");
        let records = HistogramOpts::new("tidemill_store_append_records", "Records in one append call");
        Ok(Self {
            calls: by_call("tidemill_store_calls_total", "Database calls, including retries")?,
            failures: by_call(
                "tidemill_store_call_failures_total",
                "Database calls that failed or timed out",
            )?,
            seconds: HistogramVec::new(seconds.buckets(exponential_buckets(0.0005, 3.0, 9)?), &["call"])?,
            append_records: Histogram::with_opts(records.buckets(exponential_buckets(1.0, 4.0, 7)?))?,
            replicas: Gauge::new("tidemill_store_replicas", "Replicas that a write waits for")?,
            used_bytes: Gauge::new("tidemill_store_used_bytes", "Memory or disk space in use; 0 if unknown")?,
            limit_bytes: Gauge::new(
                "tidemill_store_limit_bytes",
                "Size limit of the database; 0 if unknown",
            )?,
            losses: Gauge::new("tidemill_store_losses", "Times that the store lost acknowledged data")?,
            last_loss: Gauge::new(
                "tidemill_store_last_loss_timestamp_seconds",
                "Unix time of the last loss of acknowledged data; 0 if there was none",
            )?,
        })
    }

    pub(crate) fn register(&self, registry: &Registry) -> Result<(), prometheus::Error> {
        let collectors: [Box<dyn Collector>; _] = [
            Box::new(self.calls.clone()),
            Box::new(self.failures.clone()),
            Box::new(self.seconds.clone()),
            Box::new(self.append_records.clone()),
            Box::new(self.replicas.clone()),
            Box::new(self.used_bytes.clone()),
            Box::new(self.limit_bytes.clone()),
            Box::new(self.losses.clone()),
            Box::new(self.last_loss.clone()),
        ];
        collectors.into_iter().try_for_each(|collector| registry.register(collector))
    }
}
