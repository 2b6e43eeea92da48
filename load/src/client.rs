//! Opens the connection of an MQTT 3.1.1 client.

use crate::websocket;
use crate::wire::{Connect, Input, Login, RawPacket, kind, put_subscribe};
use anyhow::{Context, Result, bail, ensure};
use bytes::BytesMut;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;

/// The time after which a silent broker counts as unreachable.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

/// An MQTT listener and the credentials for it.
#[derive(Clone, Default)]
pub struct Server {
    pub host: String,
    pub port: u16,
    /// Must be 0 or longer than the run, because a QoS 0 subscriber that receives messages sends no packets.
    pub keep_alive_secs: u16,
    pub tls: Option<Arc<ClientConfig>>,
    pub websocket: bool,
    /// The user name and the password.
    pub login: Option<(String, String)>,
}

/// The settings of one client.
#[derive(Clone)]
pub struct Client {
    pub server: Server,
    pub id: String,
    pub persistent: bool,
}

/// The broker has rejected the credentials or the subscription.
#[derive(Debug)]
pub struct Denied(String);

impl fmt::Display for Denied {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl std::error::Error for Denied {}

pub(crate) trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

pub(crate) struct Connection {
    pub(crate) socket: Box<dyn Socket>,
    pub(crate) input: Input,
    pub(crate) output: BytesMut,
    pub(crate) session_present: bool,
}

impl Client {
    /// Deletes the session of this client, if it is persistent.
    ///
    /// # Errors
    ///
    /// When the client cannot connect.
    pub async fn delete_session(self) -> Result<()> {
        if self.persistent {
            Self { persistent: false, ..self }.connect(&[]).await?.disconnect().await;
        }
        Ok(())
    }

    /// Connects. A new session subscribes to the given filters, each with its QoS.
    pub(crate) async fn connect(&self, subscriptions: &[(String, u8)]) -> Result<Connection> {
        let connecting = async {
            let mut connection = self.log_in().await?;
            if !connection.session_present && !subscriptions.is_empty() {
                connection.subscribe(subscriptions).await?;
            }
            Ok(connection)
        };
        let result = tokio::time::timeout(TIMEOUT, connecting).await.context("no response within 20 s");
        result
            .flatten()
            .with_context(|| format!("cannot connect to {}:{}", self.server.host, self.server.port))
    }

    async fn log_in(&self) -> Result<Connection> {
        let Server { host, port, tls, websocket, login, keep_alive_secs } = &self.server;
        let tcp = TcpStream::connect((host.as_str(), *port)).await?;
        tcp.set_nodelay(true)?;
        let socket: Box<dyn Socket> = match tls {
            Some(tls) => Box::new(
                Box::pin(TlsConnector::from(Arc::clone(tls)).connect(host.clone().try_into()?, tcp)).await?,
            ),
            None => Box::new(tcp),
        };
        let socket: Box<dyn Socket> =
            if *websocket { Box::new(Box::pin(websocket::open(socket, host)).await?) } else { socket };
        let mut connection =
            Connection { socket, input: Input::default(), output: BytesMut::new(), session_present: false };
        let login = login.as_ref().map(|(user, password)| Login { user, password });
        let connect = Connect::new(4, &self.id, !self.persistent);
        Connect { keep_alive_secs: *keep_alive_secs, login, ..connect }.write(&mut connection.output);
        match connection.exchange(kind::CONNACK).await?.body[..] {
            [flags, 0] => Ok(Connection { session_present: flags == 1, ..connection }),
            [_, 2] => bail!("the client ID {:?} was rejected", self.id),
            [_, 3] => bail!("the server is unavailable"),
            [_, 4] => bail!(Denied("bad user name or password".to_owned())),
            [_, 5] => bail!(Denied("not authorized".to_owned())),
            _ => bail!("the server does not support MQTT 3.1.1"),
        }
    }
}

impl Connection {
    async fn subscribe(&mut self, subscriptions: &[(String, u8)]) -> Result<()> {
        let entries: Vec<_> = subscriptions.iter().map(|(filter, qos)| (filter.as_str(), *qos)).collect();
        put_subscribe(&mut self.output, false, 1, &entries);
        let suback = self.exchange(kind::SUBACK).await?;
        for (index, (filter, qos)) in entries.iter().enumerate() {
            ensure!(
                suback.body.get(2 + index) == Some(qos),
                Denied(format!("the subscription to {filter:?} at QoS {qos} was rejected"))
            );
        }
        Ok(())
    }

    pub(crate) async fn flush(&mut self) -> Result<()> {
        self.socket.write_all_buf(&mut self.output).await?;
        Ok(self.socket.flush().await?)
    }

    /// Waits for a packet of the type `expected`. Messages can precede a SUBACK, and they stay in the input.
    async fn exchange(&mut self, expected: u8) -> Result<RawPacket> {
        self.flush().await?;
        let mut early = Vec::new();
        loop {
            match self.input.next_packet() {
                Some(packet) if packet.kind() == expected => {
                    self.input.put_back(&early);
                    return Ok(packet);
                }
                Some(packet) if expected == kind::SUBACK => early.push(packet),
                Some(_) => bail!("the response is not MQTT"),
                None => self.input.read_some(&mut self.socket).await?,
            }
        }
    }

    /// Sends the remaining output and a DISCONNECT. A failure has no effect on the results.
    pub(crate) async fn disconnect(&mut self) {
        self.output.extend_from_slice(&[0xE0, 0]);
        drop(tokio::time::timeout(Duration::from_secs(1), self.flush()).await);
    }
}
