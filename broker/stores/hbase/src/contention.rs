//! Decides when an append reserves a partition, and when it waits for the reservation of another process.
//!
//! Without a reservation, a large append or an append on a slow link would lose every compare-and-set on a busy partition.
//! A reservation is advisory. The order of the records depends only on the compare-and-set.

use crate::head::Head;
use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};
use tidemill_core::partition::Offset;

/// A call reserves its remaining partitions when it has exceeded both limits.
const CONFLICTS_MAX: u32 = 1;
const RESERVE_AFTER: Duration = Duration::from_millis(100);
/// The wait for one reservation, whose process may have stopped. It is below the timeout of a call.
const WAIT_MAX: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    Write,
    Reserve,
    /// Changes the head without records, so that writes from before the reservation fail.
    Invalidate,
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
    /// The shortest round without records.
    round_trip: Option<Duration>,
    /// When this call first read each reservation, by append index, process and end offset.
    first_seen: HashMap<(usize, u64, Offset), Instant>,
    /// The indexes of the appends whose last step was [`Step::Reserve`].
    just_reserved: HashSet<usize>,
}

impl Contention {
    pub(crate) fn new(process: u64, started: Instant) -> Self {
        let (write_time, first_seen, just_reserved) = Default::default();
        Self { process, started, conflicts: 0, write_time, round_trip: None, first_seen, just_reserved }
    }

    pub(crate) fn add_conflict(&mut self, write_time: Duration) {
        (self.conflicts, self.write_time) = (self.conflicts + 1, write_time);
    }

    pub(crate) fn add_round_trip(&mut self, time: Duration) {
        self.round_trip = Some(self.round_trip.map_or(time, |shortest| shortest.min(time)));
    }

    /// The step for the append at `index` in the call.
    pub(crate) fn next_step(&mut self, index: usize, head: &Head, now: Instant) -> Step {
        let just_reserved = self.just_reserved.remove(&index);
        match head.reserved_by {
            Some(process) if process != self.process => {
                let since = *self.first_seen.entry((index, process, head.end)).or_insert(now);
                if now - since < WAIT_MAX { Step::Wait } else { Step::Write }
            }
            Some(_) if just_reserved => Step::Invalidate,
            None if self.may_reserve(now) => {
                self.just_reserved.insert(index);
                Step::Reserve
            }
            Some(_) | None => Step::Write,
        }
    }

    fn may_reserve(&self, now: Instant) -> bool {
        // The holder must invalidate the head and write before the other processes stop waiting.
        let needed = self.round_trip.unwrap_or_default() + self.write_time;
        self.conflicts > CONFLICTS_MAX && now - self.started > RESERVE_AFTER && needed < WAIT_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::Step::{Invalidate, Reserve, Wait, Write};
    use super::*;

    fn head(reserved_by: Option<u64>, end: Offset) -> Head {
        let mut head = Head::default();
        (head.reserved_by, head.end) = (reserved_by, end);
        head
    }

    #[test]
    fn a_call_reserves_after_repeated_conflicts_if_it_can_write_in_time() {
        let (started, ms) = (Instant::now(), Duration::from_millis);
        for (write_times, round_trips, age, expected) in [
            (&[][..], &[][..], 0, [Write; 3]),
            (&[500], &[], 500, [Write; 3]),
            (&[5, 5], &[], 10, [Write; 3]),
            (&[60, 60], &[], 120, [Reserve, Invalidate, Write]),
            (&[60, 60], &[], 2_000, [Reserve, Invalidate, Write]),
            (&[60, 2_000], &[], 2_060, [Write; 3]),
            (&[1_100, 1_100], &[1_100], 3_300, [Write; 3]),
            (&[1_100, 1_100], &[10, 1_100], 3_310, [Reserve, Invalidate, Write]),
        ] {
            let mut contention = Contention::new(1, started);
            write_times.iter().for_each(|time| contention.add_conflict(ms(*time)));
            round_trips.iter().for_each(|time| contention.add_round_trip(ms(*time)));
            let steps = [None, Some(1), Some(1)]
                .map(|holder| contention.next_step(0, &head(holder, 0), started + ms(age)));
            assert_eq!(steps, expected, "{write_times:?} and {round_trips:?} at {age} ms");
        }
    }

    #[test]
    fn a_call_of_any_age_waits_for_each_reservation_for_a_limited_time() {
        let started = Instant::now();
        let mut contention = Contention::new(1, started);
        for (secs, index, holder, end) in [(0, 0, 2, 7), (3, 1, 2, 7), (6, 0, 3, 7), (9, 0, 2, 8)] {
            let steps = [0, 1, 2].map(|waited| {
                contention.next_step(
                    index,
                    &head(Some(holder), end),
                    started + Duration::from_secs(secs + waited),
                )
            });
            assert_eq!(steps, [Wait, Wait, Write], "from {secs} s");
        }
    }
}
