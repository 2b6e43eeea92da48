//! State that all clients of one load share.

use super::auditor::{Auditor, Verdict, Violation};
use super::plan::{Event, Kind, Plan};
use super::report::Disconnect;
use super::stream::Stream;
use crate::mosquitto::Endpoint;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::sync::watch;

pub(super) struct World {
    /// Of each broker.
    pub(super) endpoints: Vec<Endpoint>,
    pub(super) plan: Plan,
    pub(super) journal: Mutex<Journal>,
    /// For each [`Event`], how often it has happened.
    pub(super) counts: watch::Sender<[u64; 4]>,
    pub(super) phase: watch::Sender<Phase>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Phase {
    pub(super) round: u32,
    pub(super) stage: Stage,
    pub(super) frozen: Option<usize>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// Clients connect and subscribe, but do not publish.
    Starting,
    /// Clients behave as planned for the round.
    Running,
    /// Every subscriber is online and acknowledges at once. Publishers finish their round.
    Draining,
}

/// What the clients have sent and received.
#[derive(Default)]
pub(super) struct Journal {
    pub(super) auditor: Auditor,
    /// In the order of the plan.
    pub(super) clients: Vec<Observed>,
    /// For each broker, the number of messages that it has acknowledged.
    pub(super) acknowledged_by: Vec<usize>,
    pub(super) withheld: usize,
    pub(super) disconnects: Vec<Disconnect>,
    /// The times from a disconnect to the next CONNACK.
    pub(super) offline: Vec<Duration>,
    pub(super) failed_connects: usize,
    /// For each client, why its last connection ended.
    pub(super) errors: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Observed {
    /// Whether it has been connected with all its subscriptions.
    pub(super) has_started: bool,
    /// The last round in which all its messages were acknowledged.
    pub(super) finished_round: Option<u32>,
    /// For each stream, the sequence number after the highest one that was acknowledged or has arrived.
    pub(super) next: BTreeMap<Stream, u64>,
    last_progress: Option<Instant>,
    longest_pause: Duration,
}

impl Observed {
    /// Call this for each acknowledgment of a publisher, and for each message of a subscriber.
    pub(super) fn record(&mut self, stream: Stream, sequence: u64) {
        let next = self.next.entry(stream).or_default();
        if sequence >= *next {
            *next = sequence + 1;
            let pause = self.last_progress.replace(Instant::now()).map(|last| last.elapsed());
            self.longest_pause = self.longest_pause.max(pause.unwrap_or_default());
        }
    }
}

impl Journal {
    pub(super) fn begin_measurement(&mut self) {
        (self.disconnects, self.offline, self.failed_connects) = Default::default();
        for client in &mut self.clients {
            (client.last_progress, client.longest_pause) = (Some(Instant::now()), Duration::ZERO);
        }
    }
}

impl World {
    pub(super) fn new(endpoints: Vec<Endpoint>, plan: Plan, stage: Stage) -> Self {
        let clients = vec![Observed::default(); plan.clients.len()];
        let journal = Journal { clients, acknowledged_by: vec![0; endpoints.len()], ..Journal::default() };
        let phase = watch::Sender::new(Phase { round: 0, stage, frozen: None });
        Self { endpoints, plan, journal: Mutex::new(journal), counts: watch::Sender::default(), phase }
    }

    pub(super) fn count(&self, event: Event) {
        self.counts.send_modify(|counts| counts[event as usize] += 1);
    }

    pub(super) fn record_violation(&self, violation: Violation) {
        self.journal.lock().auditor.record_violation(violation);
    }

    /// The IDs of the publishers that have unsent or unacknowledged messages in this round.
    pub(super) fn busy_publishers(&self) -> Vec<String> {
        let (round, journal) = (self.phase.borrow().round, self.journal.lock());
        let busy = self.plan.clients.iter().zip(&journal.clients).filter(|(profile, client)| {
            profile.kind() == Kind::Publisher && client.finished_round != Some(round)
        });
        busy.map(|(profile, _)| profile.id.clone()).collect()
    }

    /// For each client of this kind, its longest time without a new message or acknowledgment. Sorted.
    pub(super) fn pauses(&self, kind: Kind) -> Vec<Duration> {
        let journal = self.journal.lock();
        let clients =
            self.plan.clients.iter().zip(&journal.clients).filter(|(profile, _)| profile.kind() == kind);
        let mut pauses: Vec<_> = clients.map(|(_, client)| client.longest_pause).collect();
        pauses.sort();
        pauses
    }

    /// The auditor's verdict, including the publishers that did not finish the last round.
    pub(super) fn verdict(&self) -> Verdict {
        let mut verdict = self.journal.lock().auditor.verdict();
        let busy = self.busy_publishers().into_iter();
        verdict.violations.extend(busy.map(|client| Violation::NeverAcknowledged { client }));
        verdict
    }
}
