//! A model of two partitions of the state topic, and of their consumer.

use crate::state::journal::{Replay, Scan};
use crate::state::marker;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use tidemill_core::partition::Partition;
use tidemill_store::state::StateWrite;

pub(super) const GROUP: [Partition; 2] = [Partition(0), Partition(1)];

pub(super) type Entries = BTreeMap<(Partition, Bytes), Bytes>;

#[derive(Default)]
pub(super) struct Topic {
    /// `None` is a control record, an aborted record or a compacted record.
    pub(super) logs: [Vec<Option<StateWrite>>; 2],
    /// The offsets at which each partition can be truncated: between writes, and after the compacted range.
    pub(super) boundaries: [Vec<usize>; 2],
    /// False for a service whose transactions take no offset of their own.
    pub(super) has_control_records: bool,
    pub(super) is_transaction_pending: bool,
    pub(super) producer_epoch: u32,
}

impl Topic {
    pub(super) fn last_offset(&self, partition: usize) -> i64 {
        self.logs[partition].len() as i64 - 1
    }

    pub(super) fn append(&mut self, writes: &[StateWrite], is_visible: bool) {
        (0..2).for_each(|partition| self.boundaries[partition].push(self.logs[partition].len()));
        for write in writes {
            self.logs[usize::from(write.partition.0)].push(is_visible.then(|| write.clone()));
        }
    }

    pub(super) fn transact(&mut self, writes: &[StateWrite], commits: bool) {
        self.write_control_records();
        self.append(writes, commits);
        self.is_transaction_pending = true;
    }

    pub(super) fn write_control_records(&mut self) {
        if std::mem::take(&mut self.is_transaction_pending) && self.has_control_records {
            self.logs.iter_mut().for_each(|log| log.push(None));
        }
    }

    pub(super) fn compact(&mut self, partition: usize) {
        let mut seen = BTreeSet::new();
        for slot in self.logs[partition].iter_mut().rev() {
            slot.take_if(|write| !seen.insert(write.key.clone()));
        }
        self.boundaries[partition].clear();
    }

    pub(super) fn read(&self, partition: usize, from: i64) -> impl Iterator<Item = (i64, &StateWrite)> {
        let slots = (0..).zip(&self.logs[partition]).skip(from as usize);
        slots.filter_map(|(offset, slot)| Some((offset, slot.as_ref()?)))
    }
}

#[derive(Default)]
pub(super) struct Reader {
    pub(super) next: [i64; 2],
    pub(super) ignores_markers: bool,
    pub(super) entries: Entries,
    pub(super) scans: BTreeMap<Partition, Scan>,
}

impl Reader {
    pub(super) fn read(&mut self, topic: &Topic, partition: usize, end: i64) {
        let scan = self.scans.entry(GROUP[partition]).or_default();
        for (offset, write) in
            topic.read(partition, self.next[partition]).take_while(|(offset, _)| *offset < end)
        {
            let is_ignored = self.ignores_markers && marker::owner_since(&write.key, offset).is_some();
            if !is_ignored && !scan.take(offset, &write.key, write.value.as_deref(), 0) {
                set(&mut self.entries, (write.partition, write.key.clone()), write.value.clone());
            }
        }
        self.next[partition] = end;
    }

    pub(super) fn finish(&mut self, partitions: &[Partition]) -> Replay {
        let replay = Replay::of(partitions, &self.scans).unwrap();
        replay.changes.clone().into_iter().for_each(|(key, value)| set(&mut self.entries, key, value));
        replay
    }
}

pub(super) fn set(entries: &mut Entries, key: (Partition, Bytes), value: Option<Bytes>) {
    match value {
        Some(value) => entries.insert(key, value),
        None => entries.remove(&key),
    };
}
