//! A Prometheus histogram of microseconds that counts many equal observations in one step.

use prometheus::core::{Collector, Desc};
use prometheus::proto::{Bucket, Histogram, Metric, MetricFamily, MetricType};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// 10 µs to 10 s.
const BOUNDS_US: [u64; 13] =
    [10, 30, 100, 300, 1_000, 3_000, 10_000, 30_000, 100_000, 300_000, 1_000_000, 3_000_000, 10_000_000];

#[derive(Debug, Clone)]
pub(super) struct Latency(Arc<Counts>);

#[derive(Debug)]
struct Counts {
    description: Desc,
    /// Not cumulative. The last bucket has no upper bound.
    buckets: [AtomicU64; BOUNDS_US.len() + 1],
    sum_us: AtomicU64,
}

impl Latency {
    pub(super) fn new(name: String, help: &str) -> Result<Self, prometheus::Error> {
        let description = Desc::new(name, help.to_owned(), Vec::new(), HashMap::new())?;
        Ok(Self(Arc::new(Counts { description, buckets: Default::default(), sum_us: AtomicU64::new(0) })))
    }

    #[inline]
    pub(super) fn observe(&self, micros: u64, count: u64) {
        let bucket = BOUNDS_US.iter().position(|bound| micros <= *bound).unwrap_or(BOUNDS_US.len());
        self.0.buckets[bucket].fetch_add(count, Ordering::Relaxed);
        self.0.sum_us.fetch_add(micros.saturating_mul(count), Ordering::Relaxed);
    }
}

impl Collector for Latency {
    fn desc(&self) -> Vec<&Desc> {
        vec![&self.0.description]
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let seconds = |micros: u64| micros as f64 / 1e6;
        let mut total = 0;
        let buckets = BOUNDS_US.iter().zip(&self.0.buckets).map(|(bound, count)| {
            total += count.load(Ordering::Relaxed);
            let mut bucket = Bucket::default();
            bucket.set_upper_bound(seconds(*bound));
            bucket.set_cumulative_count(total);
            bucket
        });
        let (mut histogram, mut metric, mut family) =
            (Histogram::default(), Metric::default(), MetricFamily::default());
        histogram.set_bucket(buckets.collect());
        histogram.set_sample_count(total + self.0.buckets[BOUNDS_US.len()].load(Ordering::Relaxed));
        histogram.set_sample_sum(seconds(self.0.sum_us.load(Ordering::Relaxed)));
        metric.set_histogram(histogram);
        family.set_name(self.0.description.fq_name.clone());
        family.set_help(self.0.description.help.clone());
        family.set_field_type(MetricType::HISTOGRAM);
        family.set_metric(vec![metric]);
        vec![family]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use prometheus::{HistogramOpts, TextEncoder};

    #[test]
    fn the_output_equals_that_of_the_library_histogram() {
        let bounds =
            vec![0.000_01, 0.000_03, 0.000_1, 0.000_3, 0.001, 0.003, 0.01, 0.03, 0.1, 0.3, 1.0, 3.0, 10.0];
        let library = prometheus::Histogram::with_opts(HistogramOpts::new("a", "b").buckets(bounds)).unwrap();
        let latency = Latency::new("a".into(), "b").unwrap();

        for (micros, count) in [(0, 2), (15_625, 1), (1_000_000, 3), (20_000_000, 2)] {
            latency.observe(micros, count);
            (0..count).for_each(|_| library.observe(micros as f64 / 1e6));
        }

        let text =
            |collector: &dyn Collector| TextEncoder::new().encode_to_string(&collector.collect()).unwrap();
        assert_eq!(text(&latency), text(&library));
    }
}
