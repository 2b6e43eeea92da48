//! The same load on a stream of Valkey, which syncs before it answers, as the embedded log does.

use super::load::{self, APPENDED, BATCH, Check, ONCE, PAYLOAD_BYTES, READER, ROUND, SENDERS, UNTIL_ACKED};
use crate::table::Figure;
use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use std::ffi::OsStr;
use std::process::Stdio;
use std::time::{Duration, Instant};
use tidemill_e2e::broker::free_port;
use tidemill_e2e::connection::PATIENCE;
use tidemill_e2e::wait::until;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::process::Command;

pub(super) async fn run(program: &OsStr, count: usize) -> Result<Vec<Figure>> {
    let (folder, port) = (tempfile::tempdir()?, free_port()?);
    let mut command = Command::new(program);
    command.args(["--bind", "127.0.0.1", "--port", &port.to_string(), "--save", "", "--appendonly", "yes"]);
    command
        .args(["--appendfsync", "always", "--auto-aof-rewrite-percentage", "0", "--dir"])
        .arg(folder.path());
    let _server = command.stdout(Stdio::null()).kill_on_drop(true).spawn()?;
    let mut client = until("Valkey", PATIENCE, || async { Client::connect(port).await.map(Some) }).await?;

    let started = Instant::now();
    try_join_all((0..SENDERS).map(|sender| append(port, sender, count))).await?;
    let mut figures = vec![load::rate(APPENDED, count, started.elapsed())];
    for (names, group) in [(READER, None), (UNTIL_ACKED, Some("acked")), (ONCE, Some("once"))] {
        figures.extend(load::percentiles(names, &receive(&mut client, group, count).await?));
    }
    Ok(figures)
}

async fn append(port: u16, sender: usize, count: usize) -> Result<()> {
    let mut client = Client::connect(port).await?;
    // The topic is the name of the only field.
    let head =
        format!("*5\r\n$4\r\nXADD\r\n$1\r\ns\r\n$1\r\n*\r\n$7\r\nacked/{sender}\r\n${PAYLOAD_BYTES}\r\n");
    for round in 0..count / ROUND {
        let mut commands = Vec::new();
        for payload in load::batch(sender, round) {
            [head.as_bytes(), &payload, b"\r\n"].iter().for_each(|part| commands.extend_from_slice(part));
        }
        client.call(commands).await?;
    }
    Ok(())
}

async fn receive(client: &mut Client, group: Option<&str>, count: usize) -> Result<Vec<Duration>> {
    let (mut check, mut times, mut last) = (Check::default(), Vec::new(), "0".to_owned());
    if let Some(group) = group {
        client.call(format!("XGROUP CREATE s {group} 0\r\n")).await?;
    }
    while check.count() < count {
        let command = match group {
            None => format!("XREAD COUNT {BATCH} STREAMS s {last}\r\n"),
            Some("once") => format!("XREADGROUP GROUP once c COUNT {BATCH} NOACK STREAMS s >\r\n"),
            Some(group) => format!("XREADGROUP GROUP {group} c COUNT {BATCH} STREAMS s >\r\n"),
        };
        let started = Instant::now();
        let answer = client.call(command).await?;
        times.push(started.elapsed());
        // The name of the stream, then id, field and value of each entry.
        let texts: Vec<_> =
            answer.lines().filter(|line| !line.starts_with(['*', '$', '+'])).skip(1).collect();
        texts.chunks_exact(3).try_for_each(|entry| check.message(entry[2].as_bytes()))?;
        let ids: Vec<_> = texts.into_iter().step_by(3).collect();
        last = (*ids.last().context("messages are missing")?).to_owned();
        if group == Some("acked") {
            client.call(format!("XACK s acked {}\r\n", ids.join(" "))).await?;
        }
    }
    Ok(times)
}

struct Client(TcpStream);

impl Client {
    async fn connect(port: u16) -> Result<Self> {
        let socket = TcpStream::connect(("127.0.0.1", port)).await?;
        socket.set_nodelay(true)?;
        Ok(Self(socket))
    }

    /// A PING follows the commands, so that the end of their answers is found without parsing them.
    async fn call(&mut self, commands: impl Into<Vec<u8>>) -> Result<String> {
        let (mut commands, mut answer) = (commands.into(), Vec::with_capacity(2 * BATCH * PAYLOAD_BYTES));
        commands.extend_from_slice(b"PING\r\n");
        self.0.write_all(&commands).await?;
        while !answer.ends_with(b"+PONG\r\n") {
            let read = tokio::time::timeout(PATIENCE, self.0.read_buf(&mut answer)).await??;
            ensure!(read > 0 && !answer.starts_with(b"-"), "refused: {}", String::from_utf8_lossy(&answer));
        }
        Ok(String::from_utf8(answer)?)
    }
}
