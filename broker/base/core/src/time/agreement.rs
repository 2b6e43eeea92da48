//! The time of a cluster: the median of its members' wall clocks, so that one wrong clock expires nothing.
//!
//! A wall clock is kept as its *origin*: what it would have shown when this machine booted, in milliseconds since the Unix
//! epoch. The origin of a clock changes only when that clock is set, or drifts.

use super::BootTime;
use crate::member::MemberId;
use std::collections::BTreeMap;
use std::time::Duration;

/// A reading whose round trip took longer is ignored: this process may have been paused.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(2);
/// The agreed time is not set for a difference that half a round trip can explain.
const TOLERANCE_MS: u64 = 1_000;
/// How long the clock of a former member still counts, so that a wrong clock does not win while others restart.
const DEPARTED_CLOCK_LIFETIME: Duration = Duration::from_secs(3_600);

/// What a wall clock showed at some moment between `asked` and `answered`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reading {
    pub unix_ms: u64,
    pub asked: BootTime,
    pub answered: BootTime,
}

impl Reading {
    #[must_use]
    pub fn origin_ms(self) -> i64 {
        let since_boot_ms = self.asked.0.midpoint(self.answered.0) / 1_000_000;
        self.unix_ms.checked_signed_diff(since_boot_ms).unwrap_or(i64::MAX)
    }
}

/// The last reading of each peer's clock, and the time that follows from them.
#[derive(Debug, Default)]
pub struct ClockAgreement {
    peers: BTreeMap<MemberId, Reading>,
    origin_ms: Option<i64>,
}

impl ClockAgreement {
    pub fn handle_reading(&mut self, peer: &MemberId, reading: Reading) {
        if reading.answered.since(reading.asked) <= ROUND_TRIP_MAX {
            self.peers.insert(peer.clone(), reading);
        }
    }

    /// Forgets the clocks of members that left long ago. That of a member counts however old its reading is.
    pub fn handle_members(&mut self, is_member: impl Fn(&MemberId) -> bool, now: BootTime) {
        self.peers.retain(|peer, last| is_member(peer) || now.since(last.answered) < DEPARTED_CLOCK_LIFETIME);
    }

    #[must_use]
    pub fn knows(&self, peer: &MemberId) -> bool {
        self.peers.contains_key(peer)
    }

    /// The origin of the cluster's time; `None` while no other clock is known. Of two clocks in the middle the earlier
    /// one counts, because expiring late loses nothing.
    pub fn agree(&mut self, own: Reading) -> Option<i64> {
        let mut origins: Vec<_> = self.peers.values().chain([&own]).map(|clock| clock.origin_ms()).collect();
        let (_, &mut median, _) = origins.select_nth_unstable(self.peers.len() / 2);
        let mut preferred = self.origin_ms.into_iter().chain([own.origin_ms()]);
        let agreed = preferred.find(|origin| origin.abs_diff(median) <= TOLERANCE_MS).unwrap_or(median);
        self.origin_ms = (!self.peers.is_empty()).then_some(agreed);
        self.origin_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RIGHT: i64 = 1_700_000_000_000;
    const HOUR: i64 = 3_600_000;

    fn clock(origin_ms: i64) -> Reading {
        let at = BootTime::ZERO + Duration::from_secs(5);
        Reading { unix_ms: u64::try_from(origin_ms + 5_000).unwrap(), asked: at, answered: at }
    }

    fn with_peers(origins: &[i64]) -> ClockAgreement {
        let mut agreement = ClockAgreement::default();
        for (number, origin) in origins.iter().enumerate() {
            agreement.handle_reading(&MemberId::new(&number.to_string()), clock(*origin));
        }
        agreement
    }

    #[test]
    fn one_wrong_clock_of_three_changes_the_time_of_nobody() {
        for wrong in [RIGHT + HOUR, RIGHT - HOUR, -4_000] {
            assert_eq!(with_peers(&[RIGHT, RIGHT]).agree(clock(wrong)), Some(RIGHT));
            assert_eq!(with_peers(&[RIGHT, wrong]).agree(clock(RIGHT)), Some(RIGHT));
        }
    }

    #[test]
    fn of_two_clocks_the_earlier_one_counts() {
        assert_eq!(with_peers(&[RIGHT]).agree(clock(RIGHT + HOUR)), Some(RIGHT));
        assert_eq!(with_peers(&[RIGHT + HOUR]).agree(clock(RIGHT)), Some(RIGHT));
    }

    #[test]
    fn neither_jitter_nor_a_late_answer_sets_the_time_but_a_clock_that_was_set_does() {
        let (mut agreement, peer) = (with_peers(&[RIGHT - 300]), MemberId::new("0"));
        assert_eq!(agreement.agree(clock(RIGHT)), Some(RIGHT));

        let answered = BootTime::ZERO + Duration::from_secs(25);
        agreement.handle_reading(&peer, Reading { answered, ..clock(RIGHT) });
        assert_eq!(agreement.agree(clock(RIGHT - 1)), Some(RIGHT));

        agreement.handle_reading(&peer, clock(RIGHT + HOUR));
        assert_eq!(agreement.agree(clock(RIGHT + HOUR)), Some(RIGHT + HOUR));
    }

    #[test]
    fn a_clock_counts_while_its_member_is_silent_and_for_an_hour_if_it_has_left() {
        let mut agreement = with_peers(&[RIGHT, RIGHT]);
        let after = |minutes: u64| BootTime::ZERO + Duration::from_secs(60 * minutes);

        agreement.handle_members(|_| false, after(59));
        agreement.handle_members(|_| true, after(600));
        assert_eq!(agreement.agree(clock(RIGHT + HOUR)), Some(RIGHT));

        agreement.handle_members(|_| false, after(600));
        assert_eq!(agreement.agree(clock(RIGHT + HOUR)), None);
    }
}
