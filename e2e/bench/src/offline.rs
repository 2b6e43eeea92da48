//! Sessions whose clients are away.

use crate::backlog::{CONCURRENT, leave_sessions};
use anyhow::Result;
use std::time::Duration;
use tidemill_e2e::subject::Subject;

/// Resident bytes per session, for `count` sessions with one subscription each whose clients have disconnected.
///
/// # Errors
///
/// When one is refused.
pub(crate) async fn run(subject: &Subject, count: u32) -> Result<f64> {
    let before = subject.resident_bytes()?;
    leave_sessions(subject.endpoint(), count, CONCURRENT).await?;
    // Allocators return the memory of connections in their own time; there is no event to wait for.
    tokio::time::sleep(Duration::from_secs(3)).await;
    Ok((subject.resident_bytes()? - before) / f64::from(count))
}
