//! The interface between `http` listeners and the code that answers their requests.

use super::Acceptor;
use crate::connection::{ConnectionPermit, Origin, PendingLogin};
use crate::transport::TlsStream;
use futures::future::BoxFuture;
use std::fmt;
use std::sync::Arc;
use tidemill_auth::access::Certificate;
use tokio::net::TcpStream;
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;

/// A socket, with or without TLS.
pub type Channel = Either<TcpStream, Box<TlsStream>>;

/// An accepted connection, after the PROXY header and the TLS handshake.
pub struct HttpConnection {
    pub channel: Channel,
    pub origin: Origin,
    pub certificate: Option<Certificate>,
    pub place: ConnectionPermit,
    pub wait: PendingLogin,
}

/// Serves the connections of `http` listeners.
pub trait HttpHandler: fmt::Debug + Send + Sync + 'static {
    /// Answers requests until the client closes the connection or `stop` is cancelled.
    fn serve(
        self: Arc<Self>,
        connection: HttpConnection,
        acceptor: Arc<Acceptor>,
        stop: CancellationToken,
    ) -> BoxFuture<'static, ()>;
}
