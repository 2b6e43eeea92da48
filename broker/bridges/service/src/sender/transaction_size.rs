//! Adapts the size and the timeout of transactions to the bandwidth. Kafka aborts a transaction that takes longer than a minute.

use std::time::Duration;

const BYTES_MIN: usize = 16 << 10;
const BYTES_INITIAL: usize = 256 << 10;
const BYTES_MAX: usize = 8 << 20;
/// A planned handover waits for the current transaction, but not much longer than this.
const TARGET: Duration = Duration::from_secs(1);
const TIMEOUT_MIN: Duration = Duration::from_secs(10);
const TIMEOUT_MAX: Duration = Duration::from_secs(60);

/// The size of the next transaction. It always has at least one message.
pub(super) struct TransactionSize {
    bytes: usize,
    timeout: Duration,
}

impl Default for TransactionSize {
    fn default() -> Self {
        Self { bytes: BYTES_INITIAL, timeout: TIMEOUT_MIN }
    }
}

impl TransactionSize {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The request timeout of the next producer. A single message can need more than the minimum.
    pub(super) fn timeout(&self) -> Duration {
        self.timeout
    }

    pub(super) fn committed(&mut self, bytes: usize, duration: Duration) {
        if duration < TARGET {
            self.bytes = self.bytes.max(2 * bytes).min(BYTES_MAX);
        } else if duration > 4 * TARGET {
            self.bytes = (self.bytes / 2).max(BYTES_MIN);
        }
    }

    pub(super) fn failed(&mut self, duration: Duration) {
        self.timeout = (2 * duration).clamp(TIMEOUT_MIN, TIMEOUT_MAX);
        self.bytes = (self.bytes / 4).clamp(BYTES_MIN, BYTES_INITIAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends 20 transactions, and returns the number of timeouts.
    fn drain(size: &mut TransactionSize, bytes_per_second: u32) -> usize {
        let times_out = |_: &u32| {
            let duration = Duration::from_secs(size.bytes() as u64) / bytes_per_second;
            let is_late = duration > Duration::from_secs(10);
            if is_late {
                size.failed(TIMEOUT_MIN)
            } else {
                size.committed(size.bytes(), duration)
            }
            is_late
        };
        (0..20).filter(times_out).count()
    }

    #[test]
    fn the_size_follows_the_bandwidth() {
        let mut size = TransactionSize::default();
        assert_eq!(drain(&mut size, 125_000), 0);
        assert_eq!((drain(&mut size, 100_000_000), size.bytes()), (0, BYTES_MAX));
        assert_eq!(drain(&mut size, 4_000), 3);
        assert_eq!((drain(&mut size, 100_000_000), size.bytes()), (0, BYTES_MAX));
    }

    #[test]
    fn only_a_timeout_increases_the_timeout() {
        let mut size = TransactionSize::default();
        for expected_secs in [20, 40, 60, 60] {
            size.failed(size.timeout());
            assert_eq!(size.timeout().as_secs(), expected_secs);
        }
        size.failed(TARGET);
        assert_eq!(size.timeout(), TIMEOUT_MIN);
    }

    #[test]
    fn small_transactions_do_not_increase_the_size() {
        let mut size = TransactionSize::default();
        (0..100).for_each(|_| size.committed(100, Duration::ZERO));
        assert_eq!(size.bytes(), BYTES_INITIAL);
    }
}
