//! Connections that do nothing.

use anyhow::Result;
use std::time::Duration;
use tidemill_e2e::connection::Connection;
use tidemill_e2e::subject::Subject;
use tokio::task::JoinSet;

/// Connections that are opened at the same time.
const CONCURRENT: usize = 50;

/// Resident bytes per connection.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Cost {
    /// While the connections are open.
    pub(crate) held_bytes: f64,
    /// Some seconds after all of them have closed.
    pub(crate) left_bytes: f64,
}

/// Opens `count` clean connections and closes them.
///
/// # Errors
///
/// When one is refused.
pub(crate) async fn run(subject: &Subject, count: u32) -> Result<Cost> {
    let before = subject.resident_bytes()?;
    let mut held = Vec::new();
    let mut opening = JoinSet::new();
    for number in 0..count {
        if opening.len() >= CONCURRENT
            && let Some(opened) = opening.join_next().await
        {
            held.push(opened??);
        }
        let endpoint = subject.endpoint().clone();
        opening.spawn(async move { Connection::open(&endpoint, &format!("bench-i{number}"), true).await });
    }
    while let Some(opened) = opening.join_next().await {
        held.push(opened??);
    }
    let during = subject.resident_bytes()?;
    drop(held);
    // Allocators return memory in their own time; there is no event to wait for.
    tokio::time::sleep(Duration::from_secs(3)).await;
    let after = subject.resident_bytes()?;
    let count = f64::from(count);
    Ok(Cost { held_bytes: (during - before) / count, left_bytes: (after - before) / count })
}
