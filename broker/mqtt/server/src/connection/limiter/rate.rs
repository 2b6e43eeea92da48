//! Divides `limits.connectionsPerSecond` between source addresses.
//!
//! Any source can use the whole rate. While one source exceeds its share, a source within its share can also use the
//! rate of the next second. The other sources are then rejected for longer, so the average stays within the limit.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr};
use tidemill_core::session::pace::Pace;

const SECOND_NS: u64 = 1_000_000_000;
/// A source can use this much of its share at once.
const SHARE_BURST_NS: u64 = SECOND_NS / 2;
/// The smallest share is one connection in this time.
const SHARE_INTERVAL_MAX_NS: u64 = 10 * SECOND_NS;
/// At this number, the source that has used the least of its share is removed.
const SOURCES_MAX: usize = 4_096;

/// All times are those of a monotonic clock.
#[derive(Debug, Default)]
pub(super) struct ConnectionRate {
    /// The accepted connections have used the rate up to this time.
    used_until_ns: u64,
    /// The same for the share of each source, if that time is in the future.
    sources: BTreeMap<IpAddr, u64>,
    /// The entries of `sources`, ordered by time.
    expiries: BTreeSet<(u64, IpAddr)>,
    /// One second after the last attempt of a source that exceeded its share.
    contended_until_ns: u64,
}

impl ConnectionRate {
    /// Returns whether a connection is within the limit, and counts it if so.
    pub(super) fn admit(&mut self, address: IpAddr, per_second: Option<u32>, now_us: u64) -> bool {
        if per_second.is_none() {
            return true;
        }
        let (source, now_ns) = (source_of(address), now_us * 1_000);
        self.expire(now_ns);
        let share_used_until_ns = self.sources.get(&source).copied().unwrap_or(now_ns);
        let exceeds_share = share_used_until_ns > now_ns + SHARE_BURST_NS;
        if exceeds_share {
            self.contended_until_ns = now_ns + SECOND_NS;
        }
        let has_priority = !exceeds_share && now_ns < self.contended_until_ns;
        let burst_ns = if has_priority { 2 * SECOND_NS } else { SECOND_NS };
        if self.used_until_ns >= now_ns + burst_ns {
            return false;
        }
        let cost_ns = Pace::cost_ns(1, per_second);
        self.used_until_ns = self.used_until_ns.max(now_ns) + cost_ns;

        self.expiries.remove(&(share_used_until_ns, source));
        // The other sources, this source, and one spare share for a new source.
        let shares = self.expiries.len() as u64 + 2;
        let until_ns =
            share_used_until_ns.min(now_ns + SECOND_NS) + (cost_ns * shares).min(SHARE_INTERVAL_MAX_NS);
        self.sources.insert(source, until_ns);
        self.expiries.insert((until_ns, source));
        true
    }

    fn expire(&mut self, now_ns: u64) {
        while let Some(&(until_ns, source)) = self.expiries.first()
            && (until_ns <= now_ns || self.sources.len() >= SOURCES_MAX)
        {
            self.expiries.pop_first();
            self.sources.remove(&source);
        }
    }
}

/// A host on the internet (2000::/3) can use every address of its /64 network. In private and NAT64 networks, all hosts
/// have the same prefix.
fn source_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) if address.segments()[0] >> 13 == 1 => {
            Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into()
        }
        address @ (IpAddr::V4(_) | IpAddr::V6(_)) => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv4Addr;

    fn address(number: usize) -> IpAddr {
        Ipv4Addr::from_bits(number.try_into().unwrap()).into()
    }

    /// The accepted connections in one minute, for sources that each connect at a fixed interval.
    fn accepted<const N: usize>(per_second: u32, intervals_ms: [u64; N]) -> [u32; N] {
        let (mut rate, mut counts) = (ConnectionRate::default(), [0; N]);
        for now_ms in 1..=60_000_u64 {
            for source in (0..N).filter(|source| now_ms.is_multiple_of(intervals_ms[*source])) {
                counts[source] += u32::from(rate.admit(address(source), Some(per_second), now_ms * 1_000));
            }
        }
        let total: u32 = counts.iter().sum();
        assert!((60 * per_second..=62 * per_second).contains(&total), "{counts:?}");
        counts
    }

    #[test]
    fn a_single_source_gets_the_whole_rate() {
        for per_second in [1, 10, 200] {
            assert_eq!(accepted(per_second, [1]), [61 * per_second]);
        }
    }

    #[test]
    fn a_source_within_its_share_is_always_accepted() {
        assert_eq!(accepted(1, [10, 5_000])[1], 12);
        assert_eq!(accepted(10, [10, 500])[1], 120);
        assert_eq!(accepted(10, [1, 3, 10, 1_000])[3], 60);
    }

    #[test]
    fn more_attempts_do_not_take_the_share_of_another_busy_source() {
        assert!(accepted(30, [1, 20])[1] >= 600);
    }

    #[test]
    fn many_sources_get_a_burst_of_one_second_and_use_bounded_memory() {
        let mut rate = ConnectionRate::default();

        let count = (0..30_000).filter(|source| rate.admit(address(*source), Some(10_000), 0)).count();

        assert_eq!(count, 10_000);
        assert!(rate.sources.len() <= SOURCES_MAX && rate.expiries.len() == rate.sources.len());
    }

    #[test]
    fn a_public_ipv6_network_is_one_source() {
        let source = |text: &str| source_of(text.parse().unwrap());

        assert_eq!(source("2001:db8::1"), source("2001:db8::ffff:0:0:2"));
        assert_eq!(source("::ffff:192.0.2.1"), source("192.0.2.1"));
        assert_ne!(source("2001:db8::1"), source("2001:db8:0:1::1"));
        assert_ne!(source("fd00::1"), source("fd00::2"));
        assert_ne!(source("64:ff9b::192.0.2.1"), source("64:ff9b::192.0.2.2"));
    }
}
