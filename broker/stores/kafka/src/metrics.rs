//! Metrics of the logs in Kafka.

use prometheus::{Counter, Histogram, HistogramOpts, IntCounter, Registry};
use tidemill_kafka::Requests;

/// Counts of all logs of one storage together. Cheap to clone. They count before they are registered.
#[derive(Debug, Clone)]
pub struct KafkaMetrics {
    pub(super) producers_replaced: IntCounter,
    pub(super) consumers_replaced: IntCounter,
    pub(super) direct_records: IntCounter,
    requests: IntCounter,
    request_seconds: Counter,
    throttled_seconds: Counter,
    /// Records of the state that were read to open groups.
    pub(super) state_records: IntCounter,
    /// Time that each group took for it.
    pub(super) state_load: Histogram,
}

/// Upper bounds of the buckets for the time of a load.
const LOAD_SECONDS: [f64; 9] = [0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0, 30.0, 120.0];

impl KafkaMetrics {
    pub(super) fn new() -> Self {
        let counter = |name: &str, help: &str| {
            IntCounter::new(format!("tidemill_{name}_total"), help).expect("the name is a metric's")
        };
        let seconds = |name: &str, help: &str| {
            Counter::new(format!("tidemill_{name}_seconds_total"), help).expect("the name is a metric's")
        };
        Self {
            requests: counter("log_requests", "Completed Kafka requests of the message log producer"),
            request_seconds: seconds(
                "log_request",
                "Total duration of the Kafka requests of the message log producer",
            ),
            throttled_seconds: seconds(
                "log_throttled",
                "Time that Kafka throttled the producer because of a quota",
            ),
            producers_replaced: counter(
                "log_producers_replaced",
                "Kafka producers recreated because they failed, or stalled while Kafka was accepting writes",
            ),
            consumers_replaced: counter(
                "log_consumers_replaced",
                "Kafka consumers recreated because they stalled while Kafka had records to fetch",
            ),
            direct_records: counter(
                "log_direct_records",
                "Records that owners received without a fetch from Kafka",
            ),
            state_records: counter(
                "state_loaded_records",
                "State records read while loading partition groups",
            ),
            state_load: Histogram::with_opts(
                HistogramOpts::new(
                    "tidemill_state_load_seconds",
                    "Time to load the state of a partition group",
                )
                .buckets(LOAD_SECONDS.to_vec()),
            )
            .expect("the name is a metric's, and the bounds increase"),
        }
    }

    pub(super) fn count(&self, requests: &Requests) {
        self.requests.inc_by(requests.count);
        self.request_seconds.inc_by(requests.time.as_secs_f64());
        self.throttled_seconds.inc_by(requests.throttled.as_secs_f64());
    }

    /// Shows them in `registry`.
    ///
    /// # Errors
    ///
    /// [`prometheus::Error`] when `registry` has one of them already: a mistake of the caller.
    pub fn register(&self, registry: &Registry) -> Result<(), prometheus::Error> {
        registry.register(Box::new(self.producers_replaced.clone()))?;
        registry.register(Box::new(self.consumers_replaced.clone()))?;
        registry.register(Box::new(self.direct_records.clone()))?;
        registry.register(Box::new(self.requests.clone()))?;
        registry.register(Box::new(self.request_seconds.clone()))?;
        registry.register(Box::new(self.throttled_seconds.clone()))?;
        registry.register(Box::new(self.state_records.clone()))?;
        registry.register(Box::new(self.state_load.clone()))
    }
}
