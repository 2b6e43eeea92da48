//! What backups need from an owner: a snapshot of the state, and a pause of all deletions.

use crate::group::{GroupHandle, Request};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use tidemill_core::partition::{Partition, PartitionGroup};
use tidemill_store::state::{OpenError, StateEntry, StateScan};
use tokio::sync::{Notify, oneshot};

pub use crate::group::head::LOOK_BACK;
pub use crate::group::origins::{Origins, SequenceCheck};

/// The last value of each key that was committed during a scan.
pub(crate) type Changes = Mutex<BTreeMap<(Partition, Bytes), Option<Bytes>>>;

/// Starts a scan with the next commit.
pub(crate) struct ScanRequest {
    pub(crate) changes: Weak<Changes>,
    pub(crate) scan: oneshot::Sender<Option<StateScan>>,
}

#[derive(Debug, Default)]
pub struct BackupSignals {
    held: Mutex<Vec<PartitionGroup>>,
    /// A partition group has the marker of an unfinished import, so the broker must exit.
    pub unfinished_import: Notify,
}

/// While it exists, a partition group trims no log and deletes no archive file.
pub struct Hold(Arc<BackupSignals>, PartitionGroup);

impl BackupSignals {
    pub fn hold(self: &Arc<Self>, group: PartitionGroup) -> Hold {
        self.held.lock().push(group);
        Hold(Arc::clone(self), group)
    }

    /// Check it after the commit that allows a deletion. The snapshot of a later hold includes that commit.
    pub fn is_held(&self, group: PartitionGroup) -> bool {
        self.held.lock().contains(&group)
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.0.held.lock().extract_if(.., |group| *group == self.1).next();
    }
}

pub(crate) async fn snapshot(handle: Option<GroupHandle>, group: u16) -> Result<Vec<StateEntry>, OpenError> {
    let unavailable = |reason: &str| OpenError::Unavailable { group, reason: reason.to_owned() };
    let moved = || unavailable("this broker does not own it");
    let handle = handle.ok_or_else(moved)?;
    let (changes, (scan, started)) = (Arc::default(), oneshot::channel());
    commit(&handle, Some(ScanRequest { changes: Arc::downgrade(&changes), scan })).await.ok_or_else(moved)?;
    let mut entries =
        started.await.ok().flatten().ok_or_else(|| unavailable("the store cannot scan it"))?.await?;
    // This proves the ownership, and follows each commit that the scan has read.
    commit(&handle, None).await.ok_or_else(moved)?;
    let changes = std::mem::take(&mut *changes.lock());
    entries.retain(|entry| !changes.contains_key(&(entry.partition, entry.key.clone())));
    entries.extend(
        changes
            .into_iter()
            .filter_map(|((partition, key), value)| Some(StateEntry { partition, key, value: value? })),
    );
    Ok(entries)
}

async fn commit(handle: &GroupHandle, scan: Option<ScanRequest>) -> Option<()> {
    let (committed, is_committed) = oneshot::channel();
    handle.ask(Request::Commit(scan, committed)).await.ok()?;
    is_committed.await.ok()
}
