//! A broker process that is configured by its command line.

use crate::broker::{free_port, get, metric};
use crate::environment::binary;
use crate::mosquitto::Endpoint;
use crate::usage::{cpu_micros, resident_bytes, written_bytes};
use crate::wait::until;
use anyhow::{Context, Result};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

/// A new broker process with limits that no benchmark reaches. It is killed when dropped.
pub struct Subject {
    command: Command,
    child: Child,
    endpoint: Endpoint,
    /// Its admin port; a competitor has none.
    admin: Option<Endpoint>,
    folder: tempfile::TempDir,
}

impl Subject {
    /// Starts a broker without data and waits until it accepts connections, also on its admin port. Tidemill gets
    /// `settings` beside its defaults.
    ///
    /// # Errors
    ///
    /// When it does not within 30 s.
    pub async fn start(settings: &[String]) -> Result<Self> {
        Self::start_program(&binary("tidemill-broker")?, settings).await
    }

    /// Like [`Self::start`], with another build of Tidemill.
    ///
    /// # Errors
    ///
    /// As [`Self::start`].
    pub async fn start_program(program: &Path, settings: &[String]) -> Result<Self> {
        let admin = Endpoint::new("127.0.0.1", free_port()?);
        Self::start_command(Some(admin.clone()), |directory, port| {
            let mut command = tidemill(program, directory, port, &admin);
            command.args(settings.iter().flat_map(|setting| ["--set", setting]));
            Ok(command)
        })
        .await
    }

    /// Starts any MQTT broker. `command` receives an empty directory and the MQTT port.
    ///
    /// # Errors
    ///
    /// As [`Self::start`].
    pub async fn start_command(
        admin: Option<Endpoint>,
        command: impl FnOnce(&Path, u16) -> Result<Command>,
    ) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let port = free_port()?;
        let mut command = command(folder.path(), port)?;
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true);
        let child = command.spawn().context("spawn the broker")?;
        let endpoint = Endpoint::new("127.0.0.1", port);
        until("the broker", Duration::from_secs(30), || async {
            for endpoint in [Some(&endpoint), admin.as_ref()].into_iter().flatten() {
                TcpStream::connect((endpoint.host.as_str(), endpoint.port)).await?;
            }
            Ok(Some(()))
        })
        .await?;
        Ok(Self { command, child, endpoint, admin, folder })
    }

    /// # Errors
    ///
    /// When the broker still runs after a minute.
    pub async fn wait_for_exit(&mut self) -> Result<std::process::ExitStatus> {
        Ok(tokio::time::timeout(Duration::from_secs(60), self.child.wait())
            .await
            .context("the broker still runs")??)
    }

    /// Waits until all partition groups are open.
    ///
    /// # Errors
    ///
    /// When they are not within a minute.
    pub async fn wait_until_ready(&self) -> Result<()> {
        let Some(admin) = &self.admin else { return Ok(()) };
        until("a ready broker", Duration::from_secs(60), || async {
            Ok((get(admin, "/readyz").await?.0 == 200).then_some(()))
        })
        .await
    }

    /// Kills the broker with `kill -9` and starts it again on the same data, without waiting until it is ready. Syncs
    /// the disks in between, so that the start is not slowed down by what was written just before.
    ///
    /// # Errors
    ///
    /// When one of the two fails.
    pub async fn crash(&mut self) -> Result<()> {
        self.child.kill().await.context("kill the broker")?;
        tokio::task::spawn_blocking(rustix::fs::sync).await.context("sync the disks")?;
        self.child = self.command.spawn().context("start the broker again")?;
        Ok(())
    }

    /// The value of a metric, if the broker has it.
    ///
    /// # Errors
    ///
    /// When the admin port does not answer.
    pub async fn metric(&self, name: &str) -> Result<Option<f64>> {
        match &self.admin {
            Some(admin) => metric(admin, name).await,
            None => Ok(None),
        }
    }

    /// Bytes written to disk so far by the running process.
    ///
    /// # Errors
    ///
    /// When the broker has ended.
    pub fn written_bytes(&self) -> Result<f64> {
        written_bytes(self.pid()?)
    }

    /// Total size of the files in the data directory.
    ///
    /// # Errors
    ///
    /// When a folder cannot be read.
    pub fn stored_bytes(&self) -> Result<u64> {
        let (mut bytes, mut folders) = (0, vec![self.folder.path().join("data")]);
        while let Some(folder) = folders.pop() {
            for entry in std::fs::read_dir(folder)? {
                // A file may be removed after it was listed.
                let entry = entry?;
                let Ok(metadata) = entry.metadata() else { continue };
                if metadata.is_dir() {
                    folders.push(entry.path());
                } else {
                    bytes += metadata.len();
                }
            }
        }
        Ok(bytes)
    }

    #[must_use]
    pub fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    #[must_use]
    pub fn admin(&self) -> Option<&Endpoint> {
        self.admin.as_ref()
    }

    /// CPU µs used so far.
    ///
    /// # Errors
    ///
    /// When the broker has ended.
    pub fn cpu_micros(&self) -> Result<f64> {
        cpu_micros(self.pid()?)
    }

    /// Resident bytes now.
    ///
    /// # Errors
    ///
    /// When the broker has ended.
    pub fn resident_bytes(&self) -> Result<f64> {
        resident_bytes(self.pid()?)
    }

    /// # Errors
    ///
    /// When the broker has exited.
    pub fn pid(&self) -> Result<u32> {
        self.child.id().context("the broker has ended")
    }
}

fn tidemill(program: &Path, folder: &Path, port: u16, admin: &Endpoint) -> Command {
    let mut command = Command::new(program);
    command
        .args(["serve", "--listen", &format!("mqtt://127.0.0.1:{port}")])
        .args(["--admin", &format!("{}:{}", admin.host, admin.port)])
        // Some benchmarks store more messages for one session than the default limits allow.
        .args(["--set", "sessions.queue.messages=100000000", "--set", "sessions.queue.bytes=1099511627776"])
        .arg("--data")
        .arg(folder.join("data"));
    command
}
