//! What a listener hands over, and how it becomes a connection.

use super::closing::{close, farewell};
use super::handshake::{Handshake, HandshakeError};
use super::input::Input;
use super::limiter::{ConnectionPermit, PendingLogin};
use super::{Connection, Services};
use crate::access::Certificate;
use crate::mailbox::{Flush, Mailbox};
use crate::metrics::ClientInfo;
use crate::transport::{Layered, Layers};
use bytestring::ByteString;
use std::net::{self, IpAddr};
use std::sync::Arc;
use tokio::net::TcpStream;

/// A client before its first byte of MQTT.
pub struct Arrival {
    pub socket: net::TcpStream,
    pub origin: Origin,
    pub layers: Option<Layers>,
    pub certificate: Option<Certificate>,
    pub place: ConnectionPermit,
    pub wait: PendingLogin,
}

/// A listener, as its connections know it.
#[derive(Debug)]
pub struct ListenerInfo {
    pub name: ByteString,
    pub admits_anonymous: bool,
    pub ignores_credentials: bool,
    /// For clients without an MQTT keep alive. 0 disables TCP keep-alive.
    pub tcp_keep_alive_secs: u16,
}

/// Where a client comes from.
#[derive(Debug, Clone)]
pub struct Origin {
    pub entrance: Arc<ListenerInfo>,
    /// Behind a proxy, the one that the proxy names.
    pub address: IpAddr,
    /// The source port of the TCP connection, which can be that of a proxy.
    pub port: u16,
}

impl Origin {
    #[must_use]
    pub fn visitor(&self) -> ClientInfo<'_> {
        ClientInfo { address: self.address, listener: &self.entrance.name, client_id: None, user: None }
    }
}

/// Performs the handshake; a refused client is told why, and closed.
pub(super) async fn begin(services: Arc<Services>, arrival: Box<Arrival>) -> Option<Box<Connection>> {
    let Arrival { socket, origin, layers, certificate, place, wait } = *arrival;
    let socket = socket.set_nodelay(true).and_then(|()| TcpStream::from_std(socket));
    let socket =
        socket.inspect_err(|error| tracing::debug!(%error, "socket closed before it was served")).ok()?;
    let (reader, writer) = socket.into_split();
    let writer = Arc::new(writer);
    let layered = layers.map(|layers| Layered::new(Arc::clone(&writer), layers));
    let flush = layered.clone().map_or_else(|| Flush::PlainTcp(Arc::clone(&writer)), Flush::Layered);
    let mailbox = Mailbox::new(Arc::clone(&services.mailboxes), flush);
    let mut input = Input::new(reader, layered);

    let handshake = Handshake {
        services: &services,
        mailbox: &mailbox,
        input: &mut input,
        origin: &origin,
        certificate,
        wait,
    };
    match handshake.run().await {
        Ok(connected) => {
            Some(Box::new(Connection::new(services, mailbox, writer, input, connected, origin, place)))
        }
        Err(HandshakeError::Silent) => None,
        Err(error) => {
            // Before CONNACK says success there is no DISCONNECT.
            let reason = mailbox.closing().filter(|_| matches!(error, HandshakeError::TakenOver));
            close(&services, &mailbox, writer, input, reason.and_then(|reason| farewell(reason, None))).await;
            None
        }
    }
}
