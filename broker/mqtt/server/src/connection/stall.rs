//! What a thread reads after it stood still may be as old as the stall. Its client may have gone on at another broker since,
//! so a retained message from before must not pass for a new one (see [`tidemill_core::retained::copy`]).

use std::cell::Cell;

/// A thread that runs has a sweep every second.
const STALL_US_MIN: u64 = 3_000_000;
/// Within this time it has read what waited.
const CATCH_UP_US: u64 = 2_000_000;

#[derive(Clone, Copy, Default)]
struct Pulse {
    last_us: Option<u64>,
    /// Beginning and end of the latest stall.
    stall_us: (u64, u64),
}

thread_local! {
    static PULSE: Cell<Pulse> = Cell::default();
}

/// This thread runs.
pub(super) fn note_running(now_us: u64) {
    let Pulse { last_us, stall_us } = PULSE.get();
    let began_us = last_us.filter(|last_us| last_us + STALL_US_MIN <= now_us);
    PULSE.set(Pulse {
        last_us: Some(now_us),
        stall_us: began_us.map_or(stall_us, |began_us| (began_us, now_us)),
    });
}

/// A recent time at which this thread was running. It is cheaper to read than the clock.
pub(super) fn last_running_us() -> u64 {
    PULSE.get().last_us.unwrap_or(0)
}

/// How old a packet may be by a stall, if its socket was last empty at `heard_us`.
pub(super) fn age_ms(heard_us: u64, now_us: u64) -> u64 {
    note_running(now_us);
    let (began_us, ended_us) = PULSE.get().stall_us;
    let has_waited = heard_us + STALL_US_MIN <= ended_us && now_us < ended_us + CATCH_UP_US;
    if has_waited { now_us.saturating_sub(heard_us.max(began_us)) / 1_000 } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_can_have_waited_through_a_stall_is_taken_for_old() {
        const SECOND: u64 = 1_000_000;
        (0..=20).for_each(|second| note_running(second * SECOND));
        assert_eq!(age_ms(0, 21 * SECOND), 0, "a client that was idle");

        assert_eq!(age_ms(0, 29 * SECOND), 8_000);
        assert_eq!(age_ms(29 * SECOND, 30 * SECOND), 0, "a client that was heard since");
        assert_eq!(age_ms(0, 31 * SECOND), 0);
    }
}
