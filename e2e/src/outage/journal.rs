//! What the clients of one load have sent and received.

use super::report::{Disconnect, Report};
use crate::crash::Stream;
use crate::crash::auditor::{Arrived, Auditor};
use anyhow::{Result, ensure};
use std::time::{Duration, Instant};

/// The auditor gives some lower subscriber numbers a special meaning.
const FIRST_SUBSCRIBER: u32 = 1_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Publishes at QoS 1 in a clean session.
    Publisher,
    /// Subscribes at QoS 1 in a persistent session.
    Persistent,
    /// Subscribes at QoS 1 in a clean session.
    CleanQos1,
    /// Subscribes at QoS 0 in a clean session. It may miss messages, so it is not audited.
    CleanQos0,
}

impl Kind {
    fn is_audited(self) -> bool {
        matches!(self, Self::Persistent | Self::CleanQos1)
    }
}

/// One client of a load.
#[derive(Debug, Clone)]
pub(super) struct Role {
    /// Its position in the journal.
    pub(super) index: usize,
    pub(super) client_id: String,
    /// The broker that it connects to first. This is also the number of a publisher.
    pub(super) home: usize,
    pub(super) kind: Kind,
}

impl Role {
    pub(super) fn subscriber(&self) -> u32 {
        FIRST_SUBSCRIBER + self.index as u32
    }
}

struct Observed {
    role: Role,
    /// Whether it has received its first CONNACK, and a subscriber its first SUBACK.
    has_started: bool,
    /// For each publisher, the sequence number after the highest one that has arrived.
    next: Vec<u64>,
    last_message: Instant,
    longest_silence: Duration,
}

pub(super) struct Journal {
    /// The last level of the topics of this load.
    pub(super) topic: u32,
    pub(super) auditor: Auditor,
    pub(super) is_publishing: bool,
    /// For each publisher, the number of messages that it has sent.
    pub(super) sent: Vec<u64>,
    /// For each publisher, the number of messages that were acknowledged.
    pub(super) acknowledged: Vec<u64>,
    pub(super) disconnects: Vec<Disconnect>,
    pub(super) failed_connects: usize,
    clients: Vec<Observed>,
}

impl Journal {
    pub(super) fn new(topic: u32, brokers: usize, roles: &[Role]) -> Self {
        let observed = |role: &Role| Observed {
            role: role.clone(),
            has_started: false,
            next: vec![0; brokers],
            last_message: Instant::now(),
            longest_silence: Duration::ZERO,
        };
        Self {
            topic,
            auditor: Auditor::default(),
            is_publishing: false,
            sent: vec![0; brokers],
            acknowledged: vec![0; brokers],
            disconnects: Vec::new(),
            failed_connects: 0,
            clients: roles.iter().map(observed).collect(),
        }
    }

    /// Discards the disconnects and silences so far.
    pub(super) fn begin_measurement(&mut self) {
        self.disconnects.clear();
        self.failed_connects = 0;
        for client in &mut self.clients {
            (client.last_message, client.longest_silence) = (Instant::now(), Duration::ZERO);
        }
    }

    /// The message that the publisher must send: the unacknowledged one, or a new one.
    pub(super) fn next_message(&mut self, publisher: usize) -> Option<(Stream, u64)> {
        let (stream, sequence) = (self.stream(publisher), self.acknowledged[publisher]);
        if !self.is_publishing && sequence == self.sent[publisher] {
            return None;
        }
        self.sent[publisher] = sequence + 1;
        self.auditor.record_sent(stream, sequence);
        Some((stream, sequence))
    }

    pub(super) fn record_acknowledged(&mut self, publisher: usize) {
        self.auditor.record_acknowledged(self.stream(publisher), self.acknowledged[publisher]);
        self.acknowledged[publisher] += 1;
    }

    pub(super) fn record_asked(&mut self, role: &Role) {
        for publisher in (0..self.sent.len()).filter(|_| role.kind.is_audited()) {
            self.auditor.record_asked(role.subscriber(), 1, publisher as u32);
        }
    }

    /// Call this on the SUBACK of a subscriber, and on the CONNACK of a publisher.
    pub(super) fn record_started(&mut self, role: &Role) {
        self.clients[role.index].has_started = true;
        for publisher in (0..self.sent.len()).filter(|_| role.kind.is_audited()) {
            self.auditor.record_subscribed(role.subscriber(), publisher as u32);
        }
    }

    pub(super) fn record_arrived(&mut self, role: &Role, stream: Stream, sequence: u64, qos: u8) {
        if role.kind.is_audited() {
            self.auditor.record_arrived(Arrived { subscriber: role.subscriber(), stream, sequence, qos });
        }
        let client = &mut self.clients[role.index];
        if let Some(next) = client.next.get_mut(stream.publisher as usize).filter(|next| sequence >= **next) {
            *next = sequence + 1;
            client.longest_silence = client.longest_silence.max(client.last_message.elapsed());
            client.last_message = Instant::now();
        }
    }

    pub(super) fn record_disconnect(&mut self, role: &Role, broker: usize, cause: String) {
        // A clean session may miss messages only if its connection is closed.
        if role.kind == Kind::CleanQos1 {
            self.auditor.record_session_ended(role.subscriber());
        }
        self.disconnects.push(Disconnect { home: role.home, broker, kind: role.kind, cause });
    }

    pub(super) fn check_started(&self) -> Result<()> {
        self.check_clients("not connected", |client| client.has_started)
    }

    /// Checks that every subscriber has a message of every publisher that is not among the first `sent`.
    pub(super) fn check_flow(&self, sent: &[u64]) -> Result<()> {
        self.check_clients("no new messages", |client| {
            client.role.kind == Kind::Publisher
                || client.next.iter().zip(sent).all(|(next, sent)| next > sent)
        })
    }

    fn check_clients(&self, problem: &str, is_fine: impl Fn(&Observed) -> bool) -> Result<()> {
        let affected = self.clients.iter().filter(|client| !is_fine(client));
        let affected: Vec<_> = affected.map(|client| (&client.role.client_id, &client.next)).collect();
        ensure!(affected.is_empty(), "{problem}: {affected:?}; sent: {:?}", self.sent);
        Ok(())
    }

    pub(super) fn report(&self) -> Report {
        let sessions = self.clients.iter().filter(|client| client.role.kind == Kind::Persistent);
        let mut silences: Vec<_> = sessions.map(|client| client.longest_silence).collect();
        silences.sort();
        Report {
            verdict: self.auditor.verdict(),
            disconnects: self.disconnects.clone(),
            failed_connects: self.failed_connects,
            silences,
        }
    }

    fn stream(&self, publisher: usize) -> Stream {
        Stream { publisher: publisher as u32, qos: 1, topic: self.topic }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clean_subscriber_may_miss_a_message_only_if_it_is_disconnected() {
        let role = Role { index: 0, client_id: "clean".into(), home: 0, kind: Kind::CleanQos1 };
        let mut journal = Journal::new(0, 1, std::slice::from_ref(&role));
        journal.record_asked(&role);
        journal.record_started(&role);
        journal.is_publishing = true;
        journal.next_message(0).unwrap();
        journal.record_acknowledged(0);

        let while_connected = journal.report();
        journal.record_disconnect(&role, 0, "closed".into());
        let afterwards = journal.report();

        assert!(while_connected.conclude("fault", "time", |_, _| true).is_err());
        assert!(afterwards.conclude("fault", "time", |_, kind| kind == Kind::CleanQos1).is_ok());
        assert!(afterwards.conclude("fault", "time", |_, _| false).is_err());
    }
}
