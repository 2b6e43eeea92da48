//! Waits for a condition, with a deadline. This is the only place where a test sleeps, and only between two checks.

use anyhow::{Result, bail};
use std::future::Future;
use std::time::{Duration, Instant};

/// Checks `condition` every 50 ms until it returns `Ok(Some(value))`.
///
/// # Errors
///
/// After `limit`, with `what` and the last result of `condition`.
pub async fn until<T, F, Fut>(what: &str, limit: Duration, mut condition: F) -> Result<T>
where
    F: FnMut() -> Fut,
    Fut: Future<Output = Result<Option<T>>>,
{
    let started = Instant::now();
    let mut last = String::from("never looked");
    while started.elapsed() < limit {
        match condition().await {
            Ok(Some(value)) => return Ok(value),
            Ok(None) => last = "not yet".into(),
            Err(error) => last = format!("{error:#}"),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    bail!("{what}: not within {limit:?}; last: {last}")
}
