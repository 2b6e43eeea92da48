//! The system calls and the files in `/proc` and `/sys` that only Linux has.

use rustix::time::ClockId;
use std::fs::{File, read_to_string};
use std::io;
use std::num::NonZeroU64;
use std::os::fd::{AsFd, AsRawFd};
use std::path::PathBuf;

/// A monotonic clock that continues while the machine sleeps.
pub const BOOT_CLOCK: ClockId = ClockId::Boottime;

/// The controller in `/proc/self/cgroup`, the mount point and the memory limit file, for cgroup v2 and v1.
const LIMIT_FILES: [(&str, &str, &str); 2] = [
    ("::/", "/sys/fs/cgroup", "memory.max"),
    (":memory:/", "/sys/fs/cgroup/memory", "memory.limit_in_bytes"),
];
/// cgroup v1 reports a larger number if there is no limit.
const LIMIT_BYTES_MAX: u64 = 1 << 50;
const NANOS_PER_SECOND: u64 = 1_000_000_000;

/// The lowest memory limit of this process's cgroup and its ancestors.
#[must_use]
pub fn memory_limit_bytes() -> Option<u64> {
    let groups = read_to_string("/proc/self/cgroup").unwrap_or_default();
    let files = LIMIT_FILES.iter().flat_map(|(controller, mount, file)| {
        let own = groups.lines().find_map(|line| line.split_once(controller)).map_or("", |(_, path)| path);
        std::path::Path::new(own).ancestors().map(move |group| PathBuf::from(mount).join(group).join(file))
    });
    let limits = files.filter_map(|file| read_to_string(file).ok()?.trim().parse().ok());
    limits.filter(|bytes: &u64| *bytes < LIMIT_BYTES_MAX).min()
}

/// The resident memory of this process, without the file pages that the kernel can reclaim.
#[must_use]
pub fn resident_bytes() -> Option<u64> {
    let sizes = read_to_string("/proc/self/statm").ok()?;
    let pages = |field| sizes.split(' ').nth(field)?.parse::<u64>().ok();
    Some(pages(1)?.saturating_sub(pages(2)?) * rustix::param::page_size() as u64)
}

/// The start of this process on [`BOOT_CLOCK`].
#[must_use]
pub fn process_start_nanos() -> Option<u64> {
    parse_start_nanos(&read_to_string("/proc/self/stat").ok()?, rustix::param::clock_ticks_per_second())
}

/// Reads field 22 of `stat`, as described in proc(5).
fn parse_start_nanos(stat: &str, ticks_per_second: u64) -> Option<u64> {
    // The second field is a name in parentheses, which can contain spaces and parentheses.
    let (_, after_name) = stat.rsplit_once(')')?;
    let ticks: u64 = after_name.split_ascii_whitespace().nth(19)?.parse().ok()?;
    ticks.checked_mul(NANOS_PER_SECOND.checked_div(ticks_per_second)?)
}

/// Creates a file that exists only in memory. The path opens it until the file is dropped.
///
/// # Errors
///
/// If the kernel rejects the call.
pub fn memory_file(name: &str) -> io::Result<(File, PathBuf)> {
    let file = File::from(rustix::fs::memfd_create(name, rustix::fs::MemfdFlags::CLOEXEC)?);
    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    Ok((file, path.into()))
}

/// Lowers the priority of the current thread.
pub(crate) fn lower_thread_priority(niceness: i32) -> io::Result<()> {
    Ok(rustix::process::nice(niceness).map(drop)?)
}

// The following calls are optimizations. They ignore errors, because some sandboxes reject them.

/// Disables transparent huge pages for this process.
pub fn disable_huge_pages() {
    let _ = rustix::thread::disable_transparent_huge_pages(true);
}

/// Allows the timers of the current thread to expire `nanos` late.
pub fn set_timer_slack(nanos: u64) {
    let _ = rustix::thread::set_current_timer_slack(NonZeroU64::new(nanos));
}

/// Limits the unsent data in the kernel's buffer of a TCP socket.
pub fn limit_unsent_bytes(socket: &impl AsFd, bytes: u32) {
    let _ = socket2::SockRef::from(socket).set_tcp_notsent_lowat(bytes);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_start_of_a_process_is_read_whatever_its_name_is() {
        let stat = "7 (a) b (c) S 1 7 7 0 -1 4194304 96 0 0 0 1 2 3 4 20 0 1 0 12345 2936832 187";

        assert_eq!(parse_start_nanos(stat, 100), Some(123_450_000_000));
        assert_eq!(parse_start_nanos("", 100), None);
        assert_eq!(parse_start_nanos(stat, 0), None);
    }

    #[test]
    fn the_host_name_is_that_of_the_kernel() {
        let name = read_to_string("/proc/sys/kernel/hostname").unwrap();
        assert_eq!(crate::platform::host_name().unwrap_or_default(), name.trim());
    }
}
