//! A rate limiter that converts each amount to a duration. It allows a burst of one second.

const SECOND_NS: u64 = 1_000_000_000;

/// Until when what has passed is paid for, in nanoseconds of a monotonic clock.
#[derive(Debug, Clone, Copy, Default)]
pub struct Pace(u64);

impl Pace {
    /// What `amount` costs at a rate.
    #[must_use]
    pub fn cost_ns(amount: usize, per_second: Option<u32>) -> u64 {
        per_second.map_or(0, |rate| (amount as u64).saturating_mul(SECOND_NS).div_ceil(rate.max(1).into()))
    }

    /// Counts an amount without checking the limit.
    pub fn charge(&mut self, cost_ns: u64, now_us: u64) {
        self.0 = self.0.max(now_us * 1_000).saturating_add(cost_ns);
    }

    /// Lets something pass, however large, or returns how many microseconds it has to wait.
    pub fn pass(&mut self, cost_ns: u64, now_us: u64) -> Option<u64> {
        let now_ns = now_us * 1_000;
        let ahead_ns = self.0.checked_sub(now_ns + SECOND_NS);
        if ahead_ns.is_none() {
            self.charge(cost_ns, now_us);
        }
        ahead_ns.map(|ahead_ns| ahead_ns / 1_000 + 1)
    }

    /// How many messages can pass in a burst of a quarter of a second, or of one message at a lower rate. A clock that
    /// goes back delays them by at most one burst.
    pub fn available(&mut self, per_second: u32, now_us: u64) -> u64 {
        let cost_ns = (SECOND_NS / u64::from(per_second.max(1))).max(1);
        let end_ns = now_us * 1_000 + cost_ns.max(SECOND_NS / 4);
        self.0 = self.0.clamp(now_us * 1_000, end_ns);
        (end_ns - self.0) / cost_ns
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many pass in ten seconds, after an hour of silence.
    fn passing(cost_ns: u64) -> u32 {
        let (mut pace, mut now_us, mut count) = (Pace::default(), 3_600_000_000, 0);
        while now_us < 3_610_000_000 {
            match pace.pass(cost_ns, now_us) {
                None => count += 1,
                Some(wait_us) => now_us += wait_us,
            }
        }
        count
    }

    #[test]
    fn the_rate_passes_and_one_second_of_it_at_once() {
        assert_eq!(passing(Pace::cost_ns(1, Some(50))), 550);
        assert_eq!(passing(Pace::cost_ns(4_000, Some(1_000))), 3, "what is larger than the rate passes, too");
    }

    #[test]
    fn a_quarter_of_a_second_is_available_at_once_and_then_the_rate() {
        let mut pace = Pace::default();
        assert_eq!(pace.available(100, 5_000_000), 25);
        pace.charge(Pace::cost_ns(25, Some(100)), 5_000_000);

        assert_eq!([5_000, 5_009, 5_010, 5_019].map(|ms| pace.available(100, ms * 1_000)), [0, 0, 1, 1]);
        assert_eq!([1_000, 1_010].map(|ms| pace.available(100, ms * 1_000)), [0, 1], "the clock went back");
        assert_eq!([1, 12].map(|rate| Pace::default().available(rate, 0)), [1, 3]);
    }
}
