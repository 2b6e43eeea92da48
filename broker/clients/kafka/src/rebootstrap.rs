//! Adds the bootstrap servers again to a client that has no known brokers.
//!
//! librdkafka removes each broker that a metadata response does not list. It removes the bootstrap servers after the
//! first response. After a Kafka process was paused, a response can list no brokers, because the controller has fenced
//! them. The client then has no broker to query, and often never recovers (confluentinc/librdkafka#5430).

use crate::native;
use parking_lot::Mutex;
use rdkafka::client::{Client, ClientContext};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The minimum time between two checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(400);
/// The delay before the bootstrap servers are added again to a client that still has no brokers. Adding them is
/// harmless if the client still has them. The delay doubles each time, because the client keeps every copy.
const INITIAL_BACKOFF: Duration = Duration::from_secs(5);

/// The rebootstrap state of one client. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct Rebootstrap {
    bootstrap_servers: Arc<str>,
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
struct State {
    checked_at: Option<Instant>,
    /// `None` while the client knows brokers.
    last_attempt: Option<Attempt>,
}

/// The bootstrap servers were added, and no check has found a broker since.
#[derive(Debug, Clone, Copy)]
struct Attempt {
    at: Instant,
    backoff: Duration,
}

impl Rebootstrap {
    pub(crate) fn new(bootstrap_servers: &str) -> Self {
        let state = Arc::new(Mutex::new(State::new(Instant::now())));
        Self { bootstrap_servers: bootstrap_servers.into(), state }
    }

    /// Adds the bootstrap servers to `client` if it has no brokers. Call it at least once a second while the client is
    /// in use. More frequent calls are cheap.
    pub(crate) fn run_if_needed<C: ClientContext>(&self, client: &Client<C>) {
        let now = Instant::now();
        let mut state = self.state.lock();
        if state.checked_at.is_some_and(|checked_at| now - checked_at < CHECK_INTERVAL) {
            return;
        }
        state.checked_at = Some(now);
        if state.is_due(now, native::known_brokers(client)) {
            tracing::debug!("Kafka client has no known brokers; adding the bootstrap servers again");
            native::add_brokers(client, &self.bootstrap_servers);
        }
    }
}

impl State {
    /// The creation of a client counts as the first attempt.
    fn new(now: Instant) -> Self {
        Self { checked_at: None, last_attempt: Some(Attempt { at: now, backoff: INITIAL_BACKOFF }) }
    }

    /// Whether the bootstrap servers must be added. If so, records the attempt.
    fn is_due(&mut self, now: Instant, known_brokers: usize) -> bool {
        if known_brokers > 0 {
            self.last_attempt = None;
            return false;
        }
        let backoff = match self.last_attempt {
            Some(Attempt { at, backoff }) if now - at < backoff => return false,
            Some(Attempt { backoff, .. }) => 2 * backoff,
            None => INITIAL_BACKOFF,
        };
        self.last_attempt = Some(Attempt { at: now, backoff });
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_without_brokers_rebootstraps_at_once_and_then_with_backoff() {
        let began = Instant::now();
        let mut state = State::new(began);
        let mut attempts = |seconds: std::ops::Range<u64>, known| {
            let is_due = |second: &u64| state.is_due(began + Duration::from_secs(*second), known);
            seconds.filter(is_due).collect::<Vec<_>>()
        };

        assert_eq!(attempts(0..10, 0), [5], "it has not found Kafka yet");
        assert!(attempts(10..20, 1).is_empty());
        assert_eq!(attempts(20..60, 0), [20, 25, 35, 55]);
        assert!(attempts(60..61, 3).is_empty());
        assert_eq!(attempts(61..63, 0), [61]);
    }
}
