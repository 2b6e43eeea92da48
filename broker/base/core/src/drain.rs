//! The decisions of draining and rebalancing: when a broker closes connections, how many, and how fast.

use crate::member::Member;
use crate::time::BootTime;
use std::time::Duration;

/// How long the serving members must be unchanged before a rebalancing round. It is longer than a step of a rollout.
const REBALANCE_AFTER: Duration = Duration::from_secs(120);
/// A broker with at most this many connections above the mean does not rebalance.
const SURPLUS_TOLERATED: u64 = 1_000;
/// Longer pauses do not count, so a broker that was stalled does not close a burst of connections.
const STEP_MAX: Duration = Duration::from_millis(100);
const NANOS_PER_SEC: u128 = 1_000_000_000;

/// Spreads the closing of connections evenly over time.
#[derive(Debug)]
pub struct ClosePace {
    per_second: u32,
    /// The fraction of a connection that earlier steps have left, in billionths.
    carry: u128,
}

impl ClosePace {
    #[must_use]
    pub fn new(per_second: u32) -> Self {
        Self { per_second, carry: 0 }
    }

    /// How many of the `open` connections to close after a pause of `step`. The rate rises if it would not close all of
    /// them in `time_left`.
    pub fn due(&mut self, step: Duration, open: usize, time_left: Option<Duration>) -> usize {
        let step = step.min(STEP_MAX).as_nanos();
        let needed = match time_left.map(|left| left.as_nanos()) {
            Some(0) => return open,
            Some(left) => open as u128 * step * NANOS_PER_SEC / (left + step),
            None => 0,
        };
        self.carry += needed.max(u128::from(self.per_second) * step);
        let due = usize::try_from(self.carry / NANOS_PER_SEC).unwrap_or(usize::MAX);
        self.carry %= NANOS_PER_SEC;
        due.min(open)
    }
}

/// The number of connections that a broker with `own` connections keeps, if it must rebalance. `peers` has the
/// connections of each other serving member.
///
/// A broker rebalances above 1.25 times the mean and more than 1,000 above it. It keeps 1.1 times the mean.
#[must_use]
pub fn rebalance_target(own: u64, peers: &[u64]) -> Option<u64> {
    let total = peers.iter().map(|count| u128::from(*count)).sum::<u128>() + u128::from(own);
    let members = peers.len() as u128 + 1;
    let scaled = u128::from(own) * members;
    let is_overloaded = scaled * 4 > total * 5 && scaled > total + u128::from(SURPLUS_TOLERATED) * members;
    u64::try_from((total * 11).div_ceil(members * 10)).ok().filter(|_| is_overloaded)
}

/// Allows one rebalancing round for each change of the serving members.
#[derive(Debug, Default)]
pub struct RebalanceSchedule {
    members: Vec<Member>,
    due_at: Option<BootTime>,
}

impl RebalanceSchedule {
    /// Takes the members that serve and are not leaving. A restarted broker is a different member.
    pub fn handle_members(&mut self, members: &[Member], now: BootTime) {
        if self.members != members {
            self.members = members.to_vec();
            self.due_at = Some(now + REBALANCE_AFTER);
        }
    }

    /// Whether a round begins now. True at most once for each change.
    pub fn poll_round(&mut self, now: BootTime) -> bool {
        self.due_at.take_if(|due_at| *due_at <= now).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::{Incarnation, MemberId};

    const STEP: Duration = Duration::from_millis(10);

    /// The number of connections that each step closes.
    fn steps(per_second: u32, mut open: usize, timeout: Duration) -> Vec<usize> {
        let (mut pace, mut left, mut steps) = (ClosePace::new(per_second), timeout, Vec::new());
        while open > 0 {
            left = left.saturating_sub(STEP);
            let due = pace.due(STEP, open, Some(left));
            open -= due;
            steps.push(due);
        }
        steps
    }

    #[test]
    fn connections_are_closed_evenly_at_the_configured_rate() {
        assert_eq!(steps(500, 5_000, Duration::from_secs(60)), [5; 1_000]);
        assert_eq!(steps(25, 2, Duration::from_secs(60)), [0, 0, 0, 1, 0, 0, 0, 1]);
    }

    #[test]
    fn the_rate_rises_evenly_if_the_timeout_requires_it() {
        assert_eq!(steps(500, 600_000, Duration::from_secs(60)), [100; 6_000]);
        assert_eq!(steps(1, 7, Duration::ZERO), [7]);
    }

    #[test]
    fn a_stall_causes_no_burst() {
        assert_eq!(ClosePace::new(500).due(Duration::from_secs(5), 10_000, None), 50);
    }

    #[test]
    fn a_broker_rebalances_only_above_both_thresholds() {
        assert_eq!(rebalance_target(20_000, &[20_000, 20_000, 0, 0, 0]), Some(11_000));
        assert_eq!(rebalance_target(0, &[20_000, 20_000, 20_000, 0, 0]), None);
        assert_eq!(rebalance_target(12_500, &[7_500]), None, "1.25 times the mean");
        assert_eq!(rebalance_target(12_501, &[7_499]), Some(11_000));
        assert_eq!(rebalance_target(2_000, &[0]), None, "1,000 above the mean");
        assert_eq!(rebalance_target(2_002, &[0]), Some(1_102));
        assert_eq!(rebalance_target(1_000_000, &[]), None);
        assert_eq!(rebalance_target(5_000, &[u64::MAX, u64::MAX]), None);
    }

    #[test]
    fn one_round_begins_two_minutes_after_the_last_change_of_the_members() {
        let at = |secs| BootTime::ZERO + Duration::from_secs(secs);
        let member = |incarnation| [Member { id: MemberId::new("a"), incarnation: Incarnation(incarnation) }];
        let mut schedule = RebalanceSchedule::default();

        schedule.handle_members(&member(1), at(0));
        schedule.handle_members(&member(2), at(100));
        schedule.handle_members(&member(2), at(200));

        let rounds = [120, 219, 220, 221, 1_000].map(|secs| schedule.poll_round(at(secs)));
        assert_eq!(rounds, [false, false, true, false, false]);
    }
}
