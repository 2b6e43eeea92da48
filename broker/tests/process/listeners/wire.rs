//! A blocking MQTT client over any stack of TCP, TLS and WebSocket. The WebSocket is tungstenite's.

use super::site::PATIENCE;
use crate::client::Received;
use bytes::BytesMut;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use tidemill_codec::{Codec, Encoder};
use tidemill_core::packet::{Connect, Packet, Version};
use tungstenite::{ClientRequestBuilder, WebSocket};

pub(crate) trait Stream: Read + Write {}
impl<T: Read + Write> Stream for T {}

pub(crate) struct Wire(pub(crate) Box<dyn Stream>);

impl Wire {
    pub(crate) fn to(address: SocketAddr) -> Self {
        let socket = TcpStream::connect(address).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).and(socket.set_nodelay(true)).unwrap();
        Self(Box::new(Socket(socket)))
    }

    /// Sends bytes; a refusal shows when the answer is read.
    pub(crate) fn after(mut self, bytes: &[u8]) -> Self {
        let _ = self.0.write_all(bytes).and_then(|()| self.0.flush());
        self
    }

    pub(crate) fn tls(self, config: &Arc<ClientConfig>) -> Self {
        let session = ClientConnection::new(Arc::clone(config), "localhost".try_into().unwrap()).unwrap();
        Self(Box::new(StreamOwned::new(session, self.0)))
    }

    /// The error has the status of the answer.
    pub(crate) fn upgrade(
        self,
        path: &str,
        headers: &[(&str, &str)],
    ) -> Result<WebSocket<Box<dyn Stream>>, String> {
        let request = ClientRequestBuilder::new(format!("ws://localhost{path}").parse().unwrap())
            .with_sub_protocol("mqtt");
        let request =
            headers.iter().fold(request, |request, (name, value)| request.with_header(*name, *value));
        tungstenite::client(request, self.0).map(|(socket, _)| socket).map_err(|error| error.to_string())
    }

    pub(crate) fn websocket(self, headers: &[(&str, &str)]) -> Self {
        Self(Box::new(Messages(self.upgrade("/mqtt", headers).unwrap(), VecDeque::new())))
    }

    pub(crate) fn send(&mut self, packet: &Packet) -> Option<()> {
        self.0.write_all(&encoded(packet)).and_then(|()| self.0.flush()).ok()
    }

    /// The code of CONNACK; `None` if the connection ends before it.
    pub(crate) fn connect(&mut self, connect: Connect) -> Option<u8> {
        self.send(&Packet::Connect(Box::new(connect)))?;
        Some(self.receive()?.body[1])
    }

    pub(crate) fn receive(&mut self) -> Option<Received> {
        let mut head = Vec::new();
        while Codec::packet_bytes(&head).is_none() {
            head.extend(self.take(1)?);
        }
        Some(Received { first_byte: head[0], body: self.take(Codec::packet_bytes(&head)? - head.len())? })
    }

    /// Everything until the broker closes the connection.
    pub(crate) fn rest(mut self) -> String {
        String::from_utf8_lossy(&std::iter::from_fn(|| self.take(1)).flatten().collect::<Vec<_>>())
            .into_owned()
    }

    pub(crate) fn take(&mut self, count: usize) -> Option<Vec<u8>> {
        let mut bytes = vec![0; count];
        let read = self.0.read_exact(&mut bytes);
        read.inspect_err(|error| assert_ne!(error.kind(), io::ErrorKind::WouldBlock, "nothing came"))
            .ok()
            .map(|()| bytes)
    }
}

pub(crate) fn encoded(packet: &Packet) -> Vec<u8> {
    let mut bytes = BytesMut::new();
    Encoder::new(Version::V5, None).encode(packet, &mut bytes).unwrap();
    bytes.into()
}

/// Repeats an interrupted read. A signal interrupts a socket that has a timeout, and tungstenite does not retry.
struct Socket(TcpStream);

impl Read for Socket {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.0.read(bytes) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                result => return result,
            }
        }
    }
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

struct Messages(WebSocket<Box<dyn Stream>>, VecDeque<u8>);

impl Read for Messages {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        if self.1.is_empty() {
            self.1 = self.0.read().map_err(io::Error::other)?.into_data().to_vec().into();
        }
        self.1.read(bytes)
    }
}

impl Write for Messages {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.send(bytes.to_vec().into()).map(|()| bytes.len()).map_err(io::Error::other)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
