//! Runs the `backup` commands, and audits what a restored broker delivers.
#![allow(clippy::missing_errors_doc, reason = "each error fails the test, and describes the difference")]

mod devices;
mod exchanges;

pub use devices::Devices;
pub use exchanges::OpenExchanges;

use crate::broker::Broker;
use crate::environment::binary;
use crate::mosquitto::Endpoint;
use crate::processes::unique;
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::process::Stdio;
use tempfile::TempDir;
use tidemill_contract::admin::backups::Backup;
use tidemill_contract::config::Config;
use tokio::process::Command;

/// The config and the directories of a standalone broker, which can be stopped.
pub struct Installation {
    pub config: Config,
    folder: TempDir,
}

impl Installation {
    pub fn new(config: Value) -> Result<Self> {
        Ok(Self { config: serde_json::from_value(config)?, folder: tempfile::tempdir()? })
    }

    /// With the stream of [`Devices`], and an archive for it.
    pub fn with_stream(config: Value) -> Result<Self> {
        let mut new = Self::new(config)?;
        new.config.streams.push(serde_json::from_value(Devices::stream(
            &json!({"url": format!("file://{}", new.path("archive"))}),
        ))?);
        Ok(new)
    }

    #[must_use]
    pub fn path(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }

    pub fn spawn(&self) -> Result<Broker> {
        Broker::spawn(self.folder.path(), self.config.clone(), &[])
    }

    pub async fn start(&self) -> Result<Broker> {
        Box::pin(Broker::start(self.folder.path(), self.config.clone(), &[])).await
    }

    /// `tidemill-broker backup ARGUMENTS` with this config.
    pub fn command(&self, arguments: &[&str]) -> Result<Command> {
        std::fs::write(self.path("command.yaml"), json!(self.config).to_string())?;
        backup_command(
            &[arguments, &["--config", &self.path("command.yaml"), "--data", &self.path("data")]].concat(),
        )
    }

    /// Returns the location of the export.
    pub async fn export(&self) -> Result<String> {
        let url = self.path("export");
        run(self.command(&["export", "--to", &url])?).await.map(|_| url)
    }

    pub async fn import(&self, url: &str) -> Result<String> {
        run(self.command(&["import", "--from", url])?).await
    }
}

/// The config of a standalone broker on new topics.
#[must_use]
pub fn on_kafka(servers: &str, partitions: u16) -> Value {
    json!({"kafka": {
        "bootstrapServers": servers, "topicPrefix": unique("backup"), "partitions": partitions,
        "replicationFactor": 1, "minInSyncReplicas": 1, "createTopics": true,
    }})
}

pub fn backup_command(arguments: &[&str]) -> Result<Command> {
    let mut command = Command::new(binary("tidemill-broker")?);
    command.arg("backup").args(arguments).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    Ok(command)
}

/// Returns the standard output. The error is the standard error.
pub async fn run(mut command: Command) -> Result<String> {
    let output = Box::pin(command.output()).await?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

/// Runs `tidemill backup ACTION`.
pub async fn cli(admin: &Endpoint, action: &str) -> Result<Value> {
    let mut command = Command::new(binary("tidemill")?);
    command
        .args(["--url", &format!("http://{}:{}", admin.host, admin.port), "-o", "json", "backup", action])
        .kill_on_drop(true);
    Ok(serde_json::from_str(&run(command).await?)?)
}

pub async fn create(admin: &Endpoint) -> Result<Backup> {
    Ok(serde_json::from_value(cli(admin, "create").await?)?)
}

/// # Panics
///
/// Unless `result` is an error that contains `text`.
#[track_caller]
pub fn assert_fails<T: std::fmt::Debug>(result: Result<T>, text: &str) {
    assert!(
        result.as_ref().is_err_and(|error| error.to_string().contains(text)),
        "expected {text:?}, got {result:?}"
    );
}
