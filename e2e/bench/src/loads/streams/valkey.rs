//! The same load on a stream of Valkey, which syncs before it responds, as the embedded log does.

use super::{
    APPENDED, BATCH, Check, ONCE, PAYLOAD_BYTES, READER, ROUND, SENDERS, UNTIL_ACKED, batch, whole_rounds,
};
use crate::runner::Load;
use crate::servers::Run;
use crate::table::rate;
use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use std::time::Instant;
use tidemill_e2e::broker::free_port;
use tidemill_e2e::connection::PATIENCE;
use tidemill_e2e::site::HOST;
use tidemill_load::latencies::Latencies;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::process::Command;

pub(crate) fn stream(count: u64) -> impl Load {
    async move |run: &Run| {
        // `make bench` reports that it cannot install Valkey.
        let Some(program) = std::env::var_os("TIDEMILL_E2E_VALKEY") else { return Ok(Vec::new()) };
        let (count, port, mut command) = (whole_rounds(run, count), free_port()?, Command::new(program));
        command.args(["--bind", HOST, "--port", &port.to_string(), "--save", "", "--appendonly", "yes"]);
        command.args([
            "--appendfsync",
            "always",
            "--auto-aof-rewrite-percentage",
            "0",
            "--dir",
            &run.site.path(""),
        ]);
        let _server = run.site.serve(command.kill_on_drop(true), port).await?;
        let started = Instant::now();
        try_join_all((0..SENDERS).map(|source| append(port, source, count))).await?;
        let mut figures = vec![(APPENDED, rate(count, started))];
        for (name, group) in [(READER, None), (UNTIL_ACKED, Some("acked")), (ONCE, Some("once"))] {
            figures.push((name, receive(port, group, count).await?));
        }
        Ok(figures)
    }
}

async fn append(port: u16, source: u32, count: u64) -> Result<()> {
    let mut client = Client::connect(port).await?;
    // The topic is the name of the only field.
    let head =
        format!("*5\r\n$4\r\nXADD\r\n$1\r\ns\r\n$1\r\n*\r\n$7\r\nacked/{source}\r\n${PAYLOAD_BYTES}\r\n");
    for round in 0..count / ROUND {
        client.call(batch(source, round, &head, "\r\n")).await?;
    }
    Ok(())
}

async fn receive(port: u16, group: Option<&str>, count: u64) -> Result<f64> {
    let mut client = Client::connect(port).await?;
    let (mut check, mut times, mut last) = (Check::default(), Latencies::default(), "0".to_owned());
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
        times.add_since(started);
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
    Ok(times.millis(99))
}

struct Client(TcpStream);

impl Client {
    async fn connect(port: u16) -> Result<Self> {
        let socket = TcpStream::connect((HOST, port)).await?;
        socket.set_nodelay(true)?;
        Ok(Self(socket))
    }

    /// A PING follows the commands, so that the end of their answers is found without parsing them.
    async fn call(&mut self, commands: impl Into<Vec<u8>>) -> Result<String> {
        let (mut commands, mut answer) =
            (commands.into(), Vec::with_capacity(2 * BATCH as usize * PAYLOAD_BYTES));
        commands.extend_from_slice(b"PING\r\n");
        self.0.write_all(&commands).await?;
        while !answer.ends_with(b"+PONG\r\n") {
            let read = tokio::time::timeout(PATIENCE, self.0.read_buf(&mut answer)).await??;
            ensure!(read > 0 && !answer.starts_with(b"-"), "refused: {}", String::from_utf8_lossy(&answer));
        }
        Ok(String::from_utf8(answer)?)
    }
}
