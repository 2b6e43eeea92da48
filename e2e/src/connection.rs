//! A client's connection on a raw socket. It answers nothing by itself.
//!
//! A method fails when the connection is closed, the broker rejects the request, or a read exceeds [`PATIENCE`].
#![allow(clippy::missing_errors_doc, reason = "the module comment lists the errors")]

use crate::mosquitto::Endpoint;
use crate::wire::{Input, PINGREQ, RawPacket, kind, put_connect, put_login, put_subscribe};
use anyhow::{Context, Result, ensure};
use bytes::{BufMut, BytesMut};
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

/// A broker that is silent for this long has lost something.
pub const PATIENCE: Duration = Duration::from_secs(20);

#[derive(Debug, Clone, Copy)]
pub struct Hello<'a> {
    /// Protocol level: 4 or 5.
    pub level: u8,
    pub client_id: &'a str,
    /// Clean session; in 5.0 clean start.
    pub clean: bool,
    /// Properties of a 5.0 CONNECT, encoded.
    pub properties: &'a [u8],
}

pub struct Connection {
    pub stream: TcpStream,
    pub input: Input,
    pub output: BytesMut,
}

impl Connection {
    /// Connects with MQTT 3.1.1 and reads the CONNACK.
    pub async fn open(endpoint: &Endpoint, client_id: &str, clean: bool) -> Result<Self> {
        let hello = Hello { level: 4, client_id, clean, properties: &[] };
        Self::open_as(endpoint, hello).await.map(|(connection, _)| connection)
    }

    /// Connects and reads the CONNACK. Also returns its session-present flag.
    pub async fn open_as(endpoint: &Endpoint, hello: Hello<'_>) -> Result<(Self, bool)> {
        let mut connection = Self::dial(endpoint).await?;
        put_connect(&mut connection.output, hello.level, hello.client_id, hello.clean, hello.properties);
        let is_present = connection.handshake(hello.client_id).await?;
        Ok((connection, is_present))
    }

    /// Connects with MQTT 3.1.1, a clean session and no keep alive, and reads the CONNACK.
    pub async fn open_idle(endpoint: &Endpoint, client_id: &str) -> Result<Self> {
        let mut connection = Self::dial(endpoint).await?;
        put_login(&mut connection.output, 4, client_id, None);
        connection.handshake(client_id).await?;
        Ok(connection)
    }

    /// Sends the queued CONNECT, and returns the session-present flag.
    async fn handshake(&mut self, client_id: &str) -> Result<bool> {
        let answer = self.exchange().await?;
        let is_accepted = answer.kind() == kind::CONNACK && answer.body.get(1) == Some(&0);
        ensure!(is_accepted, "CONNECT of {client_id} was rejected: {answer:?}");
        Ok(answer.body.first() == Some(&1))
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
            tokio::time::timeout(PATIENCE, self.read_some()).await.context("no answer for 20 s")??;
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
