//! Detects a direction of a bridge in which every message becomes a dead letter.

use parking_lot::Mutex;
use prometheus::IntCounter;
use std::time::{Duration, Instant};

/// A few invalid messages, or one burst of them, are not a failure of the bridge.
const COUNT_MIN: u64 = 10;
const DURATION_MIN: Duration = Duration::from_secs(10);
/// The status of the broker reports drops for the same time.
const REPORT_TIME: Duration = Duration::from_secs(15 * 60);

/// The dead letters since the last bridged message.
pub(crate) struct Streak {
    direction: &'static str,
    bridged: IntCounter,
    current: Mutex<Option<Letters>>,
}

struct Letters {
    /// The value of [`Streak::bridged`] during the streak.
    bridged: u64,
    count: u64,
    first: Instant,
    last: Instant,
    cause: String,
}

impl Streak {
    pub(crate) fn new(direction: &'static str, bridged: IntCounter) -> Self {
        Self { direction, bridged, current: Mutex::default() }
    }

    pub(crate) fn record(&self, cause: String, now: Instant) {
        let (bridged, mut current) = (self.bridged.get(), self.current.lock());
        let earlier = current.take().filter(|letters| letters.bridged == bridged);
        let (count, first) = earlier.map_or((1, now), |letters| (letters.count + 1, letters.first));
        *current = Some(Letters { bridged, count, first, last: now, cause });
    }

    pub(crate) fn reset(&self) {
        *self.current.lock() = None;
    }

    pub(crate) fn error(&self, now: Instant) -> Option<String> {
        let current = self.current.lock();
        let Letters { bridged, count, first, last, cause } = current.as_ref()?;
        let is_long = *count >= COUNT_MIN && last.duration_since(*first) >= DURATION_MIN;
        let is_current = *bridged == self.bridged.get() && now.duration_since(*last) < REPORT_TIME;
        (is_long && is_current)
            .then(|| format!("all recent {} messages became dead letters: {cause}", self.direction))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Also returns the time of the last dead letter.
    fn streak_of(count: u32, interval: Duration) -> (Streak, Instant) {
        let streak = Streak::new("outbound", IntCounter::new("sent", "help").unwrap());
        let start = Instant::now();
        (1..=count).for_each(|number| streak.record(format!("cause {number}"), start + interval * number));
        (streak, start + interval * count)
    }

    #[test]
    fn a_few_dead_letters_or_one_burst_are_no_error() {
        for (count, interval) in [(9, Duration::from_secs(60)), (1_000, Duration::from_millis(1))] {
            let (streak, now) = streak_of(count, interval);
            assert_eq!(streak.error(now), None, "{count}");
        }
    }

    #[test]
    fn the_error_has_the_last_cause_and_expires() {
        let (streak, now) = streak_of(10, Duration::from_secs(2));
        assert_eq!(streak.error(now).unwrap(), "all recent outbound messages became dead letters: cause 10");
        assert_eq!(streak.error(now + REPORT_TIME), None);
    }

    #[test]
    fn a_bridged_message_or_a_reset_starts_a_new_streak() {
        for end in [|streak: &Streak| streak.bridged.inc(), Streak::reset] {
            let (streak, now) = streak_of(10, Duration::from_secs(2));
            end(&streak);
            assert_eq!(streak.error(now), None);
            streak.record("cause".to_owned(), now);
            assert_eq!(streak.error(now), None);
        }
    }
}
