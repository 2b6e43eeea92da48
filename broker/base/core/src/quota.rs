//! The arithmetic of a rate that all brokers share.

/// The demand of a broker whose publishers wait.
pub const UNSATISFIED: u64 = u64::MAX;
/// A demand can grow by this factor between two reports.
const GROWTH: f64 = 1.1;
/// An idle broker keeps this part of an equal share.
const IDLE_PART: f64 = 0.05;

/// The part of `quota` for the broker with the demand `own`. Small demands are met, and large demands get equal parts.
#[must_use]
pub fn share(quota: u64, own: u64, peers: &[u64]) -> f64 {
    let (mut rest, brokers) = (quota as f64, peers.len() + 1);
    let padded = |demand: &u64| (*demand as f64 * GROWTH).max(quota as f64 * IDLE_PART / brokers as f64);
    let mut demands: Vec<_> = peers.iter().chain([&own]).map(padded).collect();
    demands.sort_by(f64::total_cmp);
    for (index, demand) in demands.into_iter().enumerate() {
        let equal = rest / (brokers - index) as f64;
        if demand >= equal {
            return padded(&own).min(equal);
        }
        rest -= demand;
    }
    padded(&own) + rest / brokers as f64
}

/// A token bucket for one second. A large amount leaves a debt, which is repaid at the rate that applies later.
#[derive(Debug, Default)]
pub struct Allowance {
    /// `None` is unlimited.
    per_second: Option<f64>,
    used: f64,
    time_us: u64,
}

impl Allowance {
    pub fn set_rate(&mut self, per_second: Option<f64>) {
        let (previous, next) = (self.per_second.unwrap_or(0.0), per_second.unwrap_or(0.0));
        // The bucket keeps its debt and its unused tokens.
        self.used = if self.per_second.is_some() { (self.used + next - previous).max(0.0) } else { 0.0 };
        self.per_second = per_second;
    }

    /// The microseconds until an amount may pass. `None` if it may pass now.
    pub fn wait_us(&mut self, now_us: u64) -> Option<u64> {
        let rate = self.per_second?;
        self.used = (self.used - rate * now_us.saturating_sub(self.time_us) as f64 / 1e6).max(0.0);
        self.time_us = self.time_us.max(now_us);
        (self.used >= rate).then(|| ((self.used / rate - 1.0) * 1e6) as u64 + 1)
    }

    pub fn take(&mut self, amount: u64) {
        self.used += amount as f64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shares_follow_the_demand_and_add_up_to_the_quota() {
        for (demands, expected) in [
            ([0, 0, 0], [200, 200, 200]),
            ([UNSATISFIED, 0, 0], [580, 10, 10]),
            ([UNSATISFIED, UNSATISFIED, 100], [245, 245, 110]),
            ([200, 0, 0], [340, 130, 130]),
        ] {
            let of = |own: usize| {
                share(600, demands[own], &[demands[(own + 1) % 3], demands[(own + 2) % 3]]).round() as u64
            };
            assert_eq!([0, 1, 2].map(of), expected);
        }
    }

    #[test]
    fn a_debt_is_repaid_at_the_current_rate() {
        let mut allowance = Allowance::default();
        allowance.set_rate(Some(10.0));
        assert_eq!(allowance.wait_us(0), None);
        allowance.take(110);
        assert_eq!(allowance.wait_us(0), Some(10_000_001));
        allowance.set_rate(Some(100.0));
        assert_eq!([allowance.wait_us(0), allowance.wait_us(1_000_001)], [Some(1_000_001), None]);
    }
}
