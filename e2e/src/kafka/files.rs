//! The directory of a cluster, and the Java processes that use it.

use super::gate::{PEERS_HOST, peers_address};
use super::{Reach, Settings};
use crate::process::Process;
use crate::site::output_of;
use crate::stores::ServerDirectory;
use anyhow::Result;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Kafka wants 16 bytes in Base64.
const CLUSTER_ID: &str = "4L6g3nShT-eMCtK--X86sw";
/// Only the quick compiler and the smallest garbage collector, because these brokers start often and work little.
const JVM: [&str; 10] = [
    "-Xmx256m",
    "-XX:TieredStopAtLevel=1",
    "-XX:+UseSerialGC",
    "-XX:-UsePerfData",
    "-Xshare:auto",
    "-Djava.awt.headless=true",
    "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
    "-Dorg.slf4j.simpleLogger.log.kafka.server.KafkaRaftServer=info",
    "-Dorg.slf4j.simpleLogger.showDateTime=true",
    "-Dorg.slf4j.simpleLogger.dateTimeFormat=yyyy-MM-dd HH:mm:ss,SSS",
];

pub(super) struct Files(ServerDirectory);

impl Files {
    pub(super) fn create() -> Result<Self> {
        ServerDirectory::create("kafka").map(Self)
    }

    pub(super) fn folder(&self) -> &Path {
        self.0.path()
    }

    /// `java` with Kafka's classes and the plugins. The caller adds a class name and its arguments.
    pub(super) fn java(&self) -> Result<Command> {
        let mut command = Command::new("java");
        command.args(JVM).arg("-cp").arg(self.class_path()?);
        Ok(command)
    }

    pub(super) fn spawn_broker(&self, id: u16) -> Result<Process> {
        let mut command = self.java()?;
        command.arg(format!("-Djdk.net.hosts.file={}", self.hosts(id).display()));
        command.arg("kafka.Kafka").arg(self.properties(id));
        self.0.spawn(&id.to_string(), command)
    }

    pub(super) fn properties(&self, id: u16) -> PathBuf {
        self.folder().join(format!("{id}.properties"))
    }

    pub(super) fn data(&self, id: u16) -> PathBuf {
        self.folder().join(format!("data{id}"))
    }

    pub(super) fn hosts(&self, id: u16) -> PathBuf {
        self.folder().join(format!("{id}.hosts"))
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
        Ok(format!("{}/*:{}", crate::environment::kafka_jars()?.display(), self.folder().display()))
    }

    pub(super) async fn compile(&self, plugins: &str) -> Result<()> {
        let source = self.folder().join("Plugins.java");
        std::fs::write(&source, plugins)?;
        let mut command = tokio::process::Command::new("javac");
        command.args(["-J-XX:TieredStopAtLevel=1", "-proc:none", "-cp", &self.class_path()?]).arg(source);
        output_of(&mut command).await.map(drop)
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
        let mut command = self.java()?;
        command.args(["kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c"]).arg(self.properties(1));
        for (name, password) in &settings.users {
            for mechanism in ["SCRAM-SHA-256", "SCRAM-SHA-512"] {
                command.args(["--add-scram", &format!("{mechanism}=[name={name},password={password}]")]);
            }
        }
        output_of(tokio::process::Command::from(command).stdin(Stdio::null())).await?;
        for id in 2..=settings.brokers {
            std::fs::copy(first.join("bootstrap.checkpoint"), self.data(id).join("bootstrap.checkpoint"))?;
        }
        Ok(())
    }
}
