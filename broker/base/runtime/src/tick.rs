//! The common beat of periodic checks. Waking up costs an idle broker more than checking, so the checks run together.

use std::sync::LazyLock;
use std::time::Duration;
use tokio::time::{Instant, Interval, MissedTickBehavior, Sleep, interval_at, sleep_until};

const TICK: Duration = Duration::from_millis(250);
/// A check that runs no later than this is still on the beat.
const LATENESS_MAX: Duration = Duration::from_millis(5);
/// How much longer than a tick a check waits while it is off the beat.
const SHIFT_MAX: Duration = Duration::from_millis(10);

/// The interval of the health check, for which an idle broker wakes up anyway.
const ALIGNMENT: Duration = Duration::from_millis(500);

static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Ticks at once, then on the beat. `period` is a multiple of 250 ms.
pub fn every(period: Duration) -> Interval {
    let mut ticks = interval_at(Instant::now().min(*ORIGIN), period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    ticks
}

/// When a check that ran at `last` runs again: about 250 ms later. Timeouts are counted in ticks, so a check that is off the
/// beat returns to it in small steps, and never by catching up.
pub fn next_tick(last: Instant) -> Instant {
    last + pause_after(last.saturating_duration_since(*ORIGIN))
}

/// Sleeps for `duration` or up to 500 ms less, to wake up together with other checks. `duration` is at least one second.
pub fn sleep_aligned(duration: Duration) -> Sleep {
    sleep_until(align(Instant::now() + duration))
}

fn align(deadline: Instant) -> Instant {
    let since_origin = deadline.saturating_duration_since(*ORIGIN);
    deadline - Duration::from_nanos_u128(since_origin.as_nanos() % ALIGNMENT.as_nanos())
}

fn pause_after(since_origin: Duration) -> Duration {
    let lateness = Duration::from_nanos_u128(since_origin.as_nanos() % TICK.as_nanos());
    let to_beat = TICK - lateness;
    if lateness <= LATENESS_MAX { to_beat } else { TICK + to_beat.min(SHIFT_MAX) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deadlines_share_two_wake_ups_per_second_and_are_never_later() {
        let at = |ms| *ORIGIN + Duration::from_millis(ms);

        assert_eq!(
            [1_000, 1_001, 1_499, 1_500, 1_999].map(at).map(align),
            [1_000, 1_000, 1_000, 1_500, 1_500].map(at)
        );
    }

    #[test]
    fn a_check_finds_the_beat_from_anywhere_with_pauses_of_about_a_tick() {
        let timer_delay = Duration::from_millis(1);
        for mut at in (0..250).map(Duration::from_millis) {
            for _ in 0..25 {
                let pause = pause_after(at);
                assert!((245..=260).contains(&pause.as_millis()), "{pause:?} at {at:?}");
                at += pause + timer_delay;
            }

            assert_eq!((at - timer_delay).as_millis() % 250, 0);
        }
    }
}
