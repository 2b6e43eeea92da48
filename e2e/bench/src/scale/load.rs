//! The idle clients of one broker. They run in a child process, because one process cannot have enough open files for the
//! clients of all brokers.
//!
//! The child reads one command per line on its standard input, and writes one line of JSON when the command is done.

use super::PATIENCE;
use anyhow::{Context, Result, bail};
use futures::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidemill_e2e::connection::Connection;
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::wait::until;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// Clients of one process that connect or subscribe at the same time. With few of them, brokers cannot batch the
/// frames to their peers, and the setup takes much longer.
const CONCURRENT: usize = 256;
const RETRY: Duration = Duration::from_millis(100);

/// The options of a child process. All brokers are on loopback.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Plan {
    #[arg(long)]
    pub(super) clients: usize,
    #[arg(long)]
    pub(super) port: u16,
    /// Where clients reconnect.
    #[arg(long = "fallback-port", required = true)]
    pub(super) fallback_ports: Vec<u16>,
}

/// A child process. It is killed when dropped.
pub(super) struct Load {
    clients: usize,
    commands: ChildStdin,
    replies: BufReader<ChildStdout>,
    _child: Child,
}

impl Load {
    /// Starts the process and waits until all its clients are connected.
    pub(super) async fn connect(plan: Plan) -> Result<Self> {
        let mut child = Command::new(std::env::current_exe()?)
            .args([
                "scale-load".to_owned(),
                format!("--clients={}", plan.clients),
                format!("--port={}", plan.port),
            ])
            .args(plan.fallback_ports.iter().map(|port| format!("--fallback-port={port}")))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let commands = child.stdin.take().context("a piped input")?;
        let replies = BufReader::new(child.stdout.take().context("a piped output")?);
        let mut load = Self { clients: plan.clients, commands, replies, _child: child };
        load.ask("connect").await?;
        Ok(load)
    }

    pub(super) async fn subscribe(&mut self) -> Result<()> {
        self.ask("subscribe").await.map(drop)
    }

    /// The time from the disconnect to the new SUBACK, for each client that has reconnected since the last call.
    pub(super) async fn take_offline_micros(&mut self) -> Result<Vec<u32>> {
        self.ask("report").await
    }

    /// Waits until all clients have reconnected. Returns the same as [`Self::take_offline_micros`].
    pub(super) async fn wait_for_reconnects(&mut self) -> Result<Vec<u32>> {
        let (mut micros, started) = (Vec::new(), Instant::now());
        while micros.len() < self.clients {
            anyhow::ensure!(
                started.elapsed() < PATIENCE,
                "{} of {} clients reconnected",
                micros.len(),
                self.clients
            );
            sleep(RETRY).await;
            micros.extend(self.take_offline_micros().await?);
        }
        Ok(micros)
    }

    async fn ask(&mut self, command: &str) -> Result<Vec<u32>> {
        self.commands.write_all(format!("{command}\n").as_bytes()).await?;
        let mut reply = String::new();
        let read = timeout(PATIENCE, self.replies.read_line(&mut reply)).await;
        read.with_context(|| format!("a load process did not finish `{command}`"))??;
        serde_json::from_str(&reply).with_context(|| format!("a load process failed in `{command}`"))
    }
}

/// What the clients of a child process share.
struct Clients {
    plan: Plan,
    reconnects: Semaphore,
    offline_micros: Mutex<Vec<u32>>,
}

/// The work of a child process. Ends with its standard input.
///
/// # Errors
///
/// When a client cannot connect or subscribe.
pub(crate) async fn serve(plan: Plan) -> Result<()> {
    let reconnects = Semaphore::new(CONCURRENT);
    let clients = Arc::new(Clients { plan, reconnects, offline_micros: Mutex::default() });
    let (mut connected, mut tasks) = (Vec::new(), JoinSet::new());
    while let Some(command) = tokio::task::spawn_blocking(|| std::io::stdin().lines().next()).await? {
        match command?.as_str() {
            "connect" => {
                let connect = |number| {
                    let (clients, port) = (&clients, clients.plan.port);
                    until("a CONNACK", PATIENCE, move || async move {
                        clients.connect(number, port).await.map(Some)
                    })
                };
                connected = stream::iter(0..clients.plan.clients)
                    .map(connect)
                    .buffered(CONCURRENT)
                    .try_collect()
                    .await?;
            }
            "subscribe" => {
                let subscribed = stream::iter(connected.drain(..).enumerate())
                    .map(|(number, stream)| clients.subscribe(number, stream))
                    .buffered(CONCURRENT);
                for (number, stream) in subscribed.try_collect::<Vec<_>>().await?.into_iter().enumerate() {
                    tasks.spawn(Arc::clone(&clients).stay_connected(number, stream));
                }
            }
            "report" => {}
            other => bail!("unknown command `{other}`"),
        }
        println!("{:?}", std::mem::take(&mut *clients.offline_micros.lock()));
    }
    Ok(())
}

impl Clients {
    /// Returns only the socket, so that the buffers of an idle client are freed.
    async fn connect(&self, number: usize, port: u16) -> Result<TcpStream> {
        let id = format!("scale-{}-{number}", self.plan.port);
        Ok(Connection::open_idle(&Endpoint::new("127.0.0.1", port), &id).await?.stream)
    }

    async fn subscribe(&self, number: usize, stream: TcpStream) -> Result<TcpStream> {
        let mut connection = Connection::over(stream);
        connection.subscribe(&[&format!("site/{}/device/{number}/commands", self.plan.port)], 0).await?;
        Ok(connection.stream)
    }

    async fn stay_connected(self: Arc<Self>, number: usize, mut stream: TcpStream) {
        loop {
            // Nothing is published to the client, so the read ends with the connection.
            let _ = stream.read_u8().await;
            drop(stream);
            let since = Instant::now();
            stream = Box::pin(self.reconnect(number)).await;
            self.offline_micros.lock().push(u32::try_from(since.elapsed().as_micros()).unwrap_or(u32::MAX));
        }
    }

    /// Retries until the parent ends this process.
    async fn reconnect(&self, number: usize) -> TcpStream {
        // Consecutive clients use the same broker, so that it can batch their routes.
        let port = self.plan.fallback_ports[number * self.plan.fallback_ports.len() / self.plan.clients];
        loop {
            let permit = self.reconnects.acquire().await;
            if let Ok(stream) = self.connect(number, port).await
                && let Ok(stream) = self.subscribe(number, stream).await
            {
                return stream;
            }
            drop(permit);
            sleep(RETRY).await;
        }
    }
}
