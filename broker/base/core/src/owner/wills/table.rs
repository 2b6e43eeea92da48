//! Indexes the wills of a partition group by connection and by deadline, and tracks their unstored changes. Writes are
//! generated when a commit starts, so a will that is added and removed during a store outage causes none.

use super::LeftWill;
use crate::attach::{ConnectionEpoch, QueueId, ReceiverId, SessionNumber};
use crate::member::OwnerEpoch;
use crate::owner::effect::{Effect, Outbox};
use crate::partition::{Partition, Partitioning, QueueKind};
use crate::session::in_flight::IncomingPublish;
use crate::state::key::StateKey;
use crate::state::will::{StoredWill, WillDue};
use bytestring::ByteString;
use std::collections::{BTreeMap, BTreeSet};

/// Bytes of the wills that wait for their delay, in all partition groups together.
const WAITING_BYTES_MAX: usize = 128 << 20;
/// About what a will takes besides its texts.
const ENTRY_BYTES: usize = 512;

/// How far a will is. Times are monotonic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    Connected,
    /// Its connection was open under the former owner, and no host has listed it.
    Unlisted {
        at_ms: u64,
    },
    /// Its connection has ended.
    Waiting {
        at_ms: u64,
        due: WillDue,
    },
    /// Its attempt is being stored.
    Marking(IncomingPublish),
    Publishing(IncomingPublish),
    /// Nobody knows how far its attempt has come.
    Searching(IncomingPublish),
}

impl Stage {
    pub(super) fn attempt(self) -> Option<IncomingPublish> {
        match self {
            Self::Marking(attempt) | Self::Publishing(attempt) | Self::Searching(attempt) => Some(attempt),
            Self::Connected | Self::Unlisted { .. } | Self::Waiting { .. } => None,
        }
    }

    fn due(self) -> Option<WillDue> {
        if let Self::Waiting { due, .. } = self { Some(due) } else { None }
    }

    fn at_ms(self) -> Option<u64> {
        if let Self::Unlisted { at_ms } | Self::Waiting { at_ms, .. } = self { Some(at_ms) } else { None }
    }
}

#[derive(Debug)]
struct Entry {
    stored: StoredWill,
    stage: Stage,
    is_durable: bool,
    keys: Keys,
}

/// Which keys of a will the state may have: those of the will itself, its deadline and its attempt.
#[derive(Debug, Clone, Copy)]
struct Keys {
    session: SessionNumber,
    written: [bool; 3],
}

/// Invariant: `clock` has exactly the wills with a deadline, and `clock_bytes` is their size.
#[derive(Debug)]
pub(super) struct Table {
    partitioning: Partitioning,
    entries: BTreeMap<ReceiverId, Box<Entry>>,
    clock: BTreeSet<(u64, ReceiverId)>,
    clock_bytes: usize,
    /// Wills that are gone and still stored.
    removed: BTreeMap<ReceiverId, Keys>,
    changed: BTreeMap<Partition, BTreeSet<ReceiverId>>,
}

impl Table {
    pub(super) fn new(partitioning: Partitioning) -> Self {
        Self {
            partitioning,
            entries: BTreeMap::new(),
            clock: BTreeSet::new(),
            clock_bytes: 0,
            removed: BTreeMap::new(),
            changed: BTreeMap::new(),
        }
    }

    pub(super) fn stage(&self, of: &ReceiverId) -> Option<Stage> {
        Some(self.entries.get(of)?.stage)
    }

    pub(super) fn stored(&self, of: &ReceiverId) -> Option<&StoredWill> {
        Some(&self.entries.get(of)?.stored)
    }

    pub(super) fn all(&self) -> Vec<ReceiverId> {
        self.entries.keys().cloned().collect()
    }

    pub(super) fn of_client(&self, client_id: &ByteString) -> Vec<(ReceiverId, Stage)> {
        let lowest = ReceiverId {
            client_id: client_id.clone(),
            connection: ConnectionEpoch { owner: OwnerEpoch(0), counter: 0 },
        };
        let own = self.entries.range(lowest..).take_while(|(of, _)| of.client_id == *client_id);
        own.map(|(of, entry)| (of.clone(), entry.stage)).collect()
    }

    pub(super) fn next_due(&self) -> Option<(u64, &ReceiverId)> {
        self.clock.first().map(|(at_ms, of)| (*at_ms, of))
    }

    pub(super) fn is_clock_full(&self) -> bool {
        self.clock_bytes >= WAITING_BYTES_MAX / usize::from(self.partitioning.group_count())
    }

    /// Adds the will of an open connection.
    pub(super) fn insert(
        &mut self,
        of: &ReceiverId,
        session: SessionNumber,
        stored: StoredWill,
        is_durable: bool,
        outbox: &mut Outbox,
    ) {
        let keys = self.removed.remove(of).unwrap_or(Keys { session, written: [false; 3] });
        self.entries
            .insert(of.clone(), Box::new(Entry { stored, stage: Stage::Connected, is_durable, keys }));
        if is_durable {
            self.note_changed(of, outbox);
        }
    }

    /// A former owner may have stored the will.
    pub(super) fn presume_written(&mut self, of: &ReceiverId) {
        if let Some(entry) = self.entries.get_mut(of) {
            entry.keys.written[0] = entry.is_durable;
        }
    }

    /// Adds a stored will, as if its connection were open. `None` if its host has spoken of it since.
    pub(super) fn restore(&mut self, left: LeftWill) -> Option<ReceiverId> {
        let LeftWill { session, connection, stored, due, attempt } = left;
        let keys = Keys { session: session.number, written: [true, due.is_some(), attempt.is_some()] };
        let of = ReceiverId { client_id: session.name, connection };
        if let Some(known) =
            self.entries.get_mut(&of).map(|entry| &mut entry.keys).or(self.removed.get_mut(&of))
        {
            *known = keys;
            return None;
        }
        self.entries
            .insert(of.clone(), Box::new(Entry { stored, stage: Stage::Connected, is_durable: true, keys }));
        Some(of)
    }

    pub(super) fn set(&mut self, of: &ReceiverId, stage: Stage, outbox: &mut Outbox) {
        let Some(entry) = self.entries.get_mut(of) else { return };
        let former = std::mem::replace(&mut entry.stage, stage);
        let bytes = ENTRY_BYTES + of.client_id.len() + entry.stored.will.held_bytes();
        if let Some(at_ms) = former.at_ms() {
            self.clock.remove(&(at_ms, of.clone()));
            self.clock_bytes -= bytes;
        }
        if let Some(at_ms) = stage.at_ms() {
            self.clock.insert((at_ms, of.clone()));
            self.clock_bytes += bytes;
        }
        if entry.is_durable && (former.due(), former.attempt()) != (stage.due(), stage.attempt()) {
            self.note_changed(of, outbox);
        }
    }

    pub(super) fn remove(&mut self, of: &ReceiverId, outbox: &mut Outbox) {
        self.set(of, Stage::Connected, outbox);
        let Some(entry) = self.entries.remove(of) else { return };
        if entry.keys.written.contains(&true) {
            self.removed.insert(of.clone(), entry.keys);
            self.note_changed(of, outbox);
        } else {
            self.changed_beside(of).remove(of);
        }
    }

    fn note_changed(&mut self, of: &ReceiverId, outbox: &mut Outbox) {
        self.changed_beside(of).insert(of.clone());
        outbox.push(Effect::StoreSoon);
    }

    fn changed_beside(&mut self, of: &ReceiverId) -> &mut BTreeSet<ReceiverId> {
        self.changed.entry(self.partitioning.partition_of(QueueKind::Session, &of.client_id)).or_default()
    }

    pub(super) fn store(&mut self, partition: Partition, outbox: &mut Outbox) {
        for of in self.changed.remove(&partition).unwrap_or_default() {
            let mut removed = self.removed.remove(&of);
            let (keys, values) = match (self.entries.get_mut(&of), &mut removed) {
                (Some(entry), _) => {
                    let (due, attempt) = (
                        entry.stage.due().map(|due| due.encode()),
                        entry.stage.attempt().map(|attempt| attempt.encode()),
                    );
                    (&mut entry.keys, [Some(entry.stored.encode()), due, attempt])
                }
                (None, Some(keys)) => (keys, [None, None, None]),
                (None, None) => continue,
            };
            let (session, connection) = (
                QueueId { kind: QueueKind::Session, name: of.client_id, number: keys.session },
                of.connection,
            );
            let names = [
                StateKey::Will { session: session.clone(), connection },
                StateKey::WillDue { session: session.clone(), connection },
                StateKey::WillAttempt { session, connection },
            ];
            for ((key, value), is_written) in names.into_iter().zip(values).zip(&mut keys.written) {
                if std::mem::replace(is_written, value.is_some()) || value.is_some() {
                    outbox.write(partition, key, value);
                }
            }
        }
    }
}
