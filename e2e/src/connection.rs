//! A client's connection on a raw socket. It answers nothing by itself.
//!
//! A method fails when the connection is closed, the broker rejects the request, or a read exceeds [`PATIENCE`].
#![allow(clippy::missing_errors_doc, reason = "the module comment lists the errors")]

use crate::mosquitto::Endpoint;
use crate::wire::{Connect, Input, PINGREQ, RawPacket, kind, put_subscribe};
use anyhow::{Context, Result, ensure};
use bytes::{BufMut, BytesMut};
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

/// A broker that is silent for this long has stopped responding, even where a write to disk takes seconds.
pub const PATIENCE: Duration = Duration::from_secs(30);

pub struct Connection {
    pub stream: TcpStream,
    pub input: Input,
    pub output: BytesMut,
}

impl Connection {
    /// Connects with MQTT 3.1.1 and reads the CONNACK.
    pub async fn open(endpoint: &Endpoint, client_id: &str, clean: bool) -> Result<Self> {
        Ok(Self::open_as(endpoint, Connect::new(4, client_id, clean)).await?.0)
    }

    /// Connects and reads the CONNACK. Also returns its session-present flag.
    pub async fn open_as(endpoint: &Endpoint, connect: Connect<'_>) -> Result<(Self, bool)> {
        let mut connection = Self::dial(endpoint).await?;
        connect.write(&mut connection.output);
        let response = connection.exchange().await?;
        ensure!(response.kind() == kind::CONNACK, "expected CONNACK, got {response:?}");
        ensure!(response.body.get(1) == Some(&0), "CONNACK rejects {}: {response:?}", connect.client_id);
        Ok((connection, response.body[0] == 1))
    }

    /// Connects with MQTT 3.1.1, a clean session and no keep alive, and reads the CONNACK.
    pub async fn open_idle(endpoint: &Endpoint, client_id: &str) -> Result<Self> {
        Ok(Self::open_as(endpoint, Connect::idle(4, client_id)).await?.0)
    }

    /// Opens the socket and sends nothing.
    pub async fn dial(endpoint: &Endpoint) -> Result<Self> {
        let stream = TcpStream::connect((endpoint.host.as_str(), endpoint.port)).await?;
        stream.set_nodelay(true)?;
        Ok(Self::over(stream))
    }

    pub fn over(stream: TcpStream) -> Self {
        Self { stream, input: Input::default(), output: BytesMut::new() }
    }

    /// Subscribes to all of `filters` at `qos` and reads the SUBACK. Only for MQTT 3.1.1.
    pub async fn subscribe(&mut self, filters: &[&str], qos: u8) -> Result<()> {
        let entries: Vec<_> = filters.iter().map(|filter| (*filter, qos)).collect();
        put_subscribe(&mut self.output, false, 1, &entries);
        let answer = self.exchange().await?;
        let reasons = answer.body.get(2..).unwrap_or_default();
        ensure!(
            answer.kind() == kind::SUBACK
                && reasons.len() == filters.len()
                && reasons.iter().all(|granted| *granted == qos),
            "SUBSCRIBE was refused"
        );
        Ok(())
    }

    /// Writes what is queued and reads the next packet.
    pub async fn exchange(&mut self) -> Result<RawPacket> {
        self.flush().await?;
        self.next_packet().await
    }

    pub async fn next_packet(&mut self) -> Result<RawPacket> {
        loop {
            if let Some(packet) = self.input.next_packet() {
                return Ok(packet);
            }
            tokio::time::timeout(PATIENCE, self.read_some()).await.context("no answer for 30 s")??;
        }
    }

    /// Sends PINGREQ and waits for PINGRESP: the broker has then read everything before it. Returns how many packets
    /// came in between.
    pub async fn round_trip(&mut self) -> Result<u32> {
        self.output.put_slice(&PINGREQ);
        self.flush().await?;
        let mut others = 0;
        while self.next_packet().await?.kind() != kind::PINGRESP {
            others += 1;
        }
        Ok(others)
    }

    /// Reads the available bytes into `input`, without a deadline. Cancel-safe.
    pub async fn read_some(&mut self) -> Result<()> {
        self.input.read_some(&mut self.stream).await
    }

    /// Writes what is queued.
    pub async fn flush(&mut self) -> Result<()> {
        while !self.output.is_empty() {
            self.stream.write_buf(&mut self.output).await?;
        }
        Ok(())
    }
}
