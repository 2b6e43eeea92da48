//! Which pings of a link were answered.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tidemill_runtime::clock::boot_time_nanos;

/// Pings without an answer that break the link: 2 s. Counted, not timed: a pause of this process must not count as
/// silence of the peer.
const UNANSWERED_MAX: u64 = 4;

#[derive(Debug)]
pub(super) struct Heartbeat {
    sent: AtomicU64,
    answered: AtomicU64,
    /// When the last answered ping was sent; nanoseconds of this broker's boot-time clock.
    answered_nanos: AtomicU64,
}

impl Default for Heartbeat {
    fn default() -> Self {
        let answered_nanos = AtomicU64::new(boot_time_nanos());
        Self { sent: AtomicU64::new(0), answered: AtomicU64::new(0), answered_nanos }
    }
}

impl Heartbeat {
    /// Counts a ping that is to be sent now. False if the peer has not answered the last ones.
    pub(super) fn begin_ping(&self) -> bool {
        let sent = self.sent.load(Ordering::Acquire);
        if sent - self.answered.load(Ordering::Acquire) >= UNANSWERED_MAX {
            return false;
        }
        self.sent.store(sent + 1, Ordering::Release);
        true
    }

    /// Every ping is answered once and in order. A peer that answers more often must not hide later silence.
    pub(super) fn handle_pong(&self, sent_at_nanos: u64) {
        let sent = self.sent.load(Ordering::Acquire);
        let answered = self.answered.load(Ordering::Acquire) + 1;
        self.answered.store(answered.min(sent), Ordering::Release);
        self.answered_nanos.fetch_max(sent_at_nanos.min(boot_time_nanos()), Ordering::AcqRel);
    }

    pub(super) fn was_answered(&self) -> bool {
        self.answered.load(Ordering::Acquire) > 0
    }

    /// Time since the last answered ping was sent.
    pub(super) fn silence(&self) -> Duration {
        Duration::from_nanos(boot_time_nanos().saturating_sub(self.answered_nanos.load(Ordering::Acquire)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_that_answers_too_often_is_silent_all_the_same_later() {
        let heartbeat = Heartbeat::default();
        assert!(heartbeat.begin_ping());
        (0..10).for_each(|_| heartbeat.handle_pong(boot_time_nanos()));

        let sent = (0..10).take_while(|_| heartbeat.begin_ping()).count();

        assert_eq!(sent as u64, UNANSWERED_MAX);
    }
}
