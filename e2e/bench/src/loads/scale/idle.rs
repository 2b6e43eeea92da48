//! The idle clients of one broker. They run in a child process, because one process cannot have enough open files for the
//! clients of all brokers.
//!
//! The child prints an empty line when all clients have subscribed. It then prints the offline microseconds of each
//! client that has reconnected.

use super::TIMEOUT;
use crate::clients::concurrently;
use anyhow::{Context, Result};
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidemill_e2e::connection::Connection;
use tidemill_e2e::mosquitto::Endpoint;
use tidemill_e2e::site::HOST;
use tidemill_e2e::wait::until;
use tidemill_load::latencies::Latencies;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader, Lines};
use tokio::net::TcpStream;
use tokio::process::{Child, ChildStdout, Command};
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// Clients of one process that connect at the same time. With few of them, brokers cannot batch the frames to their
/// peers, and the setup takes much longer.
const CONCURRENT: usize = 256;

/// The options of a child process.
#[derive(clap::Args)]
pub(crate) struct Plan {
    pub(super) clients: u64,
    pub(super) port: u16,
    /// The ports for reconnects.
    pub(super) fallback: Vec<u16>,
}

/// The process is killed when this value is dropped.
pub(super) struct IdleClients {
    clients: u64,
    lines: Lines<BufReader<ChildStdout>>,
    _child: Child,
}

impl IdleClients {
    /// Waits until all clients have subscribed.
    pub(super) async fn start(Plan { clients, port, fallback }: Plan) -> Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        command
            .args(["idle-clients", &clients.to_string(), &port.to_string()])
            .args(fallback.iter().map(u16::to_string));
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
        let lines = BufReader::new(child.stdout.take().context("a piped output")?).lines();
        let mut process = Self { clients, lines, _child: child };
        process.next_line().await.map(|_| process)
    }

    /// Returns the time from the disconnect to the new SUBACK of each client.
    pub(super) async fn wait_for_reconnects(&mut self) -> Result<Latencies> {
        let mut offline = Latencies::default();
        for _ in 0..self.clients {
            offline.add(self.next_line().await?.parse()?);
        }
        Ok(offline)
    }

    pub(super) async fn has_reconnected(&mut self) -> bool {
        timeout(Duration::from_millis(10), self.next_line()).await.is_ok()
    }

    async fn next_line(&mut self) -> Result<String> {
        timeout(TIMEOUT, self.lines.next_line()).await??.context("a process with idle clients has exited")
    }
}

/// The work of a child process. It ends with its standard input.
pub(crate) async fn serve(Plan { clients, port, fallback }: Plan) -> Result<()> {
    let connect = |number| async move { Ok((number, subscribe(port, number, port).await?)) };
    let reconnects = Arc::new(Semaphore::new(CONCURRENT));
    for (number, mut socket) in concurrently(clients, CONCURRENT, connect).await? {
        // Consecutive clients use the same broker, so that it can batch their routes.
        let next = fallback[(number * fallback.len() as u64 / clients) as usize];
        let reconnects = Arc::clone(&reconnects);
        tokio::spawn(async move {
            loop {
                // Nothing is published to the client, so the read ends with the connection.
                let _ = socket.read_u8().await;
                drop(socket);
                let (since, _permit) = (Instant::now(), reconnects.acquire().await);
                let Ok(new) = Box::pin(subscribe(port, number, next)).await else { return };
                socket = new;
                println!("{}", since.elapsed().as_micros());
            }
        });
    }
    println!();
    Ok(tokio::task::spawn_blocking(|| std::io::stdin().lines().for_each(drop)).await?)
}

/// Returns only the socket, so that the buffers of an idle client are freed.
async fn subscribe(site: u16, number: u64, port: u16) -> Result<TcpStream> {
    until("a SUBACK", TIMEOUT, || async move {
        let mut client =
            Connection::open_idle(&Endpoint::new(HOST, port), &format!("scale-{site}-{number}")).await?;
        client.subscribe(&[&format!("site/{site}/device/{number}/commands")], 0).await?;
        Ok(Some(client.stream))
    })
    .await
}
