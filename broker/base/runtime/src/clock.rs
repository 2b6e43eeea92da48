//! The time by which sessions, messages and wills expire.
//!
//! A cluster agrees on its time. A single broker reads the system clock at its start and then adds elapsed time, so a step
//! of the system clock expires nothing.

use crate::platform::BOOT_CLOCK;
use rustix::time::clock_gettime;
use serde::{Deserialize, Serialize};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

const NO_ORIGIN: i64 = i64::MIN;
/// In the data directory.
const STEP_FILE: &str = "clock-step.json";
/// Smaller steps are neither logged nor stored.
const STEP_MS_MIN: u64 = 30_000;
/// A smaller difference between the clocks can be an error of measurement.
const CONVERSION_STEP_MS_MIN: u64 = 500;
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The cluster's time at the boot of this machine. Like the system's clock, it is one for the whole process.
static ORIGIN_MS: AtomicI64 = AtomicI64::new(NO_ORIGIN);
/// The same for a single broker.
static OWN_ORIGIN_MS: AtomicI64 = AtomicI64::new(NO_ORIGIN);
/// How far [`calendar_ms`] is ahead of [`unix_ms`]. It is 0 in a cluster.
static CALENDAR_AHEAD_MS: AtomicI64 = AtomicI64::new(0);

/// Milliseconds since the Unix epoch, for deadlines that the broker computes itself. A step of the system clock does not
/// change it.
pub fn unix_ms() -> u64 {
    since(&OWN_ORIGIN_MS).unwrap_or_else(calendar_ms)
}

/// [`unix_ms`] in microseconds.
pub fn unix_us() -> u64 {
    let origins = [&OWN_ORIGIN_MS, &ORIGIN_MS].map(|origin_ms| origin_ms.load(Ordering::Relaxed));
    if let Some(origin_ms) = origins.into_iter().find(|origin_ms| *origin_ms != NO_ORIGIN) {
        return (boot_time_nanos() / 1_000).saturating_add_signed(origin_ms.saturating_mul(1_000));
    }
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX)
}

/// Milliseconds since the Unix epoch, for dates that other systems set, such as the expiry of a token: the cluster's time,
/// or else the system clock.
pub fn calendar_ms() -> u64 {
    since(&ORIGIN_MS).unwrap_or_else(system_ms)
}

/// The later of [`calendar_ms`] and [`unix_ms`], for a database that provides no time. Retention then deletes no message
/// early after a step of the system clock.
pub fn storage_ms() -> u64 {
    calendar_ms().max(unix_ms())
}

/// Converts a time of [`unix_ms`] to a date for another system. A step of the system clock applies within a second.
pub fn to_calendar_ms(unix_ms: u64) -> u64 {
    unix_ms.saturating_add_signed(CALENDAR_AHEAD_MS.load(Ordering::Relaxed))
}

/// Reverses [`to_calendar_ms`].
pub fn from_calendar_ms(calendar_ms: u64) -> u64 {
    calendar_ms.saturating_sub_signed(CALENDAR_AHEAD_MS.load(Ordering::Relaxed))
}

/// Milliseconds since the Unix epoch by the clock of this machine, right or wrong.
pub fn system_ms() -> u64 {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX)
}

/// Sets the cluster's time at the boot of this machine; with `None` the system's clock counts.
pub fn set_origin_ms(origin_ms: Option<i64>) {
    ORIGIN_MS.store(origin_ms.unwrap_or(NO_ORIGIN), Ordering::Relaxed);
}

/// Replaces the clock state of this process, and returns the previous one. `None` is the state of a new process. The
/// simulator uses it to run several brokers in one process.
pub fn swap_state(state: Option<[i64; 3]>) -> [i64; 3] {
    let values = state.unwrap_or([NO_ORIGIN, NO_ORIGIN, 0]);
    let statics = [&ORIGIN_MS, &OWN_ORIGIN_MS, &CALENDAR_AHEAD_MS];
    std::array::from_fn(|index| statics[index].swap(values[index], Ordering::Relaxed))
}

/// The clock of leases: monotonic, and it runs while the machine sleeps (`CLOCK_BOOTTIME`).
#[must_use]
pub fn boot_time_nanos() -> u64 {
    let time = clock_gettime(BOOT_CLOCK);
    let secs = u64::try_from(time.tv_sec).unwrap_or(0);
    secs.saturating_mul(1_000_000_000).saturating_add(u64::try_from(time.tv_nsec).unwrap_or(0))
}

/// Microseconds of a monotonic clock that began with the process.
#[inline]
pub fn monotonic_us() -> u64 {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    u64::try_from(START.elapsed().as_micros()).unwrap_or(u64::MAX)
}

fn since(origin_ms: &AtomicI64) -> Option<u64> {
    let origin_ms = origin_ms.load(Ordering::Relaxed);
    (origin_ms != NO_ORIGIN).then(|| u64::try_from(origin_ms.saturating_add(since_boot_ms())).unwrap_or(0))
}

fn since_boot_ms() -> i64 {
    let since_boot = clock_gettime(BOOT_CLOCK);
    since_boot.tv_sec * 1_000 + since_boot.tv_nsec / 1_000_000
}

/// A step of the system clock. It is stored, because the next start would otherwise age all stored deadlines by it.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Step {
    /// The system clock after the step.
    system_ms: u64,
    /// How far the system clock is ahead of [`unix_ms`].
    ahead_ms: i64,
}

impl Step {
    /// How far [`unix_ms`] starts behind the system clock. It never starts ahead, because expiring late loses nothing. A
    /// system clock that shows a time before the step was reset or corrected, so the step no longer applies.
    fn lag_ms(self, system_ms: u64) -> i64 {
        if system_ms >= self.system_ms { self.ahead_ms.max(0) } else { 0 }
    }
}

/// The clock of a single broker.
#[derive(Debug)]
pub struct ExpiryClock {
    path: PathBuf,
    /// [`Step::ahead_ms`] as it is stored, or 0.
    stored_ahead_ms: i64,
}

impl ExpiryClock {
    /// Detaches the expiry time of this process from the system clock. Call it before the data directory is opened.
    #[must_use]
    pub fn start(data_directory: &Path) -> Self {
        let path = data_directory.join(STEP_FILE);
        let step = read_step(&path).unwrap_or_else(|error| {
            tracing::warn!(file = %path.display(), %error, "cannot read the last clock step; using the system clock");
            None
        });
        let now_ms = system_ms();
        let lag_ms = step.map_or(0, |step| step.lag_ms(now_ms));
        let origin_ms = i64::try_from(now_ms).unwrap_or(i64::MAX).saturating_sub(lag_ms) - since_boot_ms();
        OWN_ORIGIN_MS.store(origin_ms, Ordering::Relaxed);
        CALENDAR_AHEAD_MS.store(lag_ms, Ordering::Relaxed);
        if lag_ms.unsigned_abs() >= STEP_MS_MIN {
            tracing::warn!(
                lag_secs = lag_ms / 1_000,
                file = %path.display(),
                "the expiry clock is behind the system clock because of an earlier clock step"
            );
        }
        Self { path, stored_ahead_ms: step.map_or(0, |step| step.ahead_ms) }
    }

    /// Logs and stores steps of the system clock until it is dropped. The data directory must be locked.
    pub async fn record_steps(mut self) -> std::convert::Infallible {
        loop {
            let system_ms = system_ms();
            let ahead_ms = system_ms.checked_signed_diff(unix_ms()).unwrap_or(0);
            if ahead_ms.abs_diff(CALENDAR_AHEAD_MS.load(Ordering::Relaxed)) >= CONVERSION_STEP_MS_MIN {
                CALENDAR_AHEAD_MS.store(ahead_ms, Ordering::Relaxed);
            }
            if ahead_ms.abs_diff(self.stored_ahead_ms) >= STEP_MS_MIN {
                self.stored_ahead_ms = ahead_ms;
                let path = self.path.clone();
                let stored =
                    tokio::task::spawn_blocking(move || write_step(&path, Step { system_ms, ahead_ms }));
                if let Ok(Err(error)) = stored.await {
                    tracing::error!(
                        file = %self.path.display(),
                        %error,
                        "cannot store the clock step; after a restart, the step will affect expiry"
                    );
                }
                tracing::warn!(
                    ahead_secs = ahead_ms / 1_000,
                    "the system clock was stepped; expiry ignores the step"
                );
            }
            crate::tick::sleep_aligned(CHECK_EVERY).await;
        }
    }
}

fn read_step(path: &Path) -> io::Result<Option<Step>> {
    match std::fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        bytes => Ok(Some(serde_json::from_slice(&bytes?)?)),
    }
}

fn write_step(path: &Path, step: Step) -> io::Result<()> {
    let unfinished = path.with_extension("new");
    let mut file = std::fs::File::create(&unfinished)?;
    file.write_all(&serde_json::to_vec(&step)?)?;
    file.sync_all()?;
    std::fs::rename(unfinished, path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_times_follow_a_forward_step_of_the_system_clock() {
        let data = tempfile::tempdir().unwrap();
        std::fs::write(data.path().join(STEP_FILE), r#"{"systemMs":0,"aheadMs":7200000}"#).unwrap();
        let _clock = ExpiryClock::start(data.path());

        let an_hour_ago = system_ms() - 3_600_000;
        assert!(unix_ms() < an_hour_ago && storage_ms() > an_hour_ago);
    }

    #[test]
    fn a_stored_step_applies_only_if_it_was_forward_and_the_system_clock_still_has_it() {
        let forward: Step = serde_json::from_str(r#"{"systemMs":5000,"aheadMs":700}"#).unwrap();

        assert_eq!([forward.lag_ms(6_000), forward.lag_ms(4_400)], [700, 0]);
        assert_eq!(Step { ahead_ms: -700, ..forward }.lag_ms(6_000), 0);
    }
}
