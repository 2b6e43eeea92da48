//! The CPU time of processes during a measurement.

use anyhow::{Context, Result};
use std::collections::HashMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

pub(crate) struct Cpu {
    pids: Vec<u32>,
    /// By thread, so that a thread that exits does not reduce the sum.
    nanos: HashMap<PathBuf, f64>,
    started: Instant,
}

impl Cpu {
    pub(crate) fn start(pids: &[u32]) -> Result<Self> {
        let mut nanos = HashMap::new();
        for pid in pids {
            for task in std::fs::read_dir(format!("/proc/{pid}/task")).context("a server has exited")? {
                let file = task?.path().join("schedstat");
                // A thread can exit after it was listed.
                let Ok(times) = std::fs::read_to_string(&file) else { continue };
                nanos.insert(file, times.split(' ').next().unwrap_or_default().parse()?);
            }
        }
        Ok(Self { pids: pids.to_vec(), nanos, started: Instant::now() })
    }

    /// The microseconds since the start, divided by `count`.
    pub(crate) fn micros_per(&self, count: u64) -> Result<f64> {
        let used = |(thread, nanos): (PathBuf, f64)| nanos - self.nanos.get(&thread).unwrap_or(&0.0);
        Ok(Self::start(&self.pids)?.nanos.into_iter().map(used).sum::<f64>() / 1e3 / count as f64)
    }

    /// The percentage of a core that the processes use in the next `duration`.
    pub(crate) async fn percent(pids: &[u32], duration: Duration) -> Result<f64> {
        let cpu = Self::start(pids)?;
        tokio::time::sleep(duration).await;
        Ok(cpu.micros_per(1)? / cpu.started.elapsed().as_secs_f64() / 1e4)
    }
}
