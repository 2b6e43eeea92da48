//! Locations of the services and binaries that the tests use.

use anyhow::{Context, Result};
use std::path::PathBuf;
use tidemill_contract::config::KafkaProducer;

/// The value of an environment variable that `make e2e` sets.
///
/// # Errors
///
/// When it is not set: the test must fail instead of being skipped.
pub fn required(name: &str) -> Result<String> {
    std::env::var(name)
        .with_context(|| format!("{name} is not set; run the test with `make e2e T=<its file>`"))
}

/// Bootstrap servers of the Kafka that `make e2e` started.
///
/// # Errors
///
/// When `TIDEMILL_E2E_KAFKA` is not set: the test must fail instead of being skipped.
pub fn kafka() -> Result<String> {
    required("TIDEMILL_E2E_KAFKA")
}

/// The folder with the jars of Kafka, for tests that start one of their own ([`crate::kafka`]).
///
/// # Errors
///
/// When `TIDEMILL_E2E_KAFKA_JARS` is not set: the test must fail instead of being skipped.
pub fn kafka_jars() -> Result<PathBuf> {
    required("TIDEMILL_E2E_KAFKA_JARS").map(PathBuf::from)
}

/// Kubeconfig of the API server that `make e2e` started.
///
/// # Errors
///
/// When `TIDEMILL_E2E_KUBECONFIG` is not set: the test must fail instead of being skipped.
pub fn kubeconfig() -> Result<PathBuf> {
    required("TIDEMILL_E2E_KUBECONFIG").map(PathBuf::from)
}

/// The folder with the third-party MQTT clients that `make e2e` installed: `python/` and `node_modules/`.
///
/// # Errors
///
/// When `TIDEMILL_E2E_INTEROP` is not set: the test must fail instead of being skipped.
pub fn interop() -> Result<PathBuf> {
    required("TIDEMILL_E2E_INTEROP").map(PathBuf::from)
}

/// The path of a binary of this workspace: in `TIDEMILL_E2E_BINARIES` if that is set, otherwise beside the test.
///
/// # Errors
///
/// When it does not exist: build the workspace first.
pub fn binary(name: &str) -> Result<PathBuf> {
    if let Some(directory) = std::env::var_os("TIDEMILL_E2E_BINARIES") {
        let path = PathBuf::from(directory).join(name);
        anyhow::ensure!(path.is_file(), "{} does not exist; run the step `binaries` first", path.display());
        return Ok(path);
    }
    let own = std::env::current_exe().context("path of the running program")?;
    // Tests lie in target/<profile>/deps, binaries one level up.
    let folders = own.ancestors().skip(1).take(2);
    let path = folders.map(|folder| folder.join(name)).find(|path| path.is_file());
    path.with_context(|| format!("{name} is not built; run `cargo build --workspace` first"))
}

/// The directory with the broker and the operator of the release `commit`. The first call on a machine compiles them.
///
/// # Errors
///
/// When the release cannot be built.
pub fn released_binaries(commit: &str) -> Result<PathBuf> {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/local/released.sh");
    let output = std::process::Command::new(script).arg(commit).output().context(script)?;
    anyhow::ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?.trim().into())
}

/// The Kafka producer in `TIDEMILL_E2E_PRODUCER`, or the default.
///
/// # Errors
///
/// When it is neither `native` nor `librdkafka`.
pub fn producer() -> Result<KafkaProducer> {
    match std::env::var("TIDEMILL_E2E_PRODUCER") {
        Ok(name) => serde_json::from_value(name.into()).context("TIDEMILL_E2E_PRODUCER"),
        Err(_) => Ok(KafkaProducer::default()),
    }
}

/// Whether the long versions of the tests are wanted (`make soak`).
#[must_use]
pub fn is_soak() -> bool {
    std::env::var_os("TIDEMILL_SOAK").is_some_and(|value| value == "1")
}

/// The number in the environment variable `name`, or `default` if it is not set.
///
/// # Errors
///
/// When it is not a number.
pub fn number(name: &str, default: u64) -> Result<u64> {
    match std::env::var(name) {
        Ok(text) => text.parse().with_context(|| format!("{name}={text} is no number")),
        Err(_) => Ok(default),
    }
}
