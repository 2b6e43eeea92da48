//! The folder of a cluster, and the shell that removes it, and ends the brokers, once the test is gone.

use super::gate::{PEERS_HOST, peers_address};
use super::process::java;
use super::{Reach, Settings};
use anyhow::{Context, Result, ensure};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// Kafka wants 16 bytes in Base64.
const CLUSTER_ID: &str = "4L6g3nShT-eMCtK--X86sw";
/// Its input ends with the process that holds the other end, however that dies. The brokers are in its process group.
/// The folder is moved away first, so that no broker adds a file while it is removed.
const GUARD: &str = r#"cat > /dev/null; mv "$0" "$0.gone" && rm -rf "$0.gone"; kill -9 0"#;

pub(super) struct Files {
    folder: PathBuf,
    guard: Child,
}

impl Files {
    pub(super) fn create() -> Result<Self> {
        let folder = tempfile::Builder::new().prefix("tidemill-kafka-").tempdir()?.keep();
        let mut guard = Command::new("sh");
        guard.args(["-c", GUARD]).arg(&folder).stdin(Stdio::piped()).process_group(0);
        Ok(Self { guard: guard.spawn().context("start sh")?, folder })
    }

    pub(super) fn folder(&self) -> &Path {
        &self.folder
    }

    /// The process group that ends with the test.
    pub(super) fn process_group(&self) -> Result<i32> {
        Ok(i32::try_from(self.guard.id())?)
    }

    pub(super) fn properties(&self, id: u16) -> PathBuf {
        self.folder.join(format!("{id}.properties"))
    }

    pub(super) fn log(&self, id: u16) -> PathBuf {
        self.folder.join(format!("{id}.log"))
    }

    pub(super) fn data(&self, id: u16) -> PathBuf {
        self.folder.join(format!("data{id}"))
    }

    pub(super) fn hosts(&self, id: u16) -> PathBuf {
        self.folder.join(format!("{id}.hosts"))
    }

    /// The JVM of broker `id` resolves host names only from this file.
    pub(super) fn write_hosts(&self, id: u16, reach: Reach) -> Result<()> {
        let hosts = format!("127.0.0.1 localhost\n{} {PEERS_HOST}\n", peers_address(id, reach));
        Ok(std::fs::write(self.hosts(id), hosts)?)
    }

    /// Of two lines with the same key the later one counts.
    pub(super) fn write_properties(&self, id: u16, parts: &[&[String]]) -> Result<()> {
        let data = format!("log.dirs={}\n", self.data(id).display());
        std::fs::write(self.properties(id), data + &parts.concat().join("\n"))?;
        Ok(())
    }

    /// Kafka's classes and the plugins.
    pub(super) fn class_path(&self) -> Result<String> {
        Ok(format!("{}/*:{}", crate::environment::kafka_jars()?.display(), self.folder.display()))
    }

    pub(super) async fn compile(&self, plugins: &str) -> Result<()> {
        let source = self.folder.join("Plugins.java");
        std::fs::write(&source, plugins)?;
        let mut command = tokio::process::Command::new("javac");
        command.args(["-J-XX:TieredStopAtLevel=1", "-proc:none", "-cp", &self.class_path()?]).arg(source);
        let output = command.output().await.context("start javac")?;
        ensure!(output.status.success(), "javac failed: {}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    }

    /// Prepares the data folders. Kafka's own tool takes as long as a broker's start, and only what it does for users is
    /// needed: they are in the first records of the metadata.
    pub(super) async fn format(&self, settings: &Settings) -> Result<()> {
        for id in 1..=settings.brokers {
            let data = self.data(id);
            std::fs::create_dir(&data)?;
            let properties = format!("version=1\ncluster.id={CLUSTER_ID}\nnode.id={id}\n");
            std::fs::write(data.join("meta.properties"), properties)?;
        }
        if settings.users.is_empty() {
            return Ok(());
        }
        let first = self.data(1);
        std::fs::remove_dir_all(&first)?;
        let mut command = java(self)?;
        command.args(["kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c"]).arg(self.properties(1));
        for (name, password) in &settings.users {
            for mechanism in ["SCRAM-SHA-256", "SCRAM-SHA-512"] {
                command.args(["--add-scram", &format!("{mechanism}=[name={name},password={password}]")]);
            }
        }
        let output = tokio::process::Command::from(command).stdin(Stdio::null()).output().await?;
        let said = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "the storage of Kafka could not be formatted: {said}");
        for id in 2..=settings.brokers {
            std::fs::copy(first.join("bootstrap.checkpoint"), self.data(id).join("bootstrap.checkpoint"))?;
        }
        Ok(())
    }
}

impl Drop for Files {
    fn drop(&mut self) {
        drop(self.guard.stdin.take());
        if let Err(error) = self.guard.wait() {
            eprintln!("the files of a Kafka may still be in {}: {error}", self.folder.display());
        }
    }
}
