//! The CPU time and the context switches of each thread, from `/proc`.

use anyhow::{Context, Result};
use std::collections::HashMap;
use std::path::PathBuf;

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Usage {
    pub(crate) cpu_micros: f64,
    /// Voluntary context switches.
    pub(crate) wake_ups: f64,
}

/// The usage of each thread of some processes at one time.
pub(crate) struct Threads(HashMap<PathBuf, Usage>);

impl Threads {
    pub(crate) fn read(pids: &[u32]) -> Result<Self> {
        let mut threads = HashMap::new();
        for pid in pids {
            for task in
                std::fs::read_dir(format!("/proc/{pid}/task")).with_context(|| format!("process {pid}"))?
            {
                let path = task?.path();
                // A thread can exit after it was listed.
                let [Ok(times), Ok(status)] =
                    ["schedstat", "status"].map(|file| std::fs::read_to_string(path.join(file)))
                else {
                    continue;
                };
                let nanos: f64 = times.split(' ').next().unwrap_or_default().parse()?;
                let switches = status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"));
                let wake_ups =
                    switches.context("the kernel does not report context switches")?.trim().parse()?;
                threads.insert(path, Usage { cpu_micros: nanos / 1e3, wake_ups });
            }
        }
        Ok(Self(threads))
    }

    pub(crate) fn count(&self) -> usize {
        self.0.len()
    }

    /// Excludes the threads that have exited since `earlier`.
    pub(crate) fn since(&self, earlier: &Self) -> Usage {
        let mut total = Usage::default();
        for (thread, after) in &self.0 {
            let before = earlier.0.get(thread).copied().unwrap_or_default();
            total.cpu_micros += after.cpu_micros - before.cpu_micros;
            total.wake_ups += after.wake_ups - before.wake_ups;
        }
        total
    }
}
