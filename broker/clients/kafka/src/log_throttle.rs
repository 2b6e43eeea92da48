//! Suppresses repeated warnings. While Kafka is unavailable, every client reports the same error for each Kafka broker
//! several times a second.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The minimum time between two warnings with the same cause.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);
/// The maximum number of tracked causes. Further causes are not throttled.
const CAUSES_MAX: usize = 256;

/// Shared by all clients of the process.
static THROTTLE: Mutex<LogThrottle> = Mutex::new(LogThrottle(BTreeMap::new()));

struct LogThrottle(BTreeMap<String, Instant>);

/// Whether no client of this process has logged the same cause within the last minute.
pub(crate) fn should_log(text: &str) -> bool {
    THROTTLE.lock().should_log(Instant::now(), text)
}

impl LogThrottle {
    fn should_log(&mut self, now: Instant, text: &str) -> bool {
        self.0.retain(|_, logged_at| now - *logged_at < REPEAT_INTERVAL);
        let cause = cause(text);
        if self.0.contains_key(cause) {
            return false;
        }
        if self.0.len() < CAUSES_MAX {
            self.0.insert(cause.to_owned(), now);
        }
        true
    }
}

/// Removes the source and the duration: `[thrd:b:9092/1]: b:9092/1: Connect to … failed: … (after 3ms in …)`.
fn cause(text: &str) -> &str {
    let message =
        text.split_once("]: ").filter(|_| text.starts_with("[thrd:")).map_or(text, |(_, message)| message);
    let cause = message
        .split_once(": ")
        .filter(|(source, _)| source.contains('/'))
        .map_or(message, |(_, cause)| cause);
    cause.split_once(" (after ").map_or(cause, |(cause, _)| cause)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_is_logged_once_a_minute_across_all_clients() {
        let began = Instant::now();
        let at = |seconds| began + Duration::from_secs(seconds);
        let mut throttle = LogThrottle(BTreeMap::new());
        let refused = |source: &str, millis: u32| {
            format!(
                "[thrd:{source}]: {source}: Connect to ipv4#10.0.0.7:9092 failed: Connection refused (after {millis}ms in \
                 state CONNECT)"
            )
        };

        assert!(throttle.should_log(at(0), &refused("kafka:9092/bootstrap", 0)));
        assert!(!throttle.should_log(at(1), &refused("kafka:9092/1", 3)));
        assert!(
            !throttle
                .should_log(at(59), "kafka:9092/1: Connect to ipv4#10.0.0.7:9092 failed: Connection refused")
        );
        assert!(
            throttle
                .should_log(at(59), "kafka:9092/1: Connect to ipv4#10.0.0.8:9092 failed: Connection refused")
        );
        assert!(throttle.should_log(at(60), &refused("kafka:9092/1", 0)));
    }
}
