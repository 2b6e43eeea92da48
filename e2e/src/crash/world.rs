//! State that all clients of one run share.

use super::auditor::{Auditor, Verdict, Violation};
use super::plan::{Disaster, Event, Plan, ROUNDS_PER_LOSS};
use crate::mosquitto::Endpoint;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Between a failed connection and the next attempt.
pub(super) const RECONNECT_PAUSE: Duration = Duration::from_millis(10);

pub(super) struct World {
    /// Of each broker.
    pub(super) endpoints: Vec<Endpoint>,
    pub(super) plan: Plan,
    pub(super) auditor: Mutex<Auditor>,
    pub(super) acknowledgments: Mutex<Acknowledgments>,
    /// The PUBACKs that subscribers had not sent when their connection closed. Each one requires a redelivery.
    pub(super) withheld: Mutex<usize>,
    pub(super) counts: watch::Sender<Counts>,
    pub(super) phase: watch::Sender<Phase>,
    /// For each publisher, the last round in which all its messages were acknowledged.
    finished: Mutex<BTreeMap<u32, u32>>,
    /// For each client, why its last connection ended.
    errors: Mutex<BTreeMap<String, String>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Phase {
    pub(super) round: u32,
    pub(super) stage: Stage,
    /// A broker that stands still. Its clients leave it, as their keep alive would make them.
    frozen: Option<usize>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// Clients behave as planned for the round.
    Storm,
    /// Every subscriber is online and acknowledges at once.
    Draining,
    /// The clients end.
    Over,
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Counts {
    connected: u64,
    subscribed: u64,
    acknowledged: u64,
    delivered: u64,
}

/// Where and when messages were acknowledged.
#[derive(Debug, Default)]
pub(super) struct Acknowledgments {
    pub(super) by_broker: BTreeMap<usize, u64>,
    last_by_publisher: BTreeMap<u32, Instant>,
    longest_pause: Duration,
}

impl Acknowledgments {
    pub(super) fn record(&mut self, publisher: u32, broker: usize) {
        *self.by_broker.entry(broker).or_default() += 1;
        if let Some(previous) = self.last_by_publisher.insert(publisher, Instant::now()) {
            self.longest_pause = self.longest_pause.max(previous.elapsed());
        }
    }

    /// Returns the longest time between two acknowledgments of one publisher, and starts a new measurement.
    pub(super) fn take_longest_pause(&mut self) -> Duration {
        self.last_by_publisher.clear();
        std::mem::take(&mut self.longest_pause)
    }
}

pub(super) fn publisher_name(number: u32) -> String {
    format!("publisher-{number}")
}

impl Counts {
    pub(super) fn of(&self, event: Event) -> u64 {
        match event {
            Event::Connected => self.connected,
            Event::Subscribed => self.subscribed,
            Event::Acknowledged => self.acknowledged,
            Event::Delivered => self.delivered,
        }
    }
}

impl World {
    pub(super) fn new(endpoints: Vec<Endpoint>, plan: Plan) -> Self {
        Self {
            endpoints,
            plan,
            auditor: Mutex::default(),
            acknowledgments: Mutex::default(),
            withheld: Mutex::default(),
            counts: watch::Sender::default(),
            phase: watch::Sender::new(Phase { round: 0, stage: Stage::Storm, frozen: None }),
            finished: Mutex::default(),
            errors: Mutex::default(),
        }
    }

    /// Returns the new round.
    pub(super) fn begin_next_round(&self) -> u32 {
        self.phase
            .send_modify(|phase| *phase = Phase { round: phase.round + 1, stage: Stage::Storm, ..*phase });
        self.phase.borrow().round
    }

    /// The broker that a client tries after `last`.
    pub(super) fn next_broker(&self, last: usize) -> usize {
        let after = |broker| (broker + 1) % self.endpoints.len();
        let next = after(last);
        if self.phase.borrow().frozen == Some(next) { after(next) } else { next }
    }

    /// Whether the connection of client `number` to `broker` from `round` must be broken now.
    pub(super) fn is_broken(&self, number: u32, broker: usize, round: u32) -> bool {
        let now = *self.phase.borrow();
        match self.plan.disaster {
            Disaster::BrokerKilled | Disaster::KafkaAway => false,
            Disaster::ConnectionsBroken => now.round != round,
            Disaster::External { .. } => now.frozen == Some(broker),
            // Clients gather at the survivors. They spread again before each loss, so that every victim has some.
            Disaster::BrokersLost(_) => {
                let is_whole = now.round.is_multiple_of(ROUNDS_PER_LOSS);
                now.frozen == Some(broker) || (is_whole && broker != number as usize % self.endpoints.len())
            }
        }
    }

    pub(super) fn set_frozen(&self, broker: Option<usize>) {
        self.phase.send_modify(|phase| phase.frozen = broker);
    }

    pub(super) fn set_stage(&self, stage: Stage) {
        self.phase.send_modify(|phase| phase.stage = stage);
    }

    pub(super) fn count(&self, event: Event) {
        self.counts.send_modify(|counts| match event {
            Event::Connected => counts.connected += 1,
            Event::Subscribed => counts.subscribed += 1,
            Event::Acknowledged => counts.acknowledged += 1,
            Event::Delivered => counts.delivered += 1,
        });
    }

    pub(super) fn finish_round(&self, publisher: u32, round: u32) {
        self.finished.lock().insert(publisher, round);
    }

    /// Whether all messages that were to be published in this round are acknowledged.
    pub(super) fn is_idle(&self) -> bool {
        let round = self.phase.borrow().round;
        let finished = self.finished.lock();
        self.plan.publishers().all(|publisher| finished.get(&publisher) == Some(&round))
    }

    pub(super) fn record_violation(&self, violation: Violation) {
        self.auditor.lock().record_violation(violation);
    }

    pub(super) fn record_error(&self, client: &str, error: &anyhow::Error) {
        self.errors.lock().insert(client.to_owned(), format!("{error:#}"));
    }

    /// Grows with every message that arrives and every acknowledgement.
    pub(super) fn progress(&self) -> u64 {
        let counts = *self.counts.borrow();
        counts.delivered + counts.acknowledged
    }

    /// For each client, why its last connection ended.
    pub(super) fn last_errors(&self) -> BTreeMap<String, String> {
        self.errors.lock().clone()
    }

    /// The auditor's verdict, including the publishers that did not finish the last round.
    pub(super) fn verdict(&self) -> Verdict {
        let mut auditor = self.auditor.lock();
        let round = self.phase.borrow().round;
        for publisher in self.plan.publishers() {
            if self.finished.lock().get(&publisher) != Some(&round) {
                let client = publisher_name(publisher);
                auditor.record_violation(Violation::NeverAcknowledged { client });
            }
        }
        auditor.verdict()
    }
}
