//! Benchmarks that are Python scripts. Each one prints its own results.

use anyhow::{Context, Result, ensure};
use std::path::Path;
use tidemill_e2e::environment::binary;
use tokio::process::Command;

/// The name and the file of each benchmark.
pub(crate) const ROWS: [(&str, &str); 5] = [
    ("instructions", INSTRUCTIONS),
    ("large ACLs", "acl_scale.py"),
    ("backward reads", "stream_history.py"),
    ("stored users", "stored_users.py"),
    ("tenants", "tenants.py"),
];
/// The only script that compares two builds.
const INSTRUCTIONS: &str = "instructions.py";
/// The exit status for a slow result, which does not fail `make bench`.
const SLOW: i32 = 3;

pub(crate) async fn run(file: &str, beside: Option<&Path>) -> Result<()> {
    let mut script = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("scripts").join(file));
    script.env("PYTHONDONTWRITEBYTECODE", "1");
    script.arg(binary("tidemill-broker")?).args(beside.filter(|_| file == INSTRUCTIONS));
    let status = script.status().await.context("cannot start the script")?;
    ensure!(matches!(status.code(), Some(0 | SLOW)), "{file} failed with {status}");
    Ok(())
}
