//! Decides when an append reserves a partition, and when it waits for the reservation of another process.
//!
//! Without a reservation, a large append or an append on a slow link would lose every compare-and-set on a busy partition.
//! A reservation is advisory. The order of the records depends only on the compare-and-set.

use std::time::{Duration, Instant};

/// A call reserves its remaining partitions when it has exceeded both limits.
const CONFLICTS_MAX: u32 = 1;
const RESERVE_AFTER: Duration = Duration::from_millis(100);
/// An older call ignores reservations, because their process may have stopped. It is below the timeout of a call.
const WAIT_MAX: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    Write,
    Reserve,
    Wait,
}

/// The rounds of one append call.
pub(crate) struct Contention {
    process: u64,
    started: Instant,
    /// The number of rounds with a conflict.
    conflicts: u32,
    /// The duration of the last of these rounds.
    write_time: Duration,
}

impl Contention {
    pub(crate) fn new(process: u64, started: Instant) -> Self {
        Self { process, started, conflicts: 0, write_time: Duration::ZERO }
    }

    pub(crate) fn add_conflict(&mut self, write_time: Duration) {
        (self.conflicts, self.write_time) = (self.conflicts + 1, write_time);
    }

    pub(crate) fn next_step(&self, reserved_by: Option<u64>, now: Instant) -> Step {
        let age = now - self.started;
        // The other processes would not wait long enough for a slower write.
        let may_reserve = self.conflicts > CONFLICTS_MAX && age > RESERVE_AFTER && self.write_time < WAIT_MAX;
        match reserved_by {
            Some(process) if process != self.process && age < WAIT_MAX => Step::Wait,
            None if may_reserve => Step::Reserve,
            Some(_) | None => Step::Write,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Step::{Reserve, Wait, Write};
    use super::*;

    #[test]
    fn a_call_reserves_after_repeated_conflicts_and_waits_for_a_limited_time() {
        let (started, ms) = (Instant::now(), Duration::from_millis);
        for (write_times, age, expected) in [
            (&[][..], 0, [Write, Write, Wait]),
            (&[500], 500, [Write, Write, Wait]),
            (&[5, 5], 10, [Write, Write, Wait]),
            (&[60, 60], 120, [Reserve, Write, Wait]),
            (&[60, 60], 2_000, [Reserve, Write, Write]),
            (&[60, 2_000], 2_060, [Write, Write, Write]),
        ] {
            let mut contention = Contention::new(1, started);
            write_times.iter().for_each(|time| contention.add_conflict(ms(*time)));
            let steps =
                [None, Some(1), Some(2)].map(|holder| contention.next_step(holder, started + ms(age)));
            assert_eq!(steps, expected, "{write_times:?} at {age} ms");
        }
    }
}
