//! A folder with certificates and config files, and the servers that a test starts on them.

use crate::broker::{Broker, READY_LIMIT, free_port};
use crate::certificates::Authority;
use crate::environment::interop;
use crate::mosquitto::Endpoint;
use crate::wait::until;
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

/// Where all servers listen, and the name in their certificate.
pub const HOST: &str = "127.0.0.1";
const COMMAND_LIMIT: Duration = Duration::from_secs(180);

/// Has `ca.crt`, and `NAME.crt` with `NAME.key` for [`HOST`] and for the client `pump-7`. Removed when dropped.
pub struct Site {
    folder: tempfile::TempDir,
}

/// A third-party server. It is killed when dropped.
pub struct Server {
    pub child: Child,
    pub endpoint: Endpoint,
}

impl Site {
    /// # Errors
    ///
    /// When the folder cannot be written.
    pub fn create() -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let authority = Authority::create(folder.path())?;
        authority.member(HOST)?;
        authority.member("pump-7")?;
        Ok(Self { folder })
    }

    #[must_use]
    pub fn path(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }

    /// Writes a file and returns its path.
    ///
    /// # Errors
    ///
    /// When it cannot be written.
    pub fn write(&self, name: &str, text: &str) -> Result<String> {
        std::fs::write(self.path(name), text)?;
        Ok(self.path(name))
    }

    /// The config of a listener. The port of a broker's first one does not matter: it gets that of [`Broker::mqtt`].
    #[must_use]
    pub fn listener(&self, protocol: &str, port: u16) -> Value {
        let (name, address) = (format!("{protocol}-{port}"), format!("{HOST}:{port}"));
        let mut listener = json!({"name": name, "protocol": protocol, "address": address});
        if matches!(protocol, "mqtts" | "wss") {
            let [certificate, key] = ["crt", "key"].map(|kind| self.path(&format!("{HOST}.{kind}")));
            listener["tls"] = json!({"certificateFile": certificate, "keyFile": key});
        }
        listener
    }

    /// Starts a broker without data. If `config` names no listeners, it has one for plain MQTT.
    ///
    /// # Errors
    ///
    /// As [`Broker::start`].
    pub async fn broker(&self, mut config: Value) -> Result<Broker> {
        if config["listeners"].is_null() {
            config["listeners"] = json!([self.listener("mqtt", 0)]);
        }
        Broker::with_json(config).await
    }

    /// Starts mosquitto with a listener, and `settings` behind it.
    ///
    /// # Errors
    ///
    /// As [`Self::serve`].
    pub async fn mosquitto(&self, settings: &str) -> Result<Server> {
        let port = free_port()?;
        // If root starts it, it would otherwise become a user that cannot read the folder.
        let config = format!("user root\nlistener {port} {HOST}\n{settings}\n");
        let config = self.write(&format!("{port}.conf"), &config)?;
        self.serve(self.command("mosquitto -c").arg(config), port).await
    }

    /// Starts a server and waits until it accepts connections at `port`.
    ///
    /// # Errors
    ///
    /// When it does not, with what it has printed.
    pub async fn serve(&self, command: &mut Command, port: u16) -> Result<Server> {
        let log_file = self.path(&format!("{port}.log"));
        let log = std::fs::File::create(&log_file)?;
        let child = command.stdout(log.try_clone()?).stderr(log).spawn();
        let child = child.with_context(|| format!("start {:?}", command.as_std()))?;
        until("a server", READY_LIMIT, || async { Ok(Some(TcpStream::connect((HOST, port)).await?)) })
            .await
            .with_context(|| std::fs::read_to_string(&log_file).unwrap_or_default())?;
        Ok(Server { child, endpoint: Endpoint::new(HOST, port) })
    }

    /// A command that runs in the folder. `line` is split at spaces.
    #[must_use]
    pub fn command(&self, line: &str) -> Command {
        let mut words = line.split_whitespace();
        let mut command = Command::new(words.next().unwrap_or_default());
        command.args(words).current_dir(&self.folder).stdin(Stdio::null()).kill_on_drop(true);
        command
    }

    /// The command for a script of `e2e/interop`, with the packages that are installed for it.
    ///
    /// # Errors
    ///
    /// As [`interop`].
    pub fn script(&self, name: &str) -> Result<Command> {
        let mut command = self.command(if name.ends_with(".py") { "python3 -B" } else { "node" });
        command.arg(interop_file(name));
        command
            .env("PYTHONPATH", interop()?.join("python"))
            .env("NODE_PATH", interop()?.join("node_modules"));
        Ok(command)
    }
}

/// A file of `e2e/interop`.
#[must_use]
pub fn interop_file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("interop").join(name)
}

/// Runs `command` to its end and returns its standard output.
///
/// # Errors
///
/// When it fails or hangs, with all that it has printed.
pub async fn output_of(command: &mut Command) -> Result<String> {
    let name = format!("{:?}", command.as_std());
    let output = tokio::time::timeout(COMMAND_LIMIT, command.output()).await;
    let output = output.with_context(|| format!("{name} hangs"))?.with_context(|| format!("start {name}"))?;
    let [said, complained] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    ensure!(output.status.success(), "{name}: {}\n{said}\n{complained}", output.status);
    Ok(said.into_owned())
}
