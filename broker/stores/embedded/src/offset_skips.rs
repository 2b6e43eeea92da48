//! Tracks the partitions of a stream log that must skip offsets. A run without `fsync` exposes records to readers
//! before they are synced. A power failure can lose these records, and their offsets must not be reused.

use super::durability::Durability;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use tidemill_core::partition::{Partition, Partitioning};
use tidemill_runtime::data_directory::sync_directory;

/// An empty marker file next to the segments. A run without `fsync` creates it. A run with `fsync` removes it when all
/// partitions have skipped their offsets.
pub(super) const UNSYNCED_FILE: &str = "unsynced";

#[derive(Default)]
pub(super) struct OffsetSkips {
    due: Mutex<BTreeSet<Partition>>,
    /// The marker file, if the last skip removes it.
    marker_to_remove: Option<PathBuf>,
}

impl OffsetSkips {
    /// Reads the marker file in `directory`, and creates it if this run does not use `fsync`.
    pub(super) fn open(
        directory: &Path,
        partitioning: Partitioning,
        durability: Durability,
    ) -> io::Result<Self> {
        let path = directory.join(UNSYNCED_FILE);
        let due = Mutex::new(if path.try_exists()? {
            partitioning.partitions().collect()
        } else {
            BTreeSet::new()
        });
        if durability == Durability::Fsync {
            return Ok(Self { due, marker_to_remove: Some(path) });
        }
        File::create(&path)?.sync_all()?;
        sync_directory(directory)?;
        Ok(Self { due, marker_to_remove: None })
    }

    pub(super) fn is_due(&self, partition: Partition) -> bool {
        self.due.lock().contains(&partition)
    }

    /// Records that the skip of `partition` is durable.
    pub(super) fn mark_done(&self, partition: Partition) {
        let mut due = self.due.lock();
        if due.remove(&partition)
            && due.is_empty()
            && let Some(path) = &self.marker_to_remove
        {
            // If this fails, the next run only skips offsets again.
            let _ = std::fs::remove_file(path);
        }
    }
}
