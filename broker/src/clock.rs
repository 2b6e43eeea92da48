//! The time by which sessions, messages and wills expire: the system's, or that of the cluster once peers have told theirs.

use rustix::time::{ClockId, clock_gettime};
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

const NO_ORIGIN: i64 = i64::MIN;

/// The cluster's time at the boot of this machine. Like the system's clock, it is one for the whole process.
static ORIGIN_MS: AtomicI64 = AtomicI64::new(NO_ORIGIN);

/// Milliseconds since the Unix epoch. In a cluster it runs with the boot-time clock, so a jump of the system's clock does
/// not show in it.
pub(crate) fn unix_ms() -> u64 {
    let origin_ms = ORIGIN_MS.load(Ordering::Relaxed);
    if origin_ms == NO_ORIGIN {
        return system_ms();
    }
    let since_boot = clock_gettime(ClockId::Boottime);
    let since_boot_ms = since_boot.tv_sec * 1_000 + since_boot.tv_nsec / 1_000_000;
    u64::try_from(origin_ms.saturating_add(since_boot_ms)).unwrap_or(0)
}

/// Milliseconds since the Unix epoch by the clock of this machine, right or wrong.
pub(crate) fn system_ms() -> u64 {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX)
}

/// Sets the cluster's time at the boot of this machine; with `None` the system's clock counts.
pub(crate) fn set_origin_ms(origin_ms: Option<i64>) {
    ORIGIN_MS.store(origin_ms.unwrap_or(NO_ORIGIN), Ordering::Relaxed);
}
