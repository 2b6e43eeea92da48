//! Recent events that can have lost an unknown number of messages. [`crate::drops`] has the losses with a known number.

use crate::documents::overview::Incident;
use crate::documents::time;
use crate::drops::WINDOW_MINUTES;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};

/// At this limit, a new entry replaces the oldest one.
const ENTRIES_MAX: usize = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct IncidentKind {
    name: &'static str,
    reason: &'static str,
}

impl IncidentKind {
    pub const BROKER_LOST: Self = Self {
        name: "brokerLost",
        reason: "The broker ended without a graceful shutdown. Any undelivered messages of its clean sessions are lost.",
    };
    pub const MESSAGE_GAP: Self = Self {
        name: "messageGap",
        reason: "Clean sessions may have missed messages from this broker, and were disconnected.",
    };
    pub const MEMORY_LIMIT: Self = Self {
        name: "memoryLimit",
        reason: "The broker was near limits.memoryBytes, and disconnected the clients with the largest mailboxes.",
    };
    pub const STORE_DATA_LOST: Self = Self {
        name: "storeDataLost",
        reason: "The store lost acknowledged data. store.lastLoss in the broker status has the cause.",
    };
    pub const STREAM_MESSAGES_MISSED: Self = Self {
        name: "streamMessagesMissed",
        reason: "Messages were deleted or lost before a consumer of this stream read them.",
    };
    pub const BRIDGE_OFFSET_RESET: Self = Self {
        name: "bridgeOffsetReset",
        reason: "The position of this bridge in a Kafka partition was reset, so it may have skipped records.",
    };
}

/// The latest time of each kind and subject. No other lock is taken under its lock.
#[derive(Debug, Default)]
pub struct Incidents(Mutex<BTreeMap<(IncidentKind, Option<String>), u64>>);

impl Incidents {
    /// `subject` is `None` for this broker.
    pub fn record(&self, kind: IncidentKind, subject: Option<&str>, time_ms: u64) {
        let mut all = self.0.lock();
        all.insert((kind, subject.map(str::to_owned)), time_ms);
        if all.len() > ENTRIES_MAX
            && let Some(oldest) = all.iter().min_by_key(|(_, ms)| **ms).map(|(key, _)| key.clone())
        {
            all.remove(&oldest);
        }
    }

    /// `broker` is the member ID of this broker.
    #[must_use]
    pub fn recent(&self, broker: &str, now_ms: u64) -> Vec<Incident> {
        let all = self.0.lock();
        all.iter()
            .filter(|(_, ms)| ms.abs_diff(now_ms) <= WINDOW_MINUTES * 60_000)
            .map(|((kind, subject), ms)| Incident {
                kind: kind.name.to_owned(),
                subject: subject.as_deref().unwrap_or(broker).to_owned(),
                reason: kind.reason.to_owned(),
                // Times in whole seconds can be compared as text.
                last_time: time(ms - ms % 1_000),
            })
            .collect()
    }
}

/// Keeps the latest report of each kind and subject, newest first.
#[must_use]
pub fn latest(mut reports: Vec<Incident>) -> Vec<Incident> {
    reports.sort_by(|one, other| other.last_time.cmp(&one.last_time));
    let mut seen = BTreeSet::new();
    reports.retain(|one| seen.insert((one.kind.clone(), one.subject.clone())));
    reports
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_incidents_are_listed_once_until_they_leave_the_window() {
        let incidents = Incidents::default();
        for second in 0..100 {
            incidents.record(IncidentKind::BROKER_LOST, Some(&second.to_string()), second * 1_000);
        }
        let at = |ms| latest(["a", "b"].map(|broker| incidents.recent(broker, ms)).concat());

        assert_eq!((at(100_000).len(), &*at(100_000)[0].subject), (ENTRIES_MAX, "99"));
        assert_eq!(at(99_000 + WINDOW_MINUTES * 60_000).len(), 1);
    }
}
