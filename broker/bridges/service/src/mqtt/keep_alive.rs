//! Sends PINGREQ, and distinguishes a missing response from one that a slow link delays.

use super::error::Failure;
use std::time::{Duration, Instant};

const TIMEOUT_MIN: Duration = Duration::from_secs(5);
const TIMEOUT_MAX: Duration = Duration::from_secs(300);
/// A PINGRESP can precede the PUBACK of an earlier message by this time, because the remote broker stores the message.
const STORE_TIME: Duration = Duration::from_secs(2);

pub(super) struct KeepAlive {
    interval: Duration,
    pinged: Instant,
    /// The number of PINGREQ packets without a response.
    unanswered: u32,
    /// The time of the first PINGREQ after the last progress.
    silent_since: Option<Instant>,
    probe: Option<Probe>,
    /// The link has delivered the packets that were sent until this time, and their responses.
    delivered_until: Option<Instant>,
}

/// The PINGREQ whose response advances `delivered_until`.
struct Probe {
    sent: Instant,
    responses_left: u32,
    last_response: Instant,
}

impl KeepAlive {
    pub(super) fn new(interval: Duration, now: Instant) -> Self {
        let interval = interval.min(TIMEOUT_MAX);
        Self { interval, pinged: now, unanswered: 0, silent_since: None, probe: None, delivered_until: None }
    }

    pub(super) fn timeout(&self) -> Duration {
        self.interval.max(TIMEOUT_MIN)
    }

    /// The remote broker has sent or accepted bytes.
    pub(super) fn record_progress(&mut self) {
        self.silent_since = None;
    }

    pub(super) fn record_response(&mut self, now: Instant) {
        self.unanswered = self.unanswered.saturating_sub(1);
        if let Some(probe) = self.probe.as_mut().filter(|probe| probe.responses_left > 0) {
            probe.responses_left -= 1;
            probe.last_response = now;
        }
    }

    /// Whether the response to a packet is late, although the response to a later PINGREQ has arrived.
    pub(super) fn is_overdue(&self, sent: Instant, now: Instant) -> bool {
        now - sent > self.timeout() && self.delivered_until >= Some(sent)
    }

    /// Returns whether a PINGREQ must be sent now.
    pub(super) fn tick(&mut self, now: Instant) -> Result<bool, Failure> {
        if self.silent_since.is_some_and(|since| now - since > self.timeout()) {
            return Err(Failure::Timeout("PINGRESP"));
        }
        if let Some(probe) =
            self.probe.take_if(|probe| probe.responses_left == 0 && now - probe.last_response > STORE_TIME)
        {
            self.delivered_until = Some(probe.sent);
        }
        let is_due = now - self.pinged >= self.interval.mul_f32(0.75);
        if is_due {
            self.pinged = now;
            self.unanswered += 1;
            self.silent_since.get_or_insert(now);
            self.probe.get_or_insert(Probe {
                sent: now,
                responses_left: self.unanswered,
                last_response: now,
            });
        }
        Ok(is_due)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::VecDeque;

    /// The second at which a packet from the start is overdue, on a busy link that delays each PINGRESP.
    fn overdue_at(delay_secs: u64) -> Option<u64> {
        let (start, mut responses) = (Instant::now(), VecDeque::new());
        let mut keep_alive = KeepAlive::new(Duration::from_secs(60), start);
        (0..1_000).find(|&second| {
            let now = start + Duration::from_secs(second);
            keep_alive.record_progress();
            responses.extend(keep_alive.tick(now).unwrap().then_some(second + delay_secs));
            if responses.pop_front_if(|due| *due == second).is_some() {
                keep_alive.record_response(now);
            }
            keep_alive.is_overdue(start, now)
        })
    }

    #[test]
    fn a_response_is_overdue_only_after_a_later_pingresp() {
        assert_eq!([0, 200, 2_000].map(overdue_at), [Some(61), Some(248), None]);
    }

    #[test]
    fn a_silent_link_times_out() {
        let start = Instant::now();
        let mut keep_alive = KeepAlive::new(Duration::from_secs(60), start);
        let fails = |second: &u64| keep_alive.tick(start + Duration::from_secs(*second)).is_err();
        assert_eq!((0..1_000).find(fails), Some(106));
    }
}
