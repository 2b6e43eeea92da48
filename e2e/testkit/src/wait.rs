//! Polls a condition until a deadline. A condition returns `Ok(Some(value))` when it is met.

use anyhow::{Context, Result};
use futures::TryFutureExt;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// Checks `condition` every 50 ms. A check that starts within `limit` runs to its end.
///
/// # Errors
///
/// After `limit`, with `what` and the last result of `condition`.
pub async fn until<T, F, Fut>(what: &str, limit: Duration, condition: F) -> Result<T>
where
    F: FnMut() -> Fut,
    Fut: Future<Output = Result<Option<T>>>,
{
    let mut last = None;
    let value = poll(Duration::from_millis(50), limit, condition, &mut last).await;
    value.with_context(|| failure(what, limit, last))
}

/// Waits until `condition` returns true.
///
/// # Errors
///
/// As [`until`].
pub async fn until_true<Fut: Future<Output = Result<bool>>>(
    what: &str,
    limit: Duration,
    mut condition: impl FnMut() -> Fut,
) -> Result<()> {
    until(what, limit, || condition().map_ok(|is_met| is_met.then_some(()))).await
}

/// Repeats `attempt` until it succeeds.
///
/// # Errors
///
/// As [`until`].
pub async fn until_ok<T, Fut: Future<Output = Result<T>>>(
    what: &str,
    limit: Duration,
    mut attempt: impl FnMut() -> Fut,
) -> Result<T> {
    until(what, limit, || attempt().map_ok(Some)).await
}

/// Checks `condition` every `interval_ms`.
///
/// # Panics
///
/// After `limit`, even if a check is still running.
pub async fn expect<T, F, Fut>(what: &str, limit: Duration, interval_ms: u64, condition: F) -> T
where
    F: FnMut() -> Fut,
    Fut: Future<Output = Result<Option<T>>>,
{
    let mut last = None;
    let value = timeout(limit, poll(Duration::from_millis(interval_ms), limit, condition, &mut last)).await;
    value.ok().flatten().unwrap_or_else(|| panic!("{}", failure(what, limit, last)))
}

async fn poll<T, Fut: Future<Output = Result<Option<T>>>>(
    interval: Duration,
    limit: Duration,
    mut condition: impl FnMut() -> Fut,
    last: &mut Option<String>,
) -> Option<T> {
    let started = Instant::now();
    while started.elapsed() < limit {
        match condition().await {
            Ok(Some(value)) => return Some(value),
            Ok(None) => *last = Some("not yet".into()),
            Err(error) => *last = Some(format!("{error:#}")),
        }
        sleep(interval).await;
    }
    None
}

fn failure(what: &str, limit: Duration, last: Option<String>) -> String {
    format!("{what}: not within {limit:?}; last: {}", last.as_deref().unwrap_or("no check completed"))
}
