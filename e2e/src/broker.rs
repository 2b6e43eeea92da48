//! A broker process, and requests to its admin port.
//!
//! A method fails when the broker has exited, its admin port does not respond within 5 s, or a wait exceeds
//! [`READY_LIMIT`].
#![allow(clippy::missing_errors_doc, reason = "the module comment lists the errors")]

use crate::environment::{binary, producer};
use crate::mosquitto::Endpoint;
use crate::process::Process;
use crate::wait::{until, until_ok, until_true};
use anyhow::{Context, Result, bail, ensure};
use parking_lot::Mutex;
use rustix::process::Signal;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::net::{SocketAddr, TcpListener};
use std::ops::{Deref, Range};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;
use tidemill_contract::admin::BrokerStatus;
use tidemill_contract::admin::store::{StoreState, StoreStatus};
use tidemill_contract::config::{Config, Kafka, KafkaProducer};
use tidemill_testkit::http::{content_headers, try_request};

/// How long a broker may take to become ready, including the first takeover of a group whose log is in Kafka.
pub const READY_LIMIT: Duration = Duration::from_secs(90);

/// How many warnings the report of a failed run has.
const WARNINGS_MAX: usize = 20;
/// How many closed connections that report has.
const CLOSES_MAX: usize = 5;

/// A broker process of one test. It is killed when dropped; its log stays in its folder.
pub struct Broker {
    process: Process,
    config_file: PathBuf,
    admin: Endpoint,
    mqtt: Endpoint,
    /// It is deleted after the process is killed.
    directory: Option<TempDir>,
}

/// A port on loopback that is free, each time another one. It is below those that the system gives to outgoing connections,
/// so that none of them takes the port of a server that is being restarted.
pub fn free_port() -> Result<u16> {
    const PORTS: Range<u16> = 20_000..30_000;
    const BLOCK: u16 = 50;
    // A port is unbound while its server starts or restarts. So that no other test process takes it then, a process
    // reserves a block of ports by listening on the first one until it exits.
    static RESERVED: Mutex<(Vec<TcpListener>, Range<u16>)> = Mutex::new((Vec::new(), 0..0));
    let bind = |port: u16| TcpListener::bind(("127.0.0.1", port)).ok();
    let (reservations, unused) = &mut *RESERVED.lock();
    loop {
        if let Some(port) = unused.find(|port| bind(*port).is_some()) {
            return Ok(port);
        }
        let mut blocks = PORTS.step_by(BLOCK.into());
        let (first, listener) =
            blocks.find_map(|first| Some((first, bind(first)?))).context("no port is free")?;
        reservations.push(listener);
        *unused = first + 1..first + BLOCK;
    }
}

/// A free address on loopback, for a server behind a relay.
pub(crate) fn free_address() -> Result<SocketAddr> {
    Ok(SocketAddr::from(([127, 0, 0, 1], free_port()?)))
}

impl Broker {
    /// Writes `config` into `folder` with new ports for MQTT and admin, starts the process and waits until it is ready.
    pub async fn start(folder: &Path, config: Config, environment: &[(&str, &str)]) -> Result<Self> {
        let mut broker = Self::spawn(folder, config, environment)?;
        broker.wait_until_ready().await?;
        Ok(broker)
    }

    /// Like [`Self::start`], in a temporary directory.
    pub async fn standalone(config: Config) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let mut broker = Box::pin(Self::start(directory.path(), config, &[])).await?;
        broker.directory = Some(directory);
        Ok(broker)
    }

    pub async fn with_json(config: Value) -> Result<Self> {
        Box::pin(Self::standalone(serde_json::from_value(config)?)).await
    }

    pub async fn on_kafka(kafka: Kafka) -> Result<Self> {
        Box::pin(Self::standalone(Config { kafka: Some(kafka), ..Config::default() })).await
    }

    /// Like [`Self::start`], but does not wait, because several brokers may need each other to become ready.
    pub fn spawn(folder: &Path, config: Config, environment: &[(&str, &str)]) -> Result<Self> {
        Self::spawn_program(&binary("tidemill-broker")?, folder, config, environment)
    }

    /// Like [`Self::spawn`], with another build of the broker.
    pub fn spawn_program(
        program: &Path,
        folder: &Path,
        mut config: Config,
        environment: &[(&str, &str)],
    ) -> Result<Self> {
        let (mqtt, admin) = (free_port()?, free_port()?);
        config.listeners.0.retain(|listener| !listener.is_optional());
        config.listeners.0[0].address = format!("127.0.0.1:{mqtt}");
        config.admin.address = format!("127.0.0.1:{admin}");
        config.data.directory = folder.join("data");
        if producer()? == KafkaProducer::Librdkafka {
            select_librdkafka(&mut config);
        }
        std::fs::create_dir_all(folder)?;
        let config_file = folder.join("broker.yaml");
        std::fs::write(&config_file, serde_json::to_string_pretty(&config)?)?;
        let mut command = Command::new(program);
        command.args(["serve", "--config"]).arg(&config_file).envs(environment.iter().copied());
        Ok(Self {
            process: Process::spawn(command, &folder.join("broker.log"), None)?,
            config_file,
            admin: Endpoint::new("127.0.0.1", admin),
            mqtt: Endpoint::new("127.0.0.1", mqtt),
            directory: None,
        })
    }

    /// Starts a broker without a config file, and does not wait. Each of `settings` is the value of a `--set` flag.
    pub fn spawn_with_flags(folder: &Path, settings: &[String]) -> Result<Self> {
        let [mqtt, admin] = [free_port()?, free_port()?].map(|port| Endpoint::new("127.0.0.1", port));
        let mut command = Command::new(binary("tidemill-broker")?);
        command.args(["serve", "--listen", &format!("mqtt://127.0.0.1:{}", mqtt.port)]);
        command.args(["--admin", &format!("127.0.0.1:{}", admin.port), "--data"]).arg(folder.join("data"));
        command.args(settings.iter().flat_map(|setting| ["--set", setting]));
        let process = Process::spawn(command, &folder.join("broker.log"), None)?;
        Ok(Self { process, config_file: PathBuf::new(), admin, mqtt, directory: None })
    }

    #[must_use]
    pub fn mqtt(&self) -> &Endpoint {
        &self.mqtt
    }

    #[must_use]
    pub fn admin(&self) -> &Endpoint {
        &self.admin
    }

    #[must_use]
    pub fn config_file(&self) -> &Path {
        &self.config_file
    }

    /// The log of all starts of the broker.
    pub fn log(&self) -> Result<String> {
        std::fs::read_to_string(self.log_file()).context("the broker's log")
    }

    /// The last warnings and errors in its log, newest first. The last connections that the broker closed follow them,
    /// because an MQTT 3.x client receives no reason.
    #[must_use]
    pub fn warnings(&self) -> String {
        let log = self.log().unwrap_or_default();
        let is_news = |line: &&str| !line.contains("\"level\":\"INFO\"");
        let is_close =
            |line: &&str| line.contains("\"client closed\"") && !line.contains("\"connection_lost\"");
        let news = log.lines().filter(is_news).rev().take(WARNINGS_MAX);
        let closes = log.lines().filter(is_close).rev().take(CLOSES_MAX);
        news.chain(closes).collect::<Vec<_>>().join("\n")
    }

    pub fn process_id(&self) -> Result<u32> {
        self.id()
    }

    /// CPU µs used so far.
    pub fn cpu_micros(&self) -> Result<f64> {
        crate::usage::cpu_micros(self.id()?)
    }

    /// Resident memory in bytes.
    pub fn resident_bytes(&self) -> Result<f64> {
        crate::usage::resident_bytes(self.id()?)
    }

    /// Peak resident memory in bytes.
    pub fn peak_bytes(&self) -> Result<f64> {
        crate::usage::peak_bytes(self.id()?)
    }

    /// The value of a counter or gauge without labels.
    pub async fn metric(&self, name: &str) -> Result<f64> {
        metric(&self.admin, name).await?.with_context(|| format!("no metric {name}"))
    }

    /// Waits until `/readyz` answers 200.
    pub async fn wait_until_ready(&mut self) -> Result<()> {
        let is_ready = async || (get(&self.admin, "/readyz").await.ok()?.0 == 200).then_some(());
        self.wait_for("a ready broker", READY_LIMIT, is_ready).await
    }

    /// Waits until a standalone broker serves all partition groups. With a slow store, it is ready before that.
    pub async fn loaded(self) -> Result<Self> {
        let is_loaded = |status: &BrokerStatus| status.partition_groups.iter().all(|group| group.serving);
        self.wait_for_status("all partition groups are served", is_loaded).await?;
        Ok(self)
    }

    /// The broker's status, as its admin port reports it.
    pub async fn status(&self) -> Result<BrokerStatus> {
        get_json(&self.admin, "/v1/status").await
    }

    /// Waits until the broker's status satisfies `wanted`.
    pub async fn wait_for_status(
        &self,
        what: &str,
        wanted: impl Fn(&BrokerStatus) -> bool,
    ) -> Result<BrokerStatus> {
        until(what, READY_LIMIT, || async {
            let status = self.status().await?;
            Ok(wanted(&status).then_some(status))
        })
        .await
    }

    /// Waits until the broker reports no health issues.
    pub async fn wait_until_healthy(&self) -> Result<BrokerStatus> {
        self.wait_for_status("no health issues", |status| status.troubles.is_empty()).await
    }

    /// Waits until the reason of a health issue contains `text`.
    pub async fn wait_for_issue(&self, text: &str) -> Result<BrokerStatus> {
        self.wait_for_status(text, |status| status.troubles.iter().any(|issue| issue.reason.contains(text)))
            .await
    }

    pub async fn wait_for_metric(&self, name: &str, wanted: impl Fn(f64) -> bool) -> Result<()> {
        let check = || async {
            let value = self.metric(name).await?;
            ensure!(wanted(value), "the value is {value}");
            Ok(())
        };
        until_ok(name, READY_LIMIT, check).await
    }

    /// Waits until a GET request for `path` returns `status`.
    pub async fn wait_for_response(&self, path: &str, status: u16) -> Result<()> {
        until_true(path, READY_LIMIT, || async { Ok(get(&self.admin, path).await?.0 == status) }).await
    }

    /// Waits until [`Self::log`] contains `text` at least `count` times.
    pub async fn wait_until_logged(&self, text: &str, count: usize) -> Result<()> {
        until_true(text, READY_LIMIT, || async { Ok(self.log()?.matches(text).count() >= count) }).await
    }

    /// Waits until the broker reports this state of its database.
    pub async fn wait_for_store(&self, state: StoreState) -> Result<StoreStatus> {
        until(&format!("the store state {state:?}"), READY_LIMIT, || async {
            let store = self.status().await?.store.context("the status has no store")?;
            ensure!(store.state == state, "{store:?}");
            Ok(Some(store))
        })
        .await
    }

    /// Kills the process with `kill -9`, so that it cannot flush anything. It fails if the process had already exited.
    pub async fn kill(&mut self) -> Result<()> {
        if let Some(status) = self.exit_status() {
            bail!("broker ended with {status}:\n{}", self.log_tail());
        }
        self.end(Signal::KILL).await.map(drop)
    }

    /// Sends SIGTERM, and expects the exit status 0.
    pub async fn terminate(&mut self) -> Result<()> {
        let status = self.end(Signal::TERM).await?;
        ensure!(status.success(), "broker ended with {status}:\n{}", self.log_tail());
        Ok(())
    }

    /// Sets an environment variable for the next starts.
    pub fn set_variable(&mut self, name: &str, value: &str) {
        self.process.command().env(name, value);
    }

    /// Sets the build of the broker for the next starts.
    pub fn set_program(&mut self, program: &Path) {
        let previous = std::mem::replace(self.process.command(), Command::new(program));
        let variables = previous.get_envs().filter_map(|(name, value)| Some((name, value?)));
        self.process.command().args(previous.get_args()).envs(variables);
    }

    /// Starts the process again on the same data and ports and waits until it is ready.
    pub async fn restart(&mut self) -> Result<()> {
        self.relaunch()?;
        self.wait_until_ready().await
    }

    pub async fn kill_and_restart(&mut self) -> Result<()> {
        self.kill().await?;
        self.restart().await
    }

    pub async fn terminate_and_restart(&mut self) -> Result<()> {
        self.terminate().await?;
        self.restart().await
    }
}

impl Deref for Broker {
    type Target = Process;

    fn deref(&self) -> &Process {
        &self.process
    }
}

impl Drop for Broker {
    /// The log is deleted with its directory, so a failed test prints the warnings.
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!(
                "the last warnings in {}, newest first:\n{}",
                self.log_file().display(),
                self.warnings()
            );
        }
    }
}

fn select_librdkafka(config: &mut Config) {
    if let Some(kafka) = &mut config.kafka {
        kafka.producer = KafkaProducer::Librdkafka;
    }
    for kafka in config.bridges.iter_mut().filter_map(|bridge| bridge.kafka.as_mut()) {
        kafka.producer = Some(KafkaProducer::Librdkafka);
    }
}

/// The value of a counter or gauge without labels from the admin port `admin`; `None` if there is no such metric.
pub async fn metric(admin: &Endpoint, name: &str) -> Result<Option<f64>> {
    let (status, text) = get(admin, "/metrics").await?;
    ensure!(status == 200, "/metrics answered {status}");
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    value.map(|value| value.parse().context("a number")).transpose()
}

/// Sends an HTTP/1.1 GET and returns status and body. A local broker gets its `admin.token`.
pub async fn get(endpoint: &Endpoint, path: &str) -> Result<(u16, String)> {
    request(endpoint, "GET", path).await
}

/// Like [`get`], for a JSON response with the status 200.
pub async fn get_json<T: DeserializeOwned>(endpoint: &Endpoint, path: &str) -> Result<T> {
    let (status, body) = get(endpoint, path).await?;
    ensure!(status == 200, "{path} returned {status}: {body}");
    Ok(serde_json::from_str(&body)?)
}

/// Like [`get`], with any method.
pub async fn request(endpoint: &Endpoint, method: &str, path: &str) -> Result<(u16, String)> {
    request_json(endpoint, method, path, "").await
}

/// Like [`request`], with a JSON body.
pub async fn request_json(
    endpoint: &Endpoint,
    method: &str,
    path: &str,
    body: &str,
) -> Result<(u16, String)> {
    let content = if body.is_empty() { String::new() } else { content_headers(body) };
    let headers = format!("host: {}\r\n{content}", endpoint.host);
    let response = try_request((endpoint.host.as_str(), endpoint.port), method, path, &headers, body);
    let response =
        tokio::time::timeout(Duration::from_secs(5), response).await.context("no answer in 5 s")??;
    Ok((response.status, response.body))
}
