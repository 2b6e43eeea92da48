//! Derives the findings of a cluster from the reports of its brokers.

mod activity;
#[cfg(test)]
mod tests;

pub use activity::{Activity, collect_activity};

use crate::documents::findings::{Finding, FindingKind};
use crate::events::truncated;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Findings use the events of this period.
pub const WINDOW_MS: u64 = 300_000;
/// The maximum number of findings of one type.
pub const FINDINGS_MAX: usize = 10;
/// A smaller backlog is not reported.
pub const BACKLOG_MESSAGES_MIN: u64 = 100;

/// The contribution of one broker. Its JSON is part of the peer protocol.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// A client can move between brokers, so thresholds apply only to the sum of its activity.
    pub activity: Vec<Activity>,
    pub observations: Vec<Observation>,
}

/// Evidence that is sufficient for a finding.
#[derive(Debug, Serialize, Deserialize)]
pub struct Observation {
    kind: FindingKind,
    subject: String,
    count: u64,
    evidence: String,
}

impl Observation {
    #[must_use]
    pub fn new(kind: FindingKind, subject: &str, count: u64, evidence: String) -> Self {
        Self { kind, subject: truncated(subject), count, evidence }
    }
}

/// Combines the reports. Each has the member ID of its broker.
pub fn combine(reports: impl IntoIterator<Item = (String, Report)>) -> Vec<Finding> {
    let mut observations = Vec::new();
    let mut clients = BTreeMap::<_, Vec<_>>::new();
    for (broker, report) in reports {
        observations.extend(report.observations.into_iter().map(|one| (broker.clone(), one)));
        for activity in report.activity {
            clients.entry(activity.client_id.clone()).or_default().push((broker.clone(), activity));
        }
    }
    observations.extend(clients.values().flat_map(|parts| activity::evaluate(parts)));

    let mut by_kind = BTreeMap::<_, BTreeMap<_, _>>::new();
    for (broker, Observation { kind, subject, count, evidence }) in observations {
        let entry = by_kind.entry(kind as u8).or_default().entry(subject.clone());
        let finding = entry.or_insert_with(|| new_finding(kind, subject));
        finding.count = finding.count.saturating_add(count);
        finding.evidence.push(format!("On {broker}, {evidence}."));
        if !finding.brokers.contains(&broker) {
            finding.brokers.push(broker);
        }
    }
    by_kind.into_values().flat_map(|all| largest(all.into_values(), FINDINGS_MAX, |one| one.count)).collect()
}

/// The `limit` largest items, in descending order. It holds at most twice as many at a time.
pub fn largest<T>(items: impl IntoIterator<Item = T>, limit: usize, size: impl Fn(&T) -> u64) -> Vec<T> {
    let mut kept = Vec::new();
    for item in items {
        kept.push(item);
        if kept.len() >= 2 * limit {
            keep_largest(&mut kept, limit, &size);
        }
    }
    keep_largest(&mut kept, limit, &size);
    kept
}

fn keep_largest<T>(items: &mut Vec<T>, limit: usize, size: impl Fn(&T) -> u64) {
    items.sort_by_key(|item| Reverse(size(item)));
    items.truncate(limit);
}

fn new_finding(kind: FindingKind, subject: String) -> Finding {
    let (summary, remedy) = match kind {
        FindingKind::DuplicateClientId => (
            "Connections with this client ID repeatedly take over the session.",
            "Give each device and each process a unique client ID.",
        ),
        FindingKind::ReconnectLoop => (
            "The client reconnects repeatedly.",
            "Correct the reported cause. Configure the client to keep its connection open and to reconnect with \
             exponential backoff.",
        ),
        FindingKind::SlowSubscriber => (
            "The client receives messages more slowly than they are published.",
            "Check that the client reads and acknowledges its messages. Narrow its topic filters, or distribute the \
             load with a shared subscription. A persistent session with QoS 1 stores bursts durably.",
        ),
        FindingKind::SessionBacklog => (
            "The persistent session has a backlog.",
            "Check that the client is connected and acknowledges its messages. Delete the session if it is no \
             longer used.",
        ),
        FindingKind::GroupBacklog => (
            "The shared subscription group has a backlog.",
            "Check that the group members are connected and acknowledge their messages. Add members, or delete \
             the group if it is no longer used.",
        ),
        FindingKind::NoSubscribers => (
            "Messages on this topic matched no subscription.",
            "Compare the topic with the topic filters of the intended subscribers. Topics are case-sensitive. \
             Use a persistent session if a subscriber can be offline.",
        ),
    };
    let (summary, remedy) = (summary.to_owned(), remedy.to_owned());
    Finding { kind, subject, count: 0, summary, evidence: Vec::new(), remedy, brokers: Vec::new() }
}
