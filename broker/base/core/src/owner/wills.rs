//! Publishes wills. This is the owner's task, because only the owner sees a reconnect at another broker. The host only
//! reports how the connection closed.
//!
//! In a cluster, a will that produces a record is published like a QoS 2 message. Its attempt is stored first, and the
//! next owner fences and searches for unfinished attempts. A CONNECT of the client waits meanwhile, so that an
//! "offline" will never arrives after the next "online" message. A standalone broker keeps this order without these
//! steps.

mod table;

use super::effect::{AfterCommit, Effect, Outbox};
use crate::attach::{AttachRequest, ConnectionEpoch, QueueId, ReceiverId, SessionNumber, WillOutcome};
use crate::packet::{QoS, Will};
use crate::partition::{Partition, Partitioning};
use crate::session::in_flight::{Found, IncomingPublish};
use crate::state::will::{StoredWill, WillDue, is_stored};
use crate::time::Now;
use bytestring::ByteString;
use std::collections::{BTreeMap, BTreeSet};
use table::{Stage, Table};

/// The shortest delay of a will whose client was not at fault, so that one that reconnects is not declared dead.
const GRACE_MS: u64 = 30_000;
/// How long a CONNECT waits for a will whose attempt cannot be stored. Then the will is called off: clean sessions are served
/// without the log.
const MARK_WAIT_MS: u64 = 2_000;
/// Wills whose attempts wait to be stored; further ones are dropped.
const UNMARKED_MAX: usize = 100_000;
/// Wills that are begun in one pass.
const DUE_MAX: usize = 4_096;

/// A will that an earlier owner of the group has stored.
#[derive(Debug)]
pub(super) struct LeftWill {
    pub(super) session: QueueId,
    pub(super) connection: ConnectionEpoch,
    pub(super) stored: StoredWill,
    /// When it is due; `None` if no end of its connection was stored.
    pub(super) due: Option<WillDue>,
    /// It was being published.
    pub(super) attempt: Option<IncomingPublish>,
}

/// A will to publish now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DueWill {
    /// Its connection.
    pub of: ReceiverId,
    pub will: Will,
    /// `None` if the owner does not wait for the outcome.
    pub attempt: Option<IncomingPublish>,
}

/// The outcome of an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WillPublished {
    /// It is in the log, or can never be.
    Over,
    /// Some of its records may be missing.
    Unknown,
}

/// The wills of one partition group.
#[derive(Debug)]
pub(super) struct Wills {
    table: Table,
    has_peers: bool,
    /// Whether attempts are stored first.
    marks: bool,
    last_attempt_id: u128,
    /// Attempts for which no commit is awaited yet. One is awaited at a time.
    unmarked: BTreeSet<ReceiverId>,
    awaits_commit: bool,
    /// Clients whose attach waits for a will, with the monotonic time since when.
    awaited: BTreeMap<ByteString, u64>,
    /// Those of them whose will has ended.
    released: Vec<ByteString>,
    /// Connections that closed while the group had no owner, with the session expiry of their DISCONNECT. Only the state
    /// has their wills, so they wait here until it is loaded.
    pub(super) reported: BTreeMap<ByteString, (ConnectionEpoch, Option<u32>)>,
}

impl Wills {
    /// `seed` makes the ids of attempts differ from those of all others.
    pub(super) fn new(partitioning: Partitioning, has_peers: bool, seed: u64) -> Self {
        Self {
            table: Table::new(partitioning),
            has_peers,
            marks: has_peers,
            last_attempt_id: u128::from(seed) << 64,
            unmarked: BTreeSet::new(),
            awaits_commit: false,
            awaited: BTreeMap::new(),
            released: Vec::new(),
            reported: BTreeMap::new(),
        }
    }

    /// A connection is granted: its will is stored with the attach, or soon after.
    pub(super) fn add(
        &mut self,
        request: &AttachRequest,
        session: SessionNumber,
        connection: ConnectionEpoch,
        outbox: &mut Outbox,
    ) {
        let Some(will) = request.will.as_deref() else { return };
        let of = ReceiverId { client_id: request.client_id.clone(), connection };
        let stored = StoredWill { session_expiry_secs: request.lifetime.expiry_secs(), will: will.clone() };
        self.table.insert(&of, session, stored, self.has_peers || is_stored(will, request.lifetime), outbox);
    }

    /// A connection goes on with this owner, however late its host says so.
    pub(super) fn adopt(
        &mut self,
        request: &AttachRequest,
        session: SessionNumber,
        first: ConnectionEpoch,
        outbox: &mut Outbox,
    ) {
        let of = ReceiverId { client_id: request.client_id.clone(), connection: first };
        for (older, stage) in self.table.of_client(&of.client_id) {
            if older < of && stage.attempt().is_none() {
                self.end(&older, outbox);
            }
        }
        match self.table.stage(&of) {
            Some(Stage::Unlisted { .. }) => self.table.set(&of, Stage::Connected, outbox),
            // Its end has overtaken the host's list.
            Some(_) => {}
            None => {
                self.add(request, session, first, outbox);
                self.table.presume_written(&of);
            }
        }
    }

    /// Takes a will of an earlier owner. `is_back`: the client has a connection, because clean sessions do not wait for the
    /// state.
    pub(super) fn restore(&mut self, left: LeftWill, is_back: bool, now: Now, outbox: &mut Outbox) {
        let (due, attempt, delay_ms) = (left.due, left.attempt, delay_ms(&left.stored, None));
        let Some(of) = self.table.restore(left) else { return };
        match (attempt.filter(|_| self.marks), due) {
            (Some(attempt), _) => self.search(&of, attempt, outbox),
            (None, Some(due)) if is_back && !due.is_brokers_own && !self.has_peers => {
                self.begin(&of, now, outbox)
            }
            (None, _) if is_back => self.end(&of, outbox),
            (None, Some(due)) => {
                // The former owner had another clock.
                let least_ms = if self.has_peers { GRACE_MS } else { 0 };
                let at_ms =
                    now.monotonic_ms.saturating_add(due.at_ms.saturating_sub(now.unix_ms).max(least_ms));
                self.table.set(&of, Stage::Waiting { at_ms, due }, outbox);
            }
            (None, None) => self.table.set(
                &of,
                Stage::Unlisted { at_ms: now.monotonic_ms + delay_ms.max(GRACE_MS) },
                outbox,
            ),
        }
    }

    /// A connection has ended; only the first report counts. `expiry_secs` is that of its DISCONNECT.
    pub(super) fn handle_end(
        &mut self,
        of: &ReceiverId,
        outcome: WillOutcome,
        expiry_secs: Option<u32>,
        now: Now,
        outbox: &mut Outbox,
    ) {
        let (Some(Stage::Connected | Stage::Unlisted { .. }), Some(stored)) =
            (self.table.stage(of), self.table.stored(of))
        else {
            return;
        };
        let in_ms = match outcome {
            WillOutcome::Absent | WillOutcome::Over => return self.end(of, outbox),
            WillOutcome::Due => delay_ms(stored, expiry_secs),
            WillOutcome::DueUnlessBack => delay_ms(stored, expiry_secs).max(GRACE_MS),
        };
        // Clients choose their delays. The grace is short, and for wills that were in memory anyway.
        let is_grace = outcome == WillOutcome::DueUnlessBack && in_ms == GRACE_MS;
        if in_ms == 0 || !is_grace && self.table.is_clock_full() {
            return self.begin(of, now, outbox);
        }
        let due = WillDue {
            at_ms: now.unix_ms.saturating_add(in_ms),
            is_brokers_own: outcome == WillOutcome::DueUnlessBack,
        };
        self.table.set(of, Stage::Waiting { at_ms: now.monotonic_ms + in_ms, due }, outbox);
    }

    /// Handles the reported ends. The stored wills must be restored.
    pub(super) fn begin_reported(&mut self, now: Now, outbox: &mut Outbox) {
        for (client_id, (connection, expiry_secs)) in std::mem::take(&mut self.reported) {
            self.released.extend(self.awaited.remove_entry(&client_id).map(|(client_id, _)| client_id));
            self.handle_end(
                &ReceiverId { client_id, connection },
                WillOutcome::Due,
                expiry_secs,
                now,
                outbox,
            );
        }
    }

    /// The client is back: a waiting will is called off, unless the client ends its session with a clean start. If the broker
    /// closed the connection, a clean start says nothing, because a client with a clean session always uses it.
    ///
    /// False if the attach has to wait until [`Self::take_awaited`] names the client.
    pub(super) fn handle_return(
        &mut self,
        client_id: &ByteString,
        clean_start: bool,
        now: Now,
        outbox: &mut Outbox,
    ) -> bool {
        for (of, stage) in self.table.of_client(client_id) {
            match stage {
                Stage::Waiting { due, .. } if clean_start && !due.is_brokers_own => {
                    self.begin(&of, now, outbox)
                }
                Stage::Connected | Stage::Unlisted { .. } | Stage::Waiting { .. } => self.end(&of, outbox),
                Stage::Marking(_) | Stage::Publishing(_) | Stage::Searching(_) => {}
            }
        }
        let is_over = self.table.of_client(client_id).is_empty() && !self.reported.contains_key(client_id);
        if !is_over {
            self.awaited.insert(client_id.clone(), now.monotonic_ms);
        }
        is_over
    }

    /// The clients whose attaches may try again.
    pub(super) fn take_awaited(&mut self) -> Vec<ByteString> {
        std::mem::take(&mut self.released)
    }

    /// Monotonic time at which the next will is due.
    pub(super) fn next_due_ms(&self) -> Option<u64> {
        self.table.next_due().map(|(at_ms, _)| at_ms)
    }

    /// Begins the wills that are due. Unless `has_heard_all`, a host that is cut off may have the unlisted connections.
    pub(super) fn handle_timeout(&mut self, has_heard_all: bool, now: Now, outbox: &mut Outbox) {
        for _ in 0..DUE_MAX {
            let Some((_, of)) = self.table.next_due().filter(|(at_ms, _)| *at_ms <= now.monotonic_ms) else {
                break;
            };
            let of = of.clone();
            if !has_heard_all && matches!(self.table.stage(&of), Some(Stage::Unlisted { .. })) {
                self.table.set(&of, Stage::Unlisted { at_ms: now.monotonic_ms + GRACE_MS }, outbox);
            } else {
                self.begin(&of, now, outbox);
            }
        }
        let overdue =
            self.awaited.iter().filter(|(_, since_ms)| **since_ms + MARK_WAIT_MS <= now.monotonic_ms);
        let overdue: Vec<_> = overdue.map(|(client_id, _)| client_id.clone()).collect();
        for client_id in overdue.iter().filter(|client_id| self.reported.remove(*client_id).is_some()) {
            self.released.extend(self.awaited.remove_entry(client_id).map(|(client_id, _)| client_id));
        }
        for (of, stage) in
            overdue.iter().flat_map(|client_id| self.table.of_client(client_id)).collect::<Vec<_>>()
        {
            if matches!(stage, Stage::Marking(attempt) if attempt.attempt_id == attempt.unique_id) {
                self.end(&of, outbox);
            }
        }
    }

    fn begin(&mut self, of: &ReceiverId, now: Now, outbox: &mut Outbox) {
        let leaves_record = self
            .table
            .stored(of)
            .is_some_and(|stored| stored.will.retain || stored.will.qos > QoS::AtMostOnce);
        if !self.marks || !leaves_record {
            self.publish(of, None, outbox);
            self.end(of, outbox);
        } else if self.unmarked.len() < UNMARKED_MAX {
            self.last_attempt_id += 1;
            self.mark(of, IncomingPublish::new(self.last_attempt_id, now.unix_ms), outbox);
        } else {
            outbox.push(Effect::WillDropped(of.client_id.clone()));
            self.end(of, outbox);
        }
    }

    fn mark(&mut self, of: &ReceiverId, attempt: IncomingPublish, outbox: &mut Outbox) {
        self.table.set(of, Stage::Marking(attempt), outbox);
        self.unmarked.insert(of.clone());
        self.await_commit(outbox);
    }

    fn await_commit(&mut self, outbox: &mut Outbox) {
        if !self.awaits_commit && !self.unmarked.is_empty() {
            self.awaits_commit = true;
            let marked = std::mem::take(&mut self.unmarked).into_iter().collect();
            outbox.push(Effect::AwaitCommit(AfterCommit::Wills(marked)));
        }
    }

    /// The attempts of these wills are stored.
    pub(super) fn handle_marked(&mut self, marked: &[ReceiverId], outbox: &mut Outbox) {
        for of in marked {
            if let Some(Stage::Marking(attempt)) = self.table.stage(of) {
                self.unmarked.remove(of);
                self.table.set(of, Stage::Publishing(attempt), outbox);
                self.publish(of, Some(attempt), outbox);
            }
        }
        self.awaits_commit = false;
        self.await_commit(outbox);
    }

    /// Nothing can be stored: wills are published all the same.
    pub(super) fn handle_damaged(&mut self, outbox: &mut Outbox) {
        self.marks = false;
        self.handle_marked(&self.table.all(), outbox);
    }

    fn publish(&self, of: &ReceiverId, attempt: Option<IncomingPublish>, outbox: &mut Outbox) {
        if let Some(stored) = self.table.stored(of) {
            outbox.push(Effect::PublishWill(Box::new(DueWill {
                of: of.clone(),
                will: stored.will.clone(),
                attempt,
            })));
        }
    }

    pub(super) fn handle_published(&mut self, of: &ReceiverId, outcome: WillPublished, outbox: &mut Outbox) {
        let Some(Stage::Publishing(attempt)) = self.table.stage(of) else { return };
        match outcome {
            WillPublished::Unknown if self.marks => self.search(of, attempt, outbox),
            WillPublished::Over | WillPublished::Unknown => self.end(of, outbox),
        }
    }

    fn search(&mut self, of: &ReceiverId, attempt: IncomingPublish, outbox: &mut Outbox) {
        self.table.set(of, Stage::Searching(attempt), outbox);
        outbox.push(Effect::Search { client_id: of.client_id.clone(), attempts: vec![attempt] });
    }

    /// Publishes to the places that an attempt has not reached, unless the client `is_back`.
    pub(super) fn handle_searched(
        &mut self,
        client_id: &ByteString,
        found: &BTreeMap<u128, Found>,
        is_back: bool,
        now: Now,
        outbox: &mut Outbox,
    ) {
        for (of, stage) in self.table.of_client(client_id) {
            let Stage::Searching(attempt) = stage else { continue };
            let Some(found) = found.get(&attempt.attempt_id) else { continue };
            if is_back {
                self.end(&of, outbox);
            } else {
                self.last_attempt_id += 1;
                self.mark(&of, attempt.searched(*found).again(self.last_attempt_id, now.unix_ms), outbox);
            }
        }
    }

    fn end(&mut self, of: &ReceiverId, outbox: &mut Outbox) {
        self.table.remove(of, outbox);
        self.unmarked.remove(of);
        self.released.extend(self.awaited.remove_entry(&of.client_id).map(|(client_id, _)| client_id));
    }

    /// Writes what has changed in a partition.
    pub(super) fn store(&mut self, partition: Partition, outbox: &mut Outbox) {
        self.table.store(partition, outbox);
    }
}

/// A will is due after its delay or at the end of the session, whichever is first.
fn delay_ms(stored: &StoredWill, expiry_secs: Option<u32>) -> u64 {
    u64::from(stored.will.delay_secs.min(expiry_secs.unwrap_or(stored.session_expiry_secs))) * 1_000
}
