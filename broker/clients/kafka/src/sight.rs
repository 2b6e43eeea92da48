//! Shows Kafka to clients that have lost sight of it.
//!
//! librdkafka forgets each Kafka broker that an answer does not list, and the configured ones with the first answer. After a
//! pause of a Kafka's process none may be listed for a moment, because its controller takes them for dead. Then the client
//! has nobody left to ask, and often never asks again (confluentinc/librdkafka#5430): it has to be told the configured ones
//! once more.

use crate::native;
use parking_lot::Mutex;
use rdkafka::client::{Client, ClientContext};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Pause between two looks.
const LOOK_PAUSE: Duration = Duration::from_millis(400);
/// Pause before a client that still sees nobody is told again, which changes nothing if it still has them. It doubles each
/// time, because the client keeps each copy.
const FIRST_PAUSE: Duration = Duration::from_secs(5);

/// What one client sees of Kafka. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct Sight {
    bootstrap_servers: Arc<str>,
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
struct State {
    looked: Option<Instant>,
    /// `None` while the client knows brokers.
    told: Option<Told>,
}

/// The client was told the configured brokers and has not learned of any since, as far as anybody has looked.
#[derive(Debug, Clone, Copy)]
struct Told {
    at: Instant,
    pause: Duration,
}

impl Sight {
    pub(crate) fn new(bootstrap_servers: &str) -> Self {
        let state = Arc::new(Mutex::new(State::new(Instant::now())));
        Self { bootstrap_servers: bootstrap_servers.into(), state }
    }

    /// Tells `client` where Kafka is if it knows no broker of it any more. To be called at least once a second while the
    /// client is needed; it costs nothing to call it more often.
    pub(crate) fn restore<C: ClientContext>(&self, client: &Client<C>) {
        let now = Instant::now();
        let mut state = self.state.lock();
        if state.looked.is_some_and(|looked| now - looked < LOOK_PAUSE) {
            return;
        }
        state.looked = Some(now);
        if state.is_lost(now, native::known_brokers(client)) {
            tracing::debug!("Kafka client has no known brokers; adding the bootstrap servers again");
            native::add_brokers(client, &self.bootstrap_servers);
        }
    }
}

impl State {
    /// A new client has been told.
    fn new(now: Instant) -> Self {
        Self { looked: None, told: Some(Told { at: now, pause: FIRST_PAUSE }) }
    }

    /// Whether a client that knows so many brokers has to be told the configured ones.
    fn is_lost(&mut self, now: Instant, known_brokers: usize) -> bool {
        if known_brokers > 0 {
            self.told = None;
            return false;
        }
        let pause = match self.told {
            Some(Told { at, pause }) if now - at < pause => return false,
            Some(Told { pause, .. }) => 2 * pause,
            None => FIRST_PAUSE,
        };
        self.told = Some(Told { at: now, pause });
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_that_has_lost_all_brokers_is_told_at_once_and_then_with_growing_pauses() {
        let began = Instant::now();
        let mut state = State::new(began);
        let mut told = |seconds: std::ops::Range<u64>, known| {
            let is_lost = |second: &u64| state.is_lost(began + Duration::from_secs(*second), known);
            seconds.filter(is_lost).collect::<Vec<_>>()
        };

        assert_eq!(told(0..10, 0), [5], "it has not found Kafka yet");
        assert!(told(10..20, 1).is_empty());
        assert_eq!(told(20..60, 0), [20, 25, 35, 55]);
        assert!(told(60..61, 3).is_empty());
        assert_eq!(told(61..63, 0), [61]);
    }
}
