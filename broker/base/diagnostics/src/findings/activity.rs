//! Detects duplicate client IDs, reconnect loops and slow subscribers in the event pool.

use super::{Observation, WINDOW_MS, keep_largest};
use crate::documents::findings::FindingKind;
use crate::events::{Entry, Event, EventPool, Initiator, is_whole};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::IpAddr;
use tidemill_core::packet::ReasonCode;

/// The maximum number of clients in the report of one broker.
const CLIENTS_MAX: usize = 500;
/// Three takeovers within this time indicate a duplicate client ID.
const TAKEOVER_BURST_MS: u64 = 60_000;
/// This many takeovers in the window indicate a duplicate client ID.
const TAKEOVERS_MIN: usize = 6;
const RECONNECTS_MIN: u64 = 10;
/// A normal DISCONNECT counts only for this time, because many devices connect periodically.
const DISCONNECT_WINDOW_MS: u64 = 30_000;
/// The broker uses these codes during a drain, a rebalance, a failover or an overload. They do not count for a loop.
const SERVER_CODES: [ReasonCode; 8] = [
    ReasonCode::SERVER_SHUTTING_DOWN,
    ReasonCode::SERVER_UNAVAILABLE,
    ReasonCode::SERVER_BUSY,
    ReasonCode::SERVER_MOVED,
    ReasonCode::USE_ANOTHER_SERVER,
    ReasonCode::CONNECTION_RATE_EXCEEDED,
    ReasonCode::UNSPECIFIED_ERROR,
    ReasonCode::IMPLEMENTATION_SPECIFIC_ERROR,
];

/// A summary of the recent events of one client ID on one broker.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Activity {
    pub(super) client_id: String,
    /// The time of each takeover, and the address of the replaced connection.
    takeovers: Vec<(u64, IpAddr)>,
    /// The number of closed or rejected connections that count for a loop.
    reconnects: u64,
    /// The address and the reason of the latest one.
    last_reconnect: Option<(IpAddr, String)>,
    /// The number of messages that were dropped at a mailbox limit.
    drops: u64,
}

/// The clients that are closest to a finding.
#[must_use]
pub fn collect_activity(pool: &EventPool, now_ms: u64) -> Vec<Activity> {
    let mut all = Vec::new();
    pool.scan(now_ms.saturating_sub(WINDOW_MS), |client_id, entries| {
        let activity = Activity::of(entries, now_ms);
        // An empty or truncated client ID can stand for many clients.
        if activity.rank() > 0 && !client_id.is_empty() && is_whole(client_id) {
            all.push(Activity { client_id: client_id.to_owned(), ..activity });
        }
        if all.len() >= 2 * CLIENTS_MAX {
            keep_largest(&mut all, CLIENTS_MAX, Activity::rank);
        }
    });
    keep_largest(&mut all, CLIENTS_MAX, Activity::rank);
    all
}

impl Activity {
    fn of(entries: &[Entry], now_ms: u64) -> Self {
        let (mut activity, mut last) = (Self::default(), None::<(IpAddr, &Entry)>);
        let age_ms = |entry: &Entry| now_ms.saturating_sub(entry.last_ms);
        for entry in entries.iter().filter(|entry| age_ms(entry) <= WINDOW_MS) {
            match entry.event {
                Event::Closed { by: Initiator::Broker(ReasonCode::SESSION_TAKEN_OVER), address, .. } => {
                    activity.takeovers.push((entry.first_ms, address));
                }
                Event::Closed { by: Initiator::Broker(code), .. }
                | Event::Rejected { code: Some(code), .. }
                    if SERVER_CODES.contains(&code) => {}
                Event::Closed { by: Initiator::Client(ReasonCode::SUCCESS), .. }
                    if age_ms(entry) > DISCONNECT_WINDOW_MS => {}
                Event::Closed { address, .. } | Event::Rejected { address, .. } => {
                    activity.reconnects += entry.count;
                    last = last.filter(|(_, last)| last.last_ms > entry.last_ms).or(Some((address, entry)));
                }
                Event::Dropped { cause: "mailbox_full" | "slow_client_closed", .. } => {
                    activity.drops += entry.count
                }
                Event::Connected { .. }
                | Event::Subscribed { .. }
                | Event::SubscribeFailed { .. }
                | Event::Unsubscribed { .. }
                | Event::Denied { .. }
                | Event::Dropped { .. }
                | Event::SessionExpired
                | Event::SessionDeleted => {}
            }
        }
        Self { last_reconnect: last.map(|(address, entry)| (address, entry.event.reason())), ..activity }
    }

    /// Each type of finding reaches its threshold at about 10.
    fn rank(&self) -> u64 {
        let drops = self.drops.checked_ilog2().map_or(0, |bits| 10 + u64::from(bits));
        self.takeovers.len() as u64 * 3 + self.reconnects + drops
    }
}

/// Applies the thresholds to the activity of one client ID on all brokers.
pub(super) fn evaluate(parts: &[(String, Activity)]) -> Vec<(String, Observation)> {
    let is_duplicate = is_duplicate(parts.iter().flat_map(|(_, part)| &part.takeovers).copied().collect());
    let is_loop = parts.iter().map(|(_, part)| part.reconnects).sum::<u64>() >= RECONNECTS_MIN;
    let mut observations = Vec::new();
    for (broker, Activity { client_id, takeovers, reconnects, last_reconnect, drops }) in parts {
        let mut add = |kind, count, evidence| {
            observations.push((broker.clone(), Observation::new(kind, client_id, count, evidence)));
        };
        if is_duplicate {
            for address in takeovers.iter().map(|(_, address)| address).collect::<BTreeSet<_>>() {
                let count = takeovers.iter().filter(|(_, from)| from == address).count() as u64;
                let evidence =
                    format!("session takeovers closed {} from {address}", counted(count, "connection"));
                add(FindingKind::DuplicateClientId, count, evidence);
            }
        }
        if is_loop && let Some((address, reason)) = last_reconnect {
            let connections = counted(*reconnects, "connection");
            let evidence = format!("{connections} closed or failed, most recently from {address}: {reason}");
            add(FindingKind::ReconnectLoop, *reconnects, evidence);
        }
        if *drops > 0 {
            let evidence = format!(
                "the client lost at least {} because of limits.memoryBytes, limits.mailboxMessages or limits.mailboxBytes",
                counted(*drops, "message")
            );
            add(FindingKind::SlowSubscriber, *drops, evidence);
        }
    }
    observations
}

/// A single device also causes takeovers when it replaces a half-open connection, but only occasionally.
fn is_duplicate(mut takeovers: Vec<(u64, IpAddr)>) -> bool {
    takeovers.sort_unstable();
    takeovers.len() >= TAKEOVERS_MIN
        || takeovers.windows(3).any(|three| {
            let alternates = three[0].1 == three[2].1 && three[0].1 != three[1].1;
            alternates || three[2].0 - three[0].0 <= TAKEOVER_BURST_MS
        })
}

fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
