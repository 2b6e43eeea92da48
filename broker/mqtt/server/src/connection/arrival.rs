//! What a listener hands over, and how it becomes a connection.

use super::closing::{close, disconnect_for};
use super::handshake::{Handshake, HandshakeError};
use super::input::Input;
use super::limiter::{ConnectionPermit, PendingLogin};
use super::{Connection, Services};
use crate::mailbox::{Flush, Mailbox};
use crate::registry::Origin;
use crate::transport::{Layered, Layers};
use std::future::poll_fn;
use std::net;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use tidemill_auth::access::Certificate;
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
            let (mut connection, announced) =
                Connection::new(services, mailbox, writer, input, connected, place);
            if connection.mailbox.is_blocked() {
                connection.unblock_after(announced).await;
            }
            Some(connection)
        }
        Err(HandshakeError::Silent) => None,
        Err(error) => {
            // Before CONNACK says success there is no DISCONNECT.
            let reason = mailbox.closing().filter(|_| matches!(error, HandshakeError::TakenOver));
            close(&services, &mailbox, writer, input, reason.and_then(|reason| disconnect_for(reason, None)))
                .await;
            None
        }
    }
}

impl Connection {
    /// Writes the CONNACK of a resumed session when `announced` completes, or as soon as the connection must close.
    async fn unblock_after(&mut self, announced: impl Future<Output = ()>) {
        let mut announced = pin!(announced);
        poll_fn(|context| match self.mailbox.poll_state(context).closing {
            Some(_) => Poll::Ready(()),
            None => announced.as_mut().poll(context),
        })
        .await;
        // Packets can have arrived in the meantime, and a takeover must not discard them.
        self.has_more = true;
        self.mailbox.handle_writable();
    }
}
