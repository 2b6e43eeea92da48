//! Delays between the attempts of a retry loop.

use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};
use std::time::Duration;

/// Exponential back-off with jitter, so that brokers do not retry at the same moment.
#[derive(Debug)]
pub struct Backoff {
    builder: ExponentialBuilder,
    delays: ExponentialBackoff,
}

impl Backoff {
    /// The upper limit of a delay starts at `first` and doubles up to `longest`. Each delay is random, between half of
    /// that limit and all of it.
    #[must_use]
    pub fn new(first: Duration, longest: Duration) -> Self {
        // The jitter of backon adds up to 100 %.
        let builder = ExponentialBuilder::new()
            .with_min_delay(first / 2)
            .with_max_delay(longest / 2)
            .with_jitter()
            .without_max_times();
        Self { builder, delays: builder.build() }
    }

    /// A back-off that reaches `longest` at its third delay.
    #[must_use]
    pub fn up_to(longest: Duration) -> Self {
        Self::new(longest / 4, longest)
    }

    /// Sleeps for the next delay.
    pub async fn wait(&mut self) {
        tokio::time::sleep(self.delays.next().expect("the number of delays has no limit")).await;
    }

    /// Starts again with the first delay. Call it after a success.
    pub fn reset(&mut self) {
        self.delays = self.builder.build();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::Instant;

    #[tokio::test(start_paused = true)]
    async fn delays_double_up_to_the_limit_and_start_again_after_a_reset() {
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_millis(800));
        for _ in 0..2 {
            for limit_ms in [100, 200, 400, 800, 800, 800] {
                let started = Instant::now();
                backoff.wait().await;
                let waited_ms = started.elapsed().as_millis();
                // Timers are rounded up to milliseconds.
                assert!((limit_ms / 2..=limit_ms + 1).contains(&waited_ms), "{waited_ms} of {limit_ms}");
            }
            backoff.reset();
        }
    }
}
