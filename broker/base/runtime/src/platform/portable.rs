//! The fallbacks for other Unix systems. Measurements are unavailable, and optimizations are omitted.

use rustix::time::ClockId;
use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::path::PathBuf;

/// On macOS, this clock continues while the machine sleeps.
pub const BOOT_CLOCK: ClockId = ClockId::Monotonic;

#[must_use]
pub fn memory_limit_bytes() -> Option<u64> {
    None
}

#[must_use]
pub fn resident_bytes() -> Option<u64> {
    None
}

#[must_use]
pub fn process_start_nanos() -> Option<u64> {
    None
}

/// # Errors
///
/// Always. A temporary file would leave its content on disk after a crash.
pub fn memory_file(_name: &str) -> io::Result<(File, PathBuf)> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "only Linux supports files in memory"))
}

/// `nice` would affect the whole process.
pub(crate) fn lower_thread_priority(_niceness: i32) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

pub fn disable_huge_pages() {}

pub fn set_timer_slack(_nanos: u64) {}

pub fn limit_unsent_bytes(_socket: &impl AsFd, _bytes: u32) {}
