//! Time. This crate never reads a clock: callers pass the time in.

pub mod agreement;

use serde::{Deserialize, Serialize};
use std::fmt;
use std::ops::Add;
use std::time::Duration;

/// Time of a monotonic clock that also runs while the machine is suspended (`CLOCK_BOOTTIME`), in nanoseconds since
/// boot. Times of two machines must not be compared.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct BootTime(pub u64);

impl BootTime {
    /// Something that is valid until this time is not valid.
    pub const ZERO: Self = Self(0);
    /// Never reached.
    pub const MAX: Self = Self(u64::MAX);

    /// How much later `self` is than `earlier`; zero if it is not later.
    #[must_use]
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for BootTime {
    type Output = Self;

    /// Saturates at [`BootTime::MAX`].
    fn add(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)))
    }
}

impl fmt::Debug for BootTime {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}.{:06}s", self.0 / 1_000_000_000, self.0 % 1_000_000_000 / 1_000)
    }
}

/// The moment of an input that takes both clocks of a broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Now {
    /// Milliseconds since the Unix epoch, for deadlines that are stored. It may jump.
    pub unix_ms: u64,
    /// Milliseconds of any monotonic clock, for waits that end with the process.
    pub monotonic_ms: u64,
}
