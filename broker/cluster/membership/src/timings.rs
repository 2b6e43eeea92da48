//! How often a member renews its lease, when it stops by itself, and when others may expire it.

use std::time::Duration;

/// What a member does when it cannot renew its lease. Every lease names the mode of its holder.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mode {
    /// It stays valid while more than half of its view grants that, for at most [`Timings::hold_limit`]; see
    /// [`super::hold`].
    Hold,
    /// It stops after [`Timings::stop_after`].
    Disconnect,
}

/// The timings that a member lease announces. Others judge a lease by these, never by their own.
///
/// Safe while `stop_after` plus the longest pause between a check of the validity and the act that it allows is less
/// than `duration`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timings {
    /// Time between two renewals.
    pub renew: Duration,
    /// A member stops this long after the start of its last successful renewal.
    pub stop_after: Duration,
    /// Others may expire a lease that has not changed for this long.
    pub duration: Duration,
    /// The longest time after its last renewal that grants keep a member valid.
    pub hold_limit: Duration,
}

pub const HOLD_LIMIT_DEFAULT: Duration = Duration::from_secs(300);

impl Timings {
    /// The defaults of a broker in `mode`, in a cluster of `member_count`.
    #[must_use]
    pub fn of(mode: Mode, member_count: usize) -> Self {
        let timings = Self::for_members(member_count);
        match mode {
            Mode::Hold => timings,
            // A restart of the API server must not close a client. That the container of a broker has died is proved by
            // its pod, so only a lost node waits for the longer duration.
            Mode::Disconnect => Self {
                stop_after: timings.stop_after.max(Duration::from_secs(25)),
                duration: timings.duration.max(Duration::from_secs(30)),
                ..timings
            },
        }
    }

    /// The defaults for `member_count` brokers that hold: up to 16 brokers 2/6/9 s, up to 64 5/15/20 s, above 10/30/40 s.
    #[must_use]
    pub fn for_members(member_count: usize) -> Self {
        let (renew, stop_after, duration) = match member_count {
            0..=16 => (2, 6, 9),
            17..=64 => (5, 15, 20),
            _ => (10, 30, 40),
        };
        Self {
            renew: Duration::from_secs(renew),
            stop_after: Duration::from_secs(stop_after),
            duration: Duration::from_secs(duration),
            hold_limit: HOLD_LIMIT_DEFAULT,
        }
    }
}
