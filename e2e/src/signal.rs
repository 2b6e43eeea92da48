//! Sends signals to the processes of a test.

use anyhow::{Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use std::time::{Duration, Instant};

const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// After SIGSTOP, it waits until all threads have stopped. On a busy machine they can still answer a request before that.
///
/// # Errors
///
/// When the process does not exist, or does not stop within 30 s.
pub fn send_signal(pid: Pid, signal: Signal) -> Result<()> {
    kill_process(pid, signal)?;
    let started = Instant::now();
    while signal == Signal::STOP && !has_stopped(pid)? {
        ensure!(started.elapsed() < STOP_TIMEOUT, "process {} does not stop", pid.as_raw_nonzero());
        std::thread::sleep(Duration::from_millis(1));
    }
    Ok(())
}

fn has_stopped(pid: Pid) -> Result<bool> {
    let threads = std::fs::read_dir(format!("/proc/{}/task", pid.as_raw_nonzero()))?;
    // A thread that has exited has no file.
    let mut stats = threads.flatten().flat_map(|thread| std::fs::read_to_string(thread.path().join("stat")));
    Ok(stats.all(|stat| stat.rsplit_once(") ").is_some_and(|(_, state)| state.starts_with(['T', 'Z', 'X']))))
}
