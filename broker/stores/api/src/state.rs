//! The mutable state beside the log: keys and values of one partition group, written by its owner alone. The store
//! itself refuses a former owner.

use super::queue_index::{Index, IndexWrite};
use bytes::Bytes;
use futures::future::BoxFuture;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidemill_core::partition::{Partition, PartitionGroup};

/// Longest key in bytes. Callers refuse what would make a longer one (a client id or a filter of that length).
pub const KEY_BYTES_MAX: usize = 60_000;

/// One key of the state with its value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateEntry {
    pub partition: Partition,
    /// The key, see `tidemill_core::state`.
    pub key: Bytes,
    pub value: Bytes,
}

/// One change of the state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateWrite {
    pub partition: Partition,
    /// The key, at most [`KEY_BYTES_MAX`].
    pub key: Bytes,
    /// The new value; `None` deletes the key.
    pub value: Option<Bytes>,
}

/// What is stored in one step.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Commit {
    /// Changes of the state; of one key the last one counts.
    pub writes: Vec<StateWrite>,
    /// Changes of the index, in order. None if the state has no index.
    pub index: Vec<IndexWrite>,
}

impl From<Vec<StateWrite>> for Commit {
    fn from(writes: Vec<StateWrite>) -> Self {
        Self { writes, index: Vec::new() }
    }
}

/// Opening a group's state failed; its queues must not be served.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// Another owner opened it after this call began.
    #[error("state of partition group {group} was opened by another owner")]
    Fenced { group: u16 },
    /// The store cannot be read or written now; opening again can succeed.
    #[error("state of partition group {group} is unavailable: {reason}")]
    Unavailable { group: u16, reason: String },
    /// The stored bytes are damaged, or belong to another cluster.
    #[error("state of partition group {group} is corrupt: {reason}")]
    Damaged { group: u16, reason: String },
}

/// What became of a commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use = "nothing may be acknowledged unless this is Committed"]
pub enum CommitOutcome {
    /// All changes are durable.
    Committed,
    /// Another owner has opened the group, or the store has finished with this one: nothing was written (unless this
    /// repeats a commit that was unknown), and nothing ever will be. Stop serving it.
    Fenced,
    /// It is not known whether the changes are durable. Repeat the same commit until it is; acknowledge nothing.
    Unknown,
}

/// The state of one opened group.
pub struct OpenedGroup {
    /// Every key that has a value, each once, in no particular order.
    pub entries: Vec<StateEntry>,
    /// When the newest value of each partition was stored, milliseconds since the Unix epoch, as the store says. Empty if
    /// the log belongs to one broker alone: nobody else has appended to it since.
    pub stored_ms: BTreeMap<Partition, u64>,
    /// Partitions whose state was written for a log that has been deleted and made again since.
    pub of_other_log: Vec<Partition>,
    /// Writes further changes, as the only owner until it is fenced.
    pub writer: Box<dyn StateWriter>,
}

/// See [`StateWriter::scan`].
pub type StateScan = BoxFuture<'static, Result<Vec<StateEntry>, OpenError>>;

/// Writes the state of one group.
pub trait StateWriter: Send {
    /// Commits all of it or nothing, in one step. One commit at a time. Not cancel-safe: a dropped call counts as
    /// [`CommitOutcome::Unknown`].
    fn commit(&mut self, commit: Commit) -> BoxFuture<'_, CommitOutcome>;

    /// Reads all entries while commits continue. Call it between two commits, and poll it after the next one is committed.
    /// A key that a later commit changes can be absent or have any of its values. A store without it has no online backup.
    fn scan(&mut self) -> Option<StateScan> {
        None
    }

    /// Whether a commit returned [`CommitOutcome::Fenced`] because the store lost committed state. A store that fails as a
    /// whole after such a loss keeps the default. After the first successful commit, it means that the load found a loss.
    fn has_lost_state(&self) -> bool {
        false
    }
}

/// The state of a group that another broker may still own. It writes nothing and fences nobody before [`Self::open`].
///
/// The caller applies all returned changes in order, starting from an empty state. A change may delete a key that has no
/// value. The result may contain only a part of a commit until [`Self::open`] has returned. After an error or a canceled
/// call, the caller drops it and uses [`State::open`].
pub trait PreparedState: Send {
    /// Returns committed changes that no earlier call has returned, and does not wait for new commits. The first call
    /// reads the existing state. A store may defer a limited number of changes until [`Self::open`].
    fn read(&mut self) -> BoxFuture<'_, Result<Vec<StateWrite>, OpenError>>;

    /// Fences as [`State::open`] does, then returns the remaining changes. With them the caller has exactly the entries
    /// that [`State::open`] would return, so [`OpenedGroup::entries`] is empty.
    fn open(self: Box<Self>) -> BoxFuture<'static, Result<(Vec<StateWrite>, OpenedGroup), OpenError>>;
}

/// The state of all groups.
pub trait State: Send + Sync + 'static {
    /// Fences every former owner of `group`, then loads its state: in this order, so that nothing a former owner could
    /// still commit is missed.
    fn open(
        &self,
        group: PartitionGroup,
        partitions: Vec<Partition>,
    ) -> BoxFuture<'static, Result<OpenedGroup, OpenError>>;

    /// Starts to read `group` before a handover, without any effect on its owner. `None` if the store cannot do that.
    fn prepare(
        &self,
        _group: PartitionGroup,
        _partitions: Vec<Partition>,
    ) -> BoxFuture<'static, Result<Option<Box<dyn PreparedState>>, OpenError>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    /// A text that changes when the message log or the state is deleted and recreated. `None` if the store has none.
    fn identity(&self) -> Option<String> {
        None
    }

    /// The storage format, once a partition group is open. It is older only in a process that keeps the format.
    fn storage_format(&self) -> u16 {
        tidemill_core::format::STORAGE_FORMAT
    }

    /// Largest entry, key and value together. A larger one would have every commit with it fail.
    fn entry_bytes_max(&self) -> usize {
        usize::MAX
    }

    /// The index beside it, if it keeps one: then commits may change it. Without it, queues behind the head read the log
    /// record by record.
    fn index(&self) -> Option<Arc<dyn Index>> {
        None
    }
}
