//! Percentiles of latencies in constant memory.

use crate::pair::micros;
use hdrhistogram::Histogram;
use serde::{Serialize, Serializer};
use std::time::Instant;

/// Latencies are rounded down to eight significant bits, which is less than 1%.
#[derive(Debug, Clone)]
pub struct Latencies(Histogram<u64>);

impl Default for Latencies {
    fn default() -> Self {
        Self(Histogram::new(2).expect("two significant digits are valid"))
    }
}

impl Latencies {
    pub fn add(&mut self, micros: u64) {
        self.0 += micros;
    }

    pub fn add_since(&mut self, started: Instant) {
        self.add(micros(started.elapsed()));
    }

    pub fn merge(&mut self, other: &Self) {
        self.0 += &other.0;
    }

    /// The 50th, 90th, 99th and 100th percentile. They are `None` without latencies.
    #[must_use]
    pub fn percentiles(&self) -> [(&'static str, Option<u64>); 4] {
        [("p50", 50), ("p90", 90), ("p99", 99), ("max", 100)]
            .map(|(name, percent)| (name, self.percentile(percent)))
    }

    /// A percentile in microseconds, or NaN without latencies.
    #[must_use]
    pub fn micros(&self, percent: u8) -> f64 {
        self.percentile(percent).map_or(f64::NAN, |micros| micros as f64)
    }

    #[must_use]
    pub fn millis(&self, percent: u8) -> f64 {
        self.micros(percent) / 1e3
    }

    fn percentile(&self, percent: u8) -> Option<u64> {
        (!self.0.is_empty()).then(|| self.0.lowest_equivalent(self.0.value_at_percentile(percent.into())))
    }
}

impl Serialize for Latencies {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.percentiles())
    }
}
