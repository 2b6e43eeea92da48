//! Percentiles of latencies.

/// Latencies in µs, sorted.
#[derive(Debug, Default)]
pub struct Latencies(Vec<u32>);

impl Latencies {
    /// Takes latencies in any order.
    #[must_use]
    pub fn new(mut micros: Vec<u32>) -> Self {
        micros.sort_unstable();
        Self(micros)
    }

    /// The latency that `percent` of the messages did not exceed.
    #[must_use]
    pub fn micros(&self, percent: usize) -> f64 {
        let last = self.0.len().saturating_sub(1);
        self.0.get(last * percent / 100).copied().map_or(f64::NAN, f64::from)
    }
}
