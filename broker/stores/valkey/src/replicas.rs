//! The number of replicas that must confirm a write.
//!
//! A failover can promote any replica, so all of them must confirm. A replica that disconnects may have been promoted.
//! It therefore counts until [`GRACE`] has passed and a new lookup has returned the same primary.

use crate::info::Info;
use std::time::{Duration, Instant};

/// The time that Sentinel or Cluster has to announce a promotion.
const GRACE: Duration = Duration::from_secs(5);

/// The replicas of one primary.
pub(crate) struct Replicas {
    pub(crate) replication_id: String,
    pub(crate) required: u16,
    minimum: u16,
    online: u16,
    /// The time at which `online` last changed.
    since: Instant,
}

impl Replicas {
    /// `stored` is the field that the last ping of any broker wrote. It protects a broker that starts during a failover.
    pub(crate) fn new(info: &Info, stored: Option<&str>, minimum: u16, now: Instant) -> Self {
        let online = info.online_replicas();
        let inherited = stored.and_then(|stored| inherited(info, stored)).unwrap_or(0);
        let required = online.max(minimum).max(inherited);
        Self { replication_id: info.replication_id().to_owned(), required, minimum, online, since: now }
    }

    pub(crate) fn observe(&mut self, online: u16, now: Instant) {
        if online != self.online {
            (self.online, self.since) = (online, now);
        }
        self.required = self.required.max(online);
    }

    /// Whether a lookup that began at `lookup` and returned this primary allows writes without the missing replicas.
    pub(crate) fn can_lower(&self, lookup: Instant) -> bool {
        (self.minimum..self.required).contains(&self.online) && lookup >= self.since + GRACE
    }

    pub(crate) fn lower(&mut self, lookup: Instant) {
        if self.can_lower(lookup) {
            tracing::warn!(
                previous = self.required,
                online = self.online,
                "writes wait for fewer Valkey replicas"
            );
            self.required = self.online;
        }
    }

    /// The reason why no write can be confirmed now.
    pub(crate) fn shortage(&self) -> Option<String> {
        let Self { online, minimum, required, .. } = self;
        if online < minimum {
            return Some(format!(
                "has {online} online replicas, but valkey.minReplicas is {minimum}; start a replica, or set it to 0 for a single server"
            ));
        }
        (online < required).then(|| {
            format!("has {online} of {required} replicas online; writes wait for a possible failover")
        })
    }
}

/// The stored count applies to the same primary, also after its restart. It does not apply to a promoted replica.
fn inherited(info: &Info, stored: &str) -> Option<u16> {
    let mut words = stored.split(' ');
    let (time_ms, count, id) =
        (words.next()?.parse::<u64>().ok()?, words.next()?.parse().ok()?, words.next()?);
    let now_secs = info.number("server_time_usec").map_or(u64::MAX, |time| time / 1_000_000);
    let start_secs = now_secs.saturating_sub(info.number("uptime_in_seconds").unwrap_or(0));
    (id == info.replication_id() || start_secs >= time_ms / 1_000).then_some(count)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A primary with one replica that started at second 900.
    fn primary(stored: Option<&str>, now: Instant) -> Replicas {
        let info =
            "master_replid:a\nslave0:ip=b,state=online\nserver_time_usec:1000000000\nuptime_in_seconds:100";
        Replicas::new(&Info(info.to_owned()), stored, 1, now)
    }

    #[test]
    fn the_count_rises_at_once_and_falls_after_the_grace_period_of_the_last_change() {
        let start = Instant::now();
        let mut replicas = primary(None, start);
        replicas.observe(3, start);
        replicas.observe(2, start);
        replicas.observe(1, start + GRACE / 2);
        replicas.lower(start + GRACE);
        assert_eq!((replicas.required, replicas.shortage().is_some()), (3, true));
        replicas.lower(start + GRACE * 2);
        assert_eq!((replicas.required, replicas.shortage()), (1, None));
    }

    #[test]
    fn the_count_never_falls_below_the_minimum() {
        let start = Instant::now();
        let mut replicas = primary(None, start);
        replicas.observe(0, start);
        replicas.lower(start + GRACE);
        assert_eq!(replicas.required, 1);
    }

    #[test]
    fn only_a_promotion_discards_the_stored_count() {
        let required = |stored| primary(Some(stored), Instant::now()).required;
        assert_eq!(required("999000 2 a"), 2, "the same primary");
        assert_eq!(required("899000 2 z"), 2, "a restarted primary");
        assert_eq!(required("999000 2 z"), 1, "a promoted replica");
    }
}
