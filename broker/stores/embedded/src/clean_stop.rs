//! Records the end of a stream log at shutdown. `log check` uses it to distinguish a truncated or corrupt last batch
//! from a write that a crash interrupted. The file is next to the log directory, because earlier releases reject
//! unknown files inside it.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use tidemill_runtime::data_directory::write_whole;

const VERSION: &str = "1";

/// The last segment and its synced length.
#[derive(Debug, Clone, Copy)]
pub(super) struct CleanStop {
    pub(super) segment: u64,
    pub(super) bytes: u64,
}

fn path_of(log: &Path) -> PathBuf {
    log.with_added_extension("stopped")
}

pub(super) fn write(log: &Path, CleanStop { segment, bytes }: CleanStop) -> io::Result<()> {
    write_whole(&path_of(log), format!("{VERSION} {segment} {bytes}\n").as_bytes())
}

/// `None` after a crash, or if the file cannot be read.
pub(super) fn read(log: &Path) -> Option<CleanStop> {
    let text = std::fs::read_to_string(path_of(log)).ok()?;
    let [VERSION, segment, bytes] = text.split_whitespace().collect::<Vec<_>>()[..] else { return None };
    Some(CleanStop { segment: segment.parse().ok()?, bytes: bytes.parse().ok()? })
}

pub(super) fn remove(log: &Path) -> io::Result<()> {
    match std::fs::remove_file(path_of(log)) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}
