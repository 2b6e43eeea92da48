//! Decides which peers count as reachable. The verdict on a network split is based on this.
//!
//! A link that breaks again and again, for example because of a wrong MTU, must not count as working. A link that broke
//! once counts again at once, so that a short interruption does not lead to a verdict.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tidemill_core::member::{Member, MemberId};

/// With this many breaks in a row, a new link counts only after [`PROBATION`].
const BREAKS_OF_FLAPPING: u32 = 2;
const PROBATION: Duration = Duration::from_secs(5);
/// A link that lasts this long clears the count of breaks.
const STABLE: Duration = Duration::from_secs(30);

struct History {
    /// The number of the newest link.
    link: u64,
    since: Instant,
    breaks: u32,
}

#[derive(Default)]
pub(crate) struct Reachability {
    peers: BTreeMap<Member, History>,
}

impl Reachability {
    /// Takes the peer and the number of each link that works, and returns the reachable peers.
    pub(crate) fn update<'a>(
        &mut self,
        links: impl Iterator<Item = (&'a Member, u64)>,
        now: Instant,
    ) -> Vec<MemberId> {
        let mut reachable = Vec::new();
        for (peer, link) in links {
            let history = self.peers.entry(peer.clone()).or_insert(History { link, since: now, breaks: 0 });
            if history.link != link {
                *history = History { link, since: now, breaks: history.breaks.saturating_add(1) };
            }
            let age = now.saturating_duration_since(history.since);
            if age >= STABLE {
                history.breaks = 0;
            }
            if history.breaks < BREAKS_OF_FLAPPING || age >= PROBATION {
                reachable.push(peer.id.clone());
            }
        }
        reachable
    }

    pub(crate) fn retain(&mut self, is_member: impl Fn(&Member) -> bool) {
        self.peers.retain(|peer, _| is_member(peer));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidemill_core::member::Incarnation;

    #[test]
    fn a_link_that_keeps_breaking_counts_only_after_it_has_lasted() {
        let peer = Member { id: MemberId::new("b"), incarnation: Incarnation(1) };
        let (start, mut reachability) = (Instant::now(), Reachability::default());
        let mut counts = |link, secs| {
            !reachability.update([(&peer, link)].into_iter(), start + Duration::from_secs(secs)).is_empty()
        };

        assert!(counts(1, 0));
        assert!(counts(2, 3), "one break is ignored");
        assert!(!counts(3, 6) && !counts(4, 9) && !counts(4, 13));
        assert!(counts(4, 14));
        assert!(!counts(5, 20));
        assert!(counts(5, 50));
        assert!(counts(6, 51), "a stable link clears the count");
    }
}
