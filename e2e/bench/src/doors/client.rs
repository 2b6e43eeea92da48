//! A blocking MQTT 3.1.1 client that is the same over TCP, TLS and WebSocket.

use anyhow::{Result, anyhow, ensure};
use bytes::{Bytes, BytesMut};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use tidemill_e2e::connection::PATIENCE;
use tidemill_e2e::site::{HOST, Site};
use tidemill_e2e::wire::{Input, Login, RawPacket, kind, put_login, put_subscribe};
use tungstenite::protocol::WebSocketConfig;
use tungstenite::{ClientRequestBuilder, Message, WebSocket};

const READ_BYTES: usize = 16 * 1024;

/// How to reach a listener.
#[derive(Clone)]
pub(super) struct Transport {
    port: u16,
    tls: Option<Arc<ClientConfig>>,
    is_websocket: bool,
}

impl Transport {
    pub(super) fn plain(port: u16) -> Self {
        Self { port, tls: None, is_websocket: false }
    }

    /// Every handshake is a full one. The client shows its certificate if the listener asks for one.
    pub(super) fn tls(site: &Site, port: u16) -> Result<Self> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(site.path("ca.crt"))?)?;
        let chain = vec![CertificateDer::from_pem_file(site.path("pump-7.crt"))?];
        let mut config = ClientConfig::builder_with_provider(rustls::crypto::ring::default_provider().into())
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_client_auth_cert(chain, PrivateKeyDer::from_pem_file(site.path("pump-7.key"))?)?;
        config.resumption = rustls::client::Resumption::disabled();
        Ok(Self { tls: Some(config.into()), ..Self::plain(port) })
    }

    pub(super) fn with_websocket(self) -> Self {
        Self { is_websocket: true, ..self }
    }

    fn open(&self) -> Result<Link> {
        let socket = TcpStream::connect((HOST, self.port))?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(PATIENCE))?;
        socket.set_write_timeout(Some(PATIENCE))?;
        let stream: Box<dyn Stream> = match self.tls.clone() {
            Some(config) => {
                Box::new(StreamOwned::new(ClientConnection::new(config, HOST.try_into()?)?, socket))
            }
            None => Box::new(socket),
        };
        if !self.is_websocket {
            return Ok(Link::Bytes(BufReader::with_capacity(READ_BYTES, stream)));
        }
        let request =
            ClientRequestBuilder::new(format!("ws://{HOST}/mqtt").parse()?).with_sub_protocol("mqtt");
        let config = WebSocketConfig::default().read_buffer_size(READ_BYTES);
        let opened = tungstenite::client::client_with_config(request, stream, Some(config));
        Ok(Link::Frames(Box::new(opened.map_err(|error| anyhow!("{error}"))?.0)))
    }
}

trait Stream: Read + Write + Send {}

impl<T: Read + Write + Send> Stream for T {}

enum Link {
    Bytes(BufReader<Box<dyn Stream>>),
    Frames(Box<WebSocket<Box<dyn Stream>>>),
}

pub(super) struct Client {
    link: Link,
    input: Input,
}

impl Client {
    pub(super) fn connect(transport: &Transport, client_id: &str, login: Option<Login<'_>>) -> Result<Self> {
        let mut client = Self { link: transport.open()?, input: Input::default() };
        client.ask(kind::CONNACK, |packet| put_login(packet, 4, client_id, login))?;
        Ok(client)
    }

    /// At QoS 0.
    pub(super) fn subscribe(&mut self, filter: &str) -> Result<()> {
        self.ask(kind::SUBACK, |packet| put_subscribe(packet, false, 1, &[(filter, 0)]))
    }

    pub(super) fn disconnect(mut self) -> Result<()> {
        self.send(&[Bytes::from_static(&[0xE0, 0])])
    }

    /// In one write. Over WebSocket each packet has its own frame, as browsers send them.
    pub(super) fn send(&mut self, packets: &[Bytes]) -> Result<()> {
        match &mut self.link {
            Link::Bytes(stream) => {
                stream.get_mut().write_all(&packets.concat())?;
                Ok(stream.get_mut().flush()?)
            }
            Link::Frames(socket) => {
                for packet in packets {
                    socket.write(Message::Binary(packet.clone()))?;
                }
                Ok(socket.flush()?)
            }
        }
    }

    pub(super) fn next_packet(&mut self) -> Result<RawPacket> {
        loop {
            if let Some(packet) = self.input.next_packet() {
                return Ok(packet);
            }
            match &mut self.link {
                Link::Bytes(stream) => {
                    ensure!(!stream.fill_buf()?.is_empty(), "the broker closed the connection");
                    self.input.extend(stream.buffer());
                    stream.consume(stream.buffer().len());
                }
                Link::Frames(socket) => self.input.extend(&socket.read()?.into_data()),
            }
        }
    }

    fn ask(&mut self, wanted: u8, put: impl FnOnce(&mut BytesMut)) -> Result<()> {
        let mut packet = BytesMut::new();
        put(&mut packet);
        self.send(&[packet.freeze()])?;
        let answer = self.next_packet()?;
        ensure!(answer.kind() == wanted && answer.body.last() == Some(&0), "refused: {answer:?}");
        Ok(())
    }
}
