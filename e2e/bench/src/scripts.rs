//! Benchmarks that are Python scripts. Each one prints its own results.

use anyhow::{Context, Result, ensure};
use std::path::Path;
use tidemill_e2e::environment::binary;
use tidemill_e2e::kafka::{KafkaCluster, Reach, Settings};
use tokio::process::Command;

/// The name and the file of each benchmark.
pub(crate) const ROWS: [(&str, &str); 7] = [
    ("instructions", INSTRUCTIONS),
    ("large ACLs", "acl_scale.py"),
    ("backward reads", "stream_history.py"),
    ("stored users", "stored_users.py"),
    ("tenants", "tenants.py"),
    ("route steps", ROUTES),
    ("client events", "client_events.py"),
];
// These scripts compare two builds.
const ROUTES: &str = "routes.py";
const INSTRUCTIONS: &str = "instructions.py";
/// The exit status for a slow result, which does not fail `make bench`.
const SLOW: i32 = 3;

pub(crate) async fn run(file: &str, beside: Option<&Path>) -> Result<()> {
    let mut script = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("scripts").join(file));
    script.env("PYTHONDONTWRITEBYTECODE", "1");
    script.arg(binary("tidemill-broker")?).args(beside.filter(|_| matches!(file, INSTRUCTIONS | ROUTES)));
    let settings = Settings { reach: Reach::Direct, ..Settings::default() };
    let kafka = if file == ROUTES { Some(KafkaCluster::start(settings).await?) } else { None };
    script.envs(kafka.as_ref().map(|kafka| ("TIDEMILL_E2E_KAFKA", kafka.bootstrap_servers())));
    let status = script.status().await.context("cannot start the script")?;
    ensure!(matches!(status.code(), Some(0 | SLOW)), "{file} failed with {status}");
    Ok(())
}
