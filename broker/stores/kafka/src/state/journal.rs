//! Decides whether a commit is a journal record or a checkpoint, and whether an offset confirms a record. Pure.
//!
//! A journal record is a plain record, so Kafka does not fence it. A checkpoint is a transaction. See
//! `docs/decisions/0052-commit-state-with-one-journal-record.md`.

mod format;
mod keys;
mod replay;

pub(super) use format::Record;
pub(super) use replay::{Replay, Scan};

use super::stamp::stamped_key;
use bytes::Bytes;
use format::{CHECKPOINT_KEY, Checkpoint, CommitId, RecordKey};
use keys::Keys;
use std::collections::{BTreeMap, BTreeSet};
use tidemill_core::partition::Partition;
use tidemill_core::state::key::StateKey;
use tidemill_store::state::StateWrite;

/// A commit that would exceed one of these limits is a checkpoint. They limit the work of the next owner.
const RECORDS_MAX: usize = 1_024;
const KEYS_MAX: usize = 4_096;
const BYTES_MAX: usize = 2 << 20;
/// A larger commit is a checkpoint, because it would delay other groups on the shared connection.
const RECORD_BYTES_MAX: usize = 128 << 10;

/// Starts the key of a tombstone at which a scan ends. It forces a checkpoint, and sorts after all entries.
pub(super) const SCAN_MARKER: &[u8] = b"\xffscan";

/// The last value of each changed key.
type Changes = BTreeMap<(Partition, Bytes), Option<Bytes>>;

/// The keys of QoS 2 exchanges that may have a value in the topic. A session uses up to 65,535 such keys. Most exchanges
/// start and end between two checkpoints, and then need no tombstone.
type Exchanges = BTreeSet<(Partition, Bytes)>;

/// The journal of one owner of a partition group.
pub(super) struct Journal {
    last: CommitId,
    /// The changes since the last committed checkpoint.
    changes: Changes,
    /// The records that the next checkpoint deletes.
    records: Vec<RecordKey>,
    keys: Keys,
    /// The slot of the last record, while Kafka may still store a copy of it.
    unsettled_slot: Option<u16>,
    exchanges: Exchanges,
    bytes: usize,
    /// The keys that no checkpoint of this owner has written with a stamp. A journal record has no stamp.
    unstamped: Vec<(Partition, Bytes)>,
    /// False before the first checkpoint, and while the result of a write is unknown.
    is_confirmed: bool,
    /// The control record of the last checkpoint has not been seen in the offsets.
    expects_control_record: bool,
}

/// What the offset of a journal record proves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The record precedes the marker of any successor.
    Committed,
    /// Only a checkpoint can confirm the commit.
    Unconfirmed,
    /// The partition was truncated.
    Lost,
}

impl Journal {
    /// Continues after a load. `owner` is a random number.
    pub(super) fn new(replay: Replay, owner: u64) -> Self {
        let Replay { partitions, changes, records, keys, exchanges, .. } = replay;
        Self {
            last: CommitId { partitions, owner, sequence: 0 },
            changes,
            records,
            keys: keys.unwrap_or(Keys { series: owner, retired: BTreeMap::new() }),
            unsettled_slot: None,
            exchanges,
            bytes: 0,
            unstamped: partitions.iter().map(|partition| (partition, stamped_key(partition))).collect(),
            is_confirmed: false,
            expects_control_record: false,
        }
    }

    /// The partition of the journal records.
    pub(super) fn partition(&self) -> Partition {
        self.last.partitions.first()
    }

    /// The record for a commit, or `None` if the commit must be a checkpoint. `known_to` is the owner's last offset in
    /// [`Self::partition`].
    pub(super) fn record(&mut self, writes: &[StateWrite], known_to: i64) -> Option<Record> {
        let size = |write: &StateWrite| write.key.len() + write.value.as_ref().map_or(0, Bytes::len);
        let bytes: usize = writes.iter().map(size).sum();
        let fits = bytes <= RECORD_BYTES_MAX
            && self.bytes + bytes <= BYTES_MAX
            && self.changes.len() + writes.len() <= KEYS_MAX
            && self.records.len() < RECORDS_MAX;
        let needs_stamp = |write: &StateWrite| self.unstamped.iter().any(|(_, key)| *key == write.key);
        let ends_scan = writes.last().is_some_and(|write| write.key.starts_with(SCAN_MARKER));
        if !self.is_confirmed || !fits || ends_scan || writes.iter().any(needs_stamp) {
            return None;
        }
        self.begin(writes);
        self.bytes += bytes;
        let slot = self.records.len() as u16;
        let key = self.keys.of(self.last.partitions, slot);
        self.records.push(key);
        self.unsettled_slot = Some(slot);
        Some(Record::encode(key, self.last, known_to, writes))
    }

    /// Takes the offset of the last record. The caller must know that Kafka can store no second copy of it.
    ///
    /// A successor writes two markers and loads up to the second one. One skipped offset therefore cannot hide it.
    pub(super) fn confirm(&mut self, offset: i64, known_to: i64) -> Verdict {
        self.unsettled_slot = None;
        match offset - known_to {
            ..=0 => return Verdict::Lost,
            1 => {}
            2 if self.expects_control_record => self.expects_control_record = false,
            _ => return Verdict::Unconfirmed,
        }
        self.is_confirmed = true;
        Verdict::Committed
    }

    /// The records of a transaction that commits `writes` and replaces the journal.
    pub(super) fn checkpoint(&mut self, writes: &[StateWrite]) -> Vec<StateWrite> {
        self.begin(writes);
        self.unstamped.retain(|key| !self.changes.contains_key(key));
        if let Some(slot) = self.unsettled_slot.take() {
            self.keys.retire(slot);
        }
        self.changes.retain(|key, value| {
            value.is_some() || !StateKey::is_of_exchange(&key.1) || self.exchanges.contains(key)
        });
        let entries =
            self.changes.iter().map(|((partition, key), value)| (*partition, key.clone(), value.clone()));
        let value = Checkpoint::encode(self.last, &self.keys);
        let id = |partition| (partition, Bytes::from_static(CHECKPOINT_KEY), Some(value.clone()));
        let tombstones = self.records.iter().map(|record| (record.partitions.first(), record.encode(), None));
        let all = entries.chain(self.last.partitions.iter().map(id)).chain(tombstones);
        let all: Vec<_> = all.map(|(partition, key, value)| StateWrite { partition, key, value }).collect();
        // Kafka may store these keys even if the result of the transaction is unknown.
        let started =
            all.iter().filter(|write| write.value.is_some() && StateKey::is_of_exchange(&write.key));
        self.exchanges.extend(started.map(|write| (write.partition, write.key.clone())));
        all
    }

    /// Kafka has committed the last checkpoint.
    pub(super) fn confirm_checkpoint(&mut self) {
        self.exchanges.retain(|key| self.changes.get(key) != Some(&None));
        self.changes.clear();
        self.records.clear();
        self.bytes = 0;
        self.is_confirmed = true;
        self.expects_control_record = true;
    }

    /// A checkpoint also takes a sequence number, so a load stops at a lost checkpoint.
    fn begin(&mut self, writes: &[StateWrite]) {
        self.is_confirmed = false;
        self.last.sequence += 1;
        let change = |write: &StateWrite| ((write.partition, write.key.clone()), write.value.clone());
        self.changes.extend(writes.iter().map(change));
    }
}

#[cfg(test)]
mod schedules;
#[cfg(test)]
mod tests;
