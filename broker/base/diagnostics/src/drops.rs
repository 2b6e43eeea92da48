//! The recent drops of acknowledged messages, by cause. Unlike client events, these counts are never evicted.

use crate::documents::overview::RecentDrop;
use crate::documents::time;
use crate::events::truncated;
use crate::messages::DropReason;
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use tidemill_core::queue::limits;

/// A drop is reported for this time, and for the rest of its minute.
pub const WINDOW_MINUTES: u64 = 15;
const MINUTE_MS: u64 = 60_000;
/// The number of receivers that are listed for one cause. A new receiver replaces the oldest one.
const RECEIVERS_MAX: usize = 5;

/// Why a receiver did not get an acknowledged message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cause {
    /// The value of the metric label `reason`.
    pub label: &'static str,
    /// A clause, with the config key of the limit.
    pub reason: &'static str,
}

impl Cause {
    pub const CONNECTION_CLOSED: Self = Self {
        label: "connection_closed",
        reason: "the connection of a clean session was lost or closed by the broker",
    };
    pub const SESSION_ENDED: Self =
        Self { label: "session_ended", reason: "the client or an administrator ended the session" };
    pub const SESSION_EXPIRED: Self = Self {
        label: "session_expired",
        reason: "the session expired (Session Expiry Interval, sessions.maxExpirySecs)",
    };
    pub const UNACKNOWLEDGED: Self = Self {
        label: "unacknowledged",
        reason: "a clean session ended while the message was in flight, so the client may have received it",
    };
    pub const PEER_LINK_LOST: Self =
        Self { label: "peer_link_lost", reason: "the link between two brokers failed" };
    pub const BRIDGE_BUFFER_FULL: Self =
        Self { label: "bridge_buffer_full", reason: "the buffer of a bridge with dropOldest was full" };
    pub const CLIENT_EVENTS_FULL: Self = Self {
        label: "client_events_full",
        reason: "too many client events waited for the store or a destination",
    };
    pub const BRIDGE_REJECTED: Self = Self {
        label: "bridge_rejected",
        reason: "a bridge could not map the message, or its target rejected it; `tidemill bridges dead-letters NAME` lists the kept messages",
    };
    pub const STREAM_MAX_ATTEMPTS: Self = Self {
        label: "stream_max_attempts",
        reason: "a consumer did not acknowledge the message within streams[].maxAttempts",
    };

    /// The labels of all causes.
    pub fn labels() -> impl Iterator<Item = &'static str> {
        let others = [
            Self::CONNECTION_CLOSED,
            Self::SESSION_ENDED,
            Self::SESSION_EXPIRED,
            Self::UNACKNOWLEDGED,
            Self::PEER_LINK_LOST,
            Self::BRIDGE_BUFFER_FULL,
            Self::BRIDGE_REJECTED,
            Self::CLIENT_EVENTS_FULL,
            Self::STREAM_MAX_ATTEMPTS,
        ];
        let in_memory = DropReason::ALL
            .into_iter()
            .filter(|reason| !matches!(reason, DropReason::NoConnection | DropReason::SysTopic));
        in_memory
            .map(DropReason::label)
            .chain(limits::DropReason::ALL.map(limits::DropReason::name))
            .chain(others.map(|cause| cause.label))
    }

    /// Whether normal operation has such drops. `deploy/monitoring/alerts.yaml` excludes the same labels.
    fn is_expected(self) -> bool {
        [
            DropReason::Expired.into(),
            DropReason::NotAuthorized.into(),
            Self::SESSION_ENDED,
            Self::UNACKNOWLEDGED,
        ]
        .iter()
        .any(|cause| cause.label == self.label)
    }
}

impl From<DropReason> for Cause {
    fn from(reason: DropReason) -> Self {
        Self { label: reason.label(), reason: reason.description() }
    }
}

/// The drops of one broker. No other lock is taken under its lock.
#[derive(Debug, Default)]
pub struct Drops(Mutex<BTreeMap<Cause, History>>);

#[derive(Debug)]
struct History {
    cause: Cause,
    last_ms: u64,
    /// The number of messages in each minute since the Unix epoch.
    counts: BTreeMap<u64, u64>,
    /// Each receiver with the minute of its last drop, newest first.
    receivers: VecDeque<(String, u64)>,
}

impl Drops {
    /// `receiver` is a client ID or the name of a shared subscription. It is empty if it is unknown.
    pub fn record(&self, receiver: &str, cause: Cause, messages: u64, now_ms: u64) {
        let (receiver, minute) = (truncated(receiver), now_ms / MINUTE_MS);
        let create = || History { cause, last_ms: 0, counts: BTreeMap::new(), receivers: VecDeque::new() };
        let mut all = self.0.lock();
        let history = all.entry(cause).or_insert_with(create);
        history.last_ms = now_ms;
        history.counts.retain(|known, _| is_recent(*known, now_ms));
        *history.counts.entry(minute).or_default() += messages;
        if !receiver.is_empty() {
            history.receivers.retain(|(known, _)| *known != receiver);
            history.receivers.push_front((receiver, minute));
            history.receivers.truncate(RECEIVERS_MAX);
        }
    }

    /// One entry for each cause. `broker` is the member ID of this broker.
    #[must_use]
    pub fn recent(&self, broker: &str, now_ms: u64) -> Vec<RecentDrop> {
        let document = |History { cause, last_ms, counts, receivers }: &History| {
            let counts = counts.iter().filter(|(minute, _)| is_recent(**minute, now_ms));
            let receivers = receivers.iter().filter(|(_, minute)| is_recent(*minute, now_ms));
            RecentDrop {
                cause: cause.label.to_owned(),
                reason: cause.reason.to_owned(),
                expected: cause.is_expected(),
                count: counts.map(|(_, count)| count).sum(),
                // Times in whole seconds can be compared as text.
                last_time: time(last_ms - last_ms % 1_000),
                receivers: receivers.map(|(name, _)| name.clone()).collect(),
                brokers: vec![broker.to_owned()],
            }
        };
        self.0.lock().values().map(document).filter(|one| one.count > 0).collect()
    }
}

/// The clock can also move backward.
fn is_recent(minute: u64, now_ms: u64) -> bool {
    minute.abs_diff(now_ms / MINUTE_MS) <= WINDOW_MINUTES
}

/// Sums the drops of several brokers by cause. Unexpected causes are first, then the highest counts.
#[must_use]
pub fn combine(mut parts: Vec<RecentDrop>) -> Vec<RecentDrop> {
    parts.sort_by(|one, other| other.last_time.cmp(&one.last_time));
    let mut all: Vec<RecentDrop> = Vec::new();
    for mut part in parts {
        let Some(sum) = all.iter_mut().find(|sum| sum.cause == part.cause && sum.reason == part.reason)
        else {
            all.push(part);
            continue;
        };
        sum.count = sum.count.saturating_add(part.count);
        sum.brokers.extend(part.brokers);
        part.receivers.retain(|name| !sum.receivers.contains(name));
        sum.receivers.extend(part.receivers);
        sum.receivers.truncate(RECEIVERS_MAX);
    }
    all.sort_by_key(|one| (one.expected, Reverse(one.count)));
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drops_are_summed_over_brokers_until_they_leave_the_window() {
        let (one, other) = (Drops::default(), Drops::default());
        for client in 0..100 {
            one.record(&client.to_string(), Cause::SESSION_EXPIRED, 2, 0);
        }
        one.record("a", Cause::SESSION_ENDED, 900, 0);
        other.record("99", Cause::SESSION_EXPIRED, 7, MINUTE_MS);
        let at = |minute| combine([&one, &other].map(|drops| drops.recent("b", minute * MINUTE_MS)).concat());
        let counts = |minute| at(minute).iter().map(|one| one.count).collect::<Vec<_>>();

        assert_eq!(at(1)[0].receivers, ["99", "98", "97", "96", "95"]);
        assert_eq!(counts(WINDOW_MINUTES), [207, 900]);
        assert_eq!(counts(WINDOW_MINUTES + 1), [7]);
        assert!(counts(WINDOW_MINUTES + 2).is_empty());
    }
}
