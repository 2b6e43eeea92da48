//! Which partitions of a stream's log have to leap, because an earlier run showed readers records before they were synced.

use super::durability::Durability;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use tidemill_core::partition::{Partition, Partitioning};
use tidemill_runtime::data_directory::sync_directory;

/// An empty file beside the segments. It is there from the first run without `fsync` until all partitions have leapt in one
/// with it.
pub(super) const UNSYNCED_FILE: &str = "unsynced";

#[derive(Default)]
pub(super) struct Leaps {
    due: Mutex<BTreeSet<Partition>>,
    /// The file, if it goes with the last leap.
    outdated: Option<PathBuf>,
}

impl Leaps {
    /// Reads what earlier runs left in `directory`, and leaves word of this one.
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
            return Ok(Self { due, outdated: Some(path) });
        }
        File::create(&path)?.sync_all()?;
        sync_directory(directory)?;
        Ok(Self { due, outdated: None })
    }

    pub(super) fn is_due(&self, partition: Partition) -> bool {
        self.due.lock().contains(&partition)
    }

    /// The leap of `partition` is on the disk.
    pub(super) fn note_done(&self, partition: Partition) {
        let mut due = self.due.lock();
        if due.remove(&partition)
            && due.is_empty()
            && let Some(path) = &self.outdated
        {
            // A file that stays costs one more leap.
            let _ = std::fs::remove_file(path);
        }
    }
}
