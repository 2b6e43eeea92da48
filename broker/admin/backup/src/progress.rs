//! Counts the bytes that a command has read, and limits their rate.

use parking_lot::Mutex;
use std::fmt;
use std::time::Duration;

#[derive(Debug, Default)]
pub struct Progress {
    /// The name of the step, its finished bytes, and its total if that is known.
    state: Mutex<(&'static str, u64, Option<u64>)>,
    bytes_per_second: Option<u64>,
}

impl Progress {
    pub(crate) fn limited(bytes_per_second: u64) -> Self {
        Self { bytes_per_second: Some(bytes_per_second), ..Self::default() }
    }

    pub fn begin(&self, step: &'static str, total: Option<u64>) {
        *self.state.lock() = (step, 0, total);
    }

    /// The bytes to handle between two pauses. Clients share the threads of an online backup.
    pub(crate) fn slice_bytes(&self) -> u64 {
        self.bytes_per_second.map_or(u64::MAX, |rate| rate / 200)
    }

    pub(crate) async fn add(&self, bytes: usize) {
        self.state.lock().1 += bytes as u64;
        match self.bytes_per_second {
            Some(rate) => tokio::time::sleep(Duration::from_secs_f64(bytes as f64 / rate as f64)).await,
            None => tokio::task::yield_now().await,
        }
    }
}

impl fmt::Display for Progress {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self.state.lock() {
            (step, 0, _) => formatter.write_str(step),
            (step, bytes, None) => write!(formatter, "{step}: {} MiB", bytes >> 20),
            (step, bytes, Some(total)) => {
                write!(formatter, "{step}: {} of {} MiB", bytes.min(total) >> 20, total >> 20)
            }
        }
    }
}
