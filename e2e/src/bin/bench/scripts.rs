//! Benchmarks that are Python scripts. Each one prints its own results.

use anyhow::{Context, Result, ensure};
use std::path::Path;
use tidemill_e2e::environment::binary;
use tokio::process::Command;

/// The name and the file of each benchmark.
pub(crate) const ROWS: [(&str, &str); 2] =
    [("large ACLs", "acl_scale.py"), ("backward reads", "stream_history.py")];
/// The exit status for a slow result, which does not fail `make bench`.
const SLOW: i32 = 3;

pub(crate) async fn run(file: &str) -> Result<()> {
    let mut script = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join(file));
    let status = script.arg(binary("tidemill-broker")?).status().await.context("cannot start the script")?;
    ensure!(matches!(status.code(), Some(0 | SLOW)), "{file} failed with {status}");
    Ok(())
}
