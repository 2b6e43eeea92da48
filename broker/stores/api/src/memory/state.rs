//! The state of the memory log.

use super::Inner;
use super::faults::UnknownCommit;
use super::store::now_ms;
use crate::ReadError;
use crate::queue_index::{BLOCKS_BYTES_MAX, Index, IndexWrite};
use crate::state::{
    Commit, CommitOutcome, OpenError, OpenedGroup, PreparedState, StateEntry, StateScan, StateWrite,
    StateWriter,
};
use bytes::Bytes;
use futures::future::BoxFuture;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidemill_core::partition::{Offset, Partition, PartitionGroup};
use tidemill_core::queue::queue_index::Block;

impl Inner {
    /// Fences and loads in one step under the storage's lock.
    pub(super) fn open_state(
        self: Arc<Self>,
        group: PartitionGroup,
        partitions: &[Partition],
    ) -> Result<OpenedGroup, OpenError> {
        let unavailable = |reason: &str| OpenError::Unavailable { group: group.0, reason: reason.to_owned() };
        if *self.closed.borrow() {
            return Err(unavailable("the message log is closed"));
        }
        if self.faults.is_unreadable() {
            return Err(unavailable("injected"));
        }
        let mut groups = self.store.groups.lock();
        let state = groups.entry(group).or_default();
        state.generation += 1;
        let generation = state.generation;
        let entries = state
            .entries
            .iter()
            .filter(|((partition, _), _)| partitions.contains(partition))
            .map(|((partition, key), value)| StateEntry {
                partition: *partition,
                key: key.clone(),
                value: value.clone(),
            })
            .collect();
        let stored_ms = state.stored_ms.clone();
        drop(groups);
        let writer = Box::new(MemoryWriter { inner: self, group, generation });
        Ok(OpenedGroup { entries, stored_ms, of_other_log: Vec::new(), writer })
    }

    pub(super) fn prepare_state(
        self: Arc<Self>,
        group: PartitionGroup,
        partitions: Vec<Partition>,
    ) -> Box<dyn PreparedState> {
        Box::new(MemoryPrepared { inner: self, group, partitions, returned: BTreeMap::new() })
    }
}

type Entries = BTreeMap<(Partition, Bytes), Bytes>;

struct MemoryPrepared {
    inner: Arc<Inner>,
    group: PartitionGroup,
    partitions: Vec<Partition>,
    /// The state after all changes that were returned.
    returned: Entries,
}

impl MemoryPrepared {
    fn changes_to(&mut self, entries: Entries) -> Vec<StateWrite> {
        let deleted = self.returned.keys().filter(|key| !entries.contains_key(key)).map(|key| (key, None));
        let changed = entries.iter().filter(|(key, value)| self.returned.get(key) != Some(value));
        let changes = deleted
            .chain(changed.map(|(key, value)| (key, Some(value.clone()))))
            .map(|((partition, key), value)| StateWrite { partition: *partition, key: key.clone(), value })
            .collect();
        self.returned = entries;
        changes
    }
}

impl PreparedState for MemoryPrepared {
    fn read(&mut self) -> BoxFuture<'_, Result<Vec<StateWrite>, OpenError>> {
        Box::pin(async move {
            if self.inner.faults.is_unreadable() {
                return Err(OpenError::Unavailable { group: self.group.0, reason: "injected".to_owned() });
            }
            let groups = self.inner.store.groups.lock();
            let entries = groups.get(&self.group).into_iter().flat_map(|state| &state.entries);
            let entries = entries
                .filter(|((partition, _), _)| self.partitions.contains(partition))
                .map(|(key, value)| (key.clone(), value.clone()))
                .collect();
            drop(groups);
            Ok(self.changes_to(entries))
        })
    }

    fn open(mut self: Box<Self>) -> BoxFuture<'static, Result<(Vec<StateWrite>, OpenedGroup), OpenError>> {
        Box::pin(async move {
            let mut opened = Arc::clone(&self.inner).open_state(self.group, &self.partitions)?;
            let entries = opened.entries.drain(..).map(|entry| ((entry.partition, entry.key), entry.value));
            Ok((self.changes_to(entries.collect()), opened))
        })
    }
}

struct MemoryWriter {
    inner: Arc<Inner>,
    group: PartitionGroup,
    generation: u64,
}

impl MemoryWriter {
    fn commit_now(&self, commit: Commit) -> CommitOutcome {
        let unknown = self.inner.faults.take_next_commit();
        if *self.inner.closed.borrow() || unknown == Some(UnknownCommit::Lost) {
            return CommitOutcome::Unknown;
        }
        let mut groups = self.inner.store.groups.lock();
        let state = groups.entry(self.group).or_default();
        if state.generation != self.generation || self.has_lost_state() {
            return CommitOutcome::Fenced;
        }
        for StateWrite { partition, key, value } in commit.writes {
            if let Some(value) = value {
                state.entries.insert((partition, key), value);
                state.stored_ms.insert(partition, now_ms());
            } else {
                state.entries.remove(&(partition, key));
            }
        }
        for write in commit.index {
            match write {
                IndexWrite::Block { partition, block } => {
                    state.index.insert((partition, block.first), block);
                }
                IndexWrite::Trim { partition, floor } => {
                    state.index.retain(|(of, _), block| *of != partition || block.end > floor);
                }
                IndexWrite::Clear { partition } => state.index.retain(|(of, _), _| *of != partition),
            }
        }
        if unknown.is_some() { CommitOutcome::Unknown } else { CommitOutcome::Committed }
    }
}

impl StateWriter for MemoryWriter {
    fn commit(&mut self, commit: Commit) -> BoxFuture<'_, CommitOutcome> {
        Box::pin(async move { self.commit_now(commit) })
    }

    fn scan(&mut self) -> Option<StateScan> {
        let (inner, group) = (Arc::clone(&self.inner), self.group);
        Some(Box::pin(async move {
            let entries = inner.store.groups.lock().entry(group).or_default().entries.clone();
            Ok(entries
                .into_iter()
                .map(|((partition, key), value)| StateEntry { partition, key, value })
                .collect())
        }))
    }

    fn has_lost_state(&self) -> bool {
        self.inner.faults.has_lost_state()
    }
}

impl Index for Inner {
    fn blocks(
        self: Arc<Self>,
        partition: Partition,
        from: Offset,
    ) -> BoxFuture<'static, Result<Vec<Block>, ReadError>> {
        let groups = self.store.groups.lock();
        let group = groups.get(&self.store.partitioning().group_of(partition));
        let blocks = group.into_iter().flat_map(|group| &group.index);
        let mut bytes = 0;
        let blocks = blocks
            .filter(|((of, _), block)| *of == partition && block.end > from)
            .map(|(_, block)| block.clone())
            .take_while(|block| {
                let is_enough = bytes >= BLOCKS_BYTES_MAX;
                bytes += block.bytes.len();
                !is_enough
            })
            .collect();
        Box::pin(std::future::ready(self.check_readable(partition).map(|()| blocks)))
    }
}
