//! The clock for stored times. HBase does not provide the time of its servers.

use tidemill_runtime::clock::{calendar_ms, unix_ms};

/// The later clock, so that retention deletes no message early after a step of the system clock.
pub(crate) fn now_ms() -> u64 {
    calendar_ms().max(unix_ms())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidemill_runtime::clock::{ExpiryClock, system_ms};

    #[test]
    fn stored_times_follow_a_forward_step_of_the_system_clock() {
        let data = tempfile::tempdir().unwrap();
        std::fs::write(data.path().join("clock-step.json"), r#"{"systemMs":0,"aheadMs":7200000}"#).unwrap();
        let _clock = ExpiryClock::start(data.path());

        let an_hour_ago = system_ms() - 3_600_000;
        assert!(unix_ms() < an_hour_ago && now_ms() > an_hour_ago);
    }
}
