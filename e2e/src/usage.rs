//! Resources that a process has used, from `/proc`.

use anyhow::{Context, Result};

/// CPU µs that the threads of the process have used so far. Precise, because `schedstat` counts nanoseconds. Threads
/// that have ended are missing, but brokers keep theirs.
///
/// # Errors
///
/// When there is no such process.
pub fn cpu_micros(pid: u32) -> Result<f64> {
    let mut nanos = 0;
    for task in std::fs::read_dir(format!("/proc/{pid}/task")).with_context(|| format!("process {pid}"))? {
        // A thread may end after it was listed.
        let Ok(text) = std::fs::read_to_string(task?.path().join("schedstat")) else { continue };
        let on_cpu = text.split_whitespace().next().context("a schedstat line")?;
        nanos += on_cpu.parse::<u64>().context("nanoseconds")?;
    }
    Ok(std::time::Duration::from_nanos(nanos).as_secs_f64() * 1e6)
}

/// CPU µs that this process has used so far, with the threads that have ended.
#[must_use]
pub fn own_cpu_micros() -> f64 {
    let used = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    used.tv_sec as f64 * 1e6 + used.tv_nsec as f64 / 1e3
}

/// Bytes that the process has caused to be written to disk so far.
///
/// # Errors
///
/// When there is no such process, or it belongs to somebody else.
pub fn written_bytes(pid: u32) -> Result<f64> {
    io_bytes(pid, "write_bytes: ")
}

/// Bytes that the process has read or sent from files so far, including those from the page cache.
///
/// # Errors
///
/// When there is no such process, or it belongs to somebody else.
pub fn read_bytes(pid: u32) -> Result<f64> {
    io_bytes(pid, "rchar: ")
}

fn io_bytes(pid: u32, name: &'static str) -> Result<f64> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/io"))?;
    let bytes = text.lines().find_map(|line| line.strip_prefix(name)).context(name)?;
    bytes.parse().context("a number of bytes")
}

/// Resident memory in bytes.
///
/// # Errors
///
/// When there is no such process.
pub fn resident_bytes(pid: u32) -> Result<f64> {
    status_bytes(pid, "VmRSS:")
}

/// The most resident memory so far, in bytes.
///
/// # Errors
///
/// When there is no such process.
pub fn peak_bytes(pid: u32) -> Result<f64> {
    status_bytes(pid, "VmHWM:")
}

fn status_bytes(pid: u32, name: &'static str) -> Result<f64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find(|line| line.starts_with(name)).context(name)?;
    let kib: u32 =
        line.split_whitespace().nth(1).and_then(|kib| kib.parse().ok()).context("a number of KiB")?;
    Ok(f64::from(kib) * 1024.0)
}

/// Brokers inherit the limit. 5,000 clients and the broker's 5,000 connections need more than many shells allow.
///
/// # Errors
///
/// When the system refuses.
pub fn raise_descriptor_limit() -> Result<()> {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    let wanted = limit.maximum.unwrap_or(65_536).min(65_536).max(limit.current.unwrap_or(0));
    setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), ..limit })?;
    Ok(())
}
