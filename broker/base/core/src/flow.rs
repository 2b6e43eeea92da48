//! Decides when the backlog of a connected subscriber pauses its publishers, and for how long.
//!
//! A pause uses up the subscriber's delay time. Each message that leaves the backlog restores a part of that time. A prompt
//! subscriber can therefore pace a burst of any size, and a slow one cannot throttle its publishers for long.

use crate::queue::backlog::Tally;

/// The fill of a backlog at which flow control starts: half of the message limit, or a quarter of the byte limit.
const MARK: u64 = 512;
/// A pause starts when the fill has grown by this much. It ends when that growth is undone.
const STEP: u64 = 64;
/// A message, or this many bytes, restores one millisecond.
const BYTES_PER_MS: u64 = 1_024;
/// An empty backlog counts as caught up only this long after a pause, because the pause itself can empty it.
const RENEW_AFTER_MS: u64 = 1_000;

/// A backlog with its limits.
#[derive(Debug, Clone, Copy)]
pub struct Level {
    pub backlog: Tally,
    pub limits: Tally,
}

impl Level {
    /// Whether flow control applies. The rest of the limits is for messages that other brokers have in flight.
    #[inline]
    #[must_use]
    pub fn is_high(self) -> bool {
        self.backlog.messages > self.limits.messages / 2 || self.backlog.bytes > self.limits.bytes / 4
    }

    fn fill(self) -> u64 {
        let part = |amount: u64, scale, limit: u64| amount.saturating_mul(scale) / limit.max(1);
        let Self { backlog, limits } = self;
        part(backlog.messages, 2 * MARK, limits.messages).max(part(backlog.bytes, 4 * MARK, limits.bytes))
    }
}

/// The result of [`Allowance::observe`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    Unchanged,
    /// Pause the publishers for this time from now, in milliseconds.
    Pause(u64),
    Resume,
    /// Resume, because the subscriber has used up its time.
    Exhausted,
    /// The subscriber has caught up. Discard the allowance.
    Renewed,
}

#[derive(Debug, Clone, Copy)]
enum State {
    Flowing { renew_from_ms: u64 },
    Paused { observed_ms: u64, extend_from_ms: u64 },
}

/// The delay time of one subscriber, from its first high backlog until it has caught up.
#[derive(Debug)]
pub struct Allowance {
    state: State,
    used_ms: u64,
    /// The fill at which a pause ends.
    floor: u64,
    last: Tally,
}

impl Allowance {
    /// For a backlog that has grown while its subscriber was connected.
    #[must_use]
    pub fn new(level: Level) -> Self {
        Self { state: State::Flowing { renew_from_ms: 0 }, used_ms: 0, floor: MARK, last: level.backlog }
    }

    /// For a backlog that can be from an offline period. Only further growth causes a pause.
    #[must_use]
    pub fn above(level: Level) -> Self {
        Self { floor: level.fill().max(MARK), ..Self::new(level) }
    }

    /// Uses up the time, for a subscriber that had none left on its previous connection.
    pub fn exhaust(&mut self) {
        self.used_ms = u64::MAX;
    }

    /// Whether a part of `total_ms` was left at the last observation.
    #[must_use]
    pub fn has_time_left(&self, total_ms: u64) -> bool {
        self.used_ms < total_ms
    }

    /// Call it after the backlog has changed. `now_ms` is monotonic, and `total_ms` is the configured delay time.
    pub fn observe(&mut self, level: Level, total_ms: u64, now_ms: u64) -> Decision {
        let (fill, last) = (level.fill(), std::mem::replace(&mut self.last, level.backlog));
        self.floor = self.floor.min(fill).max(MARK);
        match self.state {
            State::Flowing { renew_from_ms } => {
                if now_ms >= renew_from_ms && [last, level.backlog].contains(&Tally::default()) {
                    self.used_ms = 0;
                }
                if self.used_ms == 0 && !level.is_high() {
                    return Decision::Renewed;
                }
                if fill <= self.floor + STEP || !self.has_time_left(total_ms) {
                    return Decision::Unchanged;
                }
            }
            State::Paused { observed_ms, extend_from_ms } => {
                self.state = State::Flowing { renew_from_ms: now_ms + RENEW_AFTER_MS };
                self.used_ms += now_ms.saturating_sub(observed_ms);
                if !self.has_time_left(total_ms) {
                    return Decision::Exhausted;
                }
                let messages = last.messages.saturating_sub(level.backlog.messages);
                let bytes = last.bytes.saturating_sub(level.backlog.bytes);
                self.used_ms = self.used_ms.saturating_sub(messages.max(bytes / BYTES_PER_MS));
                if fill <= self.floor {
                    return Decision::Resume;
                }
                if now_ms < extend_from_ms {
                    self.state = State::Paused { observed_ms: now_ms, extend_from_ms };
                    return Decision::Unchanged;
                }
            }
        }
        let left_ms = total_ms - self.used_ms;
        self.state = State::Paused { observed_ms: now_ms, extend_from_ms: now_ms + left_ms.div_ceil(4) };
        Decision::Pause(left_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOTAL_MS: u64 = 5_000;

    fn level(messages: u64, limit: u64) -> Level {
        Level {
            backlog: Tally { messages, bytes: messages },
            limits: Tally { messages: limit, bytes: u64::MAX },
        }
    }

    /// Simulates ten minutes of 20,000 publishes per second. Returns the paused time and the dropped messages.
    fn overload(limit: u64, reads_per_second: u64) -> (u64, u64) {
        let mut allowance = Allowance::new(level(limit / 2, limit));
        let (mut backlog, mut until_ms, mut paused_ms, mut dropped) = (limit / 2, 0, 0, 0);
        for now_ms in 0..600_000 {
            paused_ms += u64::from(now_ms < until_ms);
            backlog += if now_ms < until_ms { 0 } else { 20 };
            backlog -= (now_ms + 1) * reads_per_second / 1_000 - now_ms * reads_per_second / 1_000;
            dropped += backlog.saturating_sub(limit);
            backlog = backlog.min(limit);
            match allowance.observe(level(backlog, limit), TOTAL_MS, now_ms) {
                Decision::Pause(ms) => until_ms = now_ms + ms,
                Decision::Resume | Decision::Exhausted => until_ms = 0,
                Decision::Unchanged | Decision::Renewed => {}
            }
        }
        (paused_ms, dropped)
    }

    #[test]
    fn a_prompt_subscriber_loses_nothing_and_a_slow_one_delays_publishers_once() {
        for limit in [100, 1_000, 100_000] {
            assert_eq!(overload(limit, 1_100).1, 0, "{limit}");
            for (reads, expected_ms) in [(0, TOTAL_MS), (10, TOTAL_MS + 50), (500, 2 * TOTAL_MS)] {
                let (paused_ms, dropped) = overload(limit, reads);
                assert!(
                    paused_ms.abs_diff(expected_ms) < 500 && dropped > 0,
                    "{limit}, {reads}: {paused_ms}"
                );
            }
        }
    }

    #[test]
    fn the_time_is_renewed_only_when_the_subscriber_has_caught_up() {
        let mut allowance = Allowance::new(level(60, 100));
        let steps = [(60, 0), (60, 5_000), (1, 7_000), (90, 8_000), (0, 9_000), (60, 9_001)];

        let decisions =
            steps.map(|(backlog, now_ms)| allowance.observe(level(backlog, 100), TOTAL_MS, now_ms));

        let (pause, same) = (Decision::Pause(TOTAL_MS), Decision::Unchanged);
        assert_eq!(decisions, [pause, Decision::Exhausted, same, same, Decision::Renewed, pause]);
    }

    #[test]
    fn a_backlog_from_an_offline_period_pauses_only_if_it_grows() {
        let mut allowance = Allowance::above(level(90, 100));

        let decisions = [90, 80, 90, 80].map(|backlog| allowance.observe(level(backlog, 100), TOTAL_MS, 0));

        assert_eq!(
            decisions,
            [Decision::Unchanged, Decision::Unchanged, Decision::Pause(TOTAL_MS), Decision::Resume]
        );
    }
}
