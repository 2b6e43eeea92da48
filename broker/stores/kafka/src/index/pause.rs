//! Suspends index writes after a failure, so that they do not block the state writes in the same transaction.

use std::time::{Duration, Instant};

/// How long blocks are left out after the first failure. Each further one doubles it.
const FIRST: Duration = Duration::from_secs(10);
const LONGEST: Duration = Duration::from_secs(640);

/// After a transaction with blocks has failed, the next ones go without: the fault may be that of the index alone, for example
/// because somebody deleted its topic. Queues read the log where a block is missing.
#[derive(Debug, Default)]
pub(crate) struct Pause {
    until: Option<Instant>,
    last: Duration,
}

impl Pause {
    pub(crate) fn is_over(&self, now: Instant) -> bool {
        self.until.is_none_or(|until| until <= now)
    }

    /// A transaction with blocks failed.
    pub(crate) fn begin(&mut self, now: Instant) {
        self.last = (2 * self.last).clamp(FIRST, LONGEST);
        self.until = Some(now + self.last);
    }

    /// A transaction with blocks was stored.
    pub(crate) fn end(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_are_left_out_longer_after_each_failure_until_one_is_stored() {
        let (mut pause, start) = (Pause::default(), Instant::now());
        assert!(pause.is_over(start));

        for seconds in [10, 20, 40, 80, 160, 320, 640, 640] {
            pause.begin(start);
            assert!(!pause.is_over(start + Duration::from_secs(seconds - 1)));
            assert!(pause.is_over(start + Duration::from_secs(seconds)));
        }
        pause.end();
        pause.begin(start);

        assert!(pause.is_over(start + FIRST));
    }
}
