//! What a listener hands over, and how it becomes a connection.

use super::closing::{close, farewell};
use super::handshake::{Handshake, HandshakeError};
use super::input::Input;
use super::limiter::{ConnectionPermit, PendingLogin};
use super::{Connection, Services};
use crate::access::Certificate;
use crate::mailbox::{Flush, Mailbox};
use crate::registry::Origin;
use crate::transport::{Layered, Layers};
use std::net;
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
            let (connection, announced) = Connection::new(services, mailbox, writer, input, connected, place);
            if connection.mailbox.is_blocked() {
                announced.await;
                connection.mailbox.handle_writable();
            }
            Some(connection)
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
