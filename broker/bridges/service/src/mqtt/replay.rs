//! Recognizes the unchanged values among the retained messages that the remote broker sends after a SUBSCRIBE.
//!
//! MQTT does not distinguish them from new retained messages. The first one of each topic after the SUBACK counts as
//! the stored value.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

/// The replay has ended when no further topic arrives for this time.
const QUIET: Duration = Duration::from_secs(3);
/// The values of further topics are published even if they are unchanged.
const TOPICS_MAX: usize = 1 << 20;

#[derive(Default)]
pub(super) struct Replay {
    skips_unchanged: bool,
    hasher: RandomState,
    /// The hashes of the topics and of their last payloads. `None` after the stored value of a topic has arrived.
    values: HashMap<u64, Option<u64>>,
    /// `None` before the SUBACK.
    deadline: Option<Instant>,
}

impl Replay {
    pub(super) fn new(skips_unchanged: bool) -> Self {
        Self { skips_unchanged, ..Self::default() }
    }

    pub(super) fn subscribed(&mut self, now: Instant) {
        self.deadline = Some(now + QUIET);
    }

    pub(super) fn has_ended(&self, now: Instant) -> bool {
        self.deadline.is_some_and(|deadline| now > deadline)
    }

    /// `is_known` compares with the local store, which can lack the earlier messages of this connection.
    pub(super) fn is_unchanged(&mut self, topic: &str, payload: &[u8], is_known: bool, now: Instant) -> bool {
        if self.has_ended(now) || self.values.len() >= TOPICS_MAX {
            return false;
        }
        let (topic, payload) = (self.hasher.hash_one(topic), self.hasher.hash_one(payload));
        let previous = self.values.insert(topic, self.deadline.is_none().then_some(payload));
        if self.deadline.is_none() || previous == Some(None) {
            return false;
        }
        self.subscribed(now);
        self.skips_unchanged && previous.map_or(is_known, |previous| previous == Some(payload))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_equal_value_after_the_suback_is_skipped() {
        let (mut replay, now) = (Replay::new(true), Instant::now());
        assert!(!replay.is_unchanged("queued", b"open", true, now));
        replay.subscribed(now);
        assert!(!replay.is_unchanged("queued", b"closed", true, now));
        assert!(!replay.is_unchanged("changed", b"open", false, now));
        assert_eq!([(); 2].map(|()| replay.is_unchanged("same", b"open", true, now)), [true, false]);
        assert!(!replay.is_unchanged("late", b"open", true, now + 2 * QUIET));
    }
}
