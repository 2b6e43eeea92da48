//! A timeout for work that stalls together with this process.

use std::pin::pin;
use std::time::Duration;

const SLICES: u32 = 10;

/// Returns `None` after `time`. A stall of the process counts as at most a tenth of that time.
pub async fn within_running_time<F: Future>(time: Duration, future: F) -> Option<F::Output> {
    let mut future = pin!(future);
    for _ in 0..SLICES {
        if let Ok(output) = tokio::time::timeout(time / SLICES, &mut future).await {
            return Some(output);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::{Instant, advance};

    #[tokio::test(start_paused = true)]
    async fn a_stall_leaves_most_of_the_time() {
        let started = Instant::now();
        let waiting = within_running_time(Duration::from_secs(10), std::future::pending::<()>());

        let (outcome, ()) = tokio::join!(waiting, advance(Duration::from_secs(60)));

        assert_eq!((outcome, started.elapsed().as_secs()), (None, 69));
    }
}
