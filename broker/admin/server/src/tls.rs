//! The port that serves `/v1` beyond loopback, to clients with a certificate.

use super::AdminError;
use super::callers::Remote;
use super::connections::{AdminListener, AdminStream};
use axum::extract::connect_info::Connected;
use axum::serve::{IncomingStream, Listener};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tidemill_cluster::peer::tls::PeerTls;
use tidemill_contract::config;
use tidemill_contract::tls_error::readable;
use tidemill_server::listener::common_name;

use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

const LOG_TARGET: &str = "tidemill_broker::admin::tls";

/// Within this time a client must have shown its certificate.
const HANDSHAKE: Duration = Duration::from_secs(5);

/// Yields only connections whose client has a certificate of the authority.
#[derive(Debug)]
pub(super) struct TlsListener {
    connections: AdminListener,
    identity: Arc<PeerTls>,
    /// They run side by side, so that a silent client holds up nobody. Bounded by what `connections` admits.
    handshakes: JoinSet<(io::Result<TlsStream<AdminStream>>, SocketAddr)>,
}

impl TlsListener {
    pub(super) async fn bind(config: &config::AdminTls) -> Result<Self, AdminError> {
        let config::AdminTls { address, ca_file, certificate_file, key_file, .. } = config.clone();
        let failed = |source| AdminError { address: address.clone(), source };
        let identity = Arc::new(PeerTls::new(config::PeerTls { ca_file, certificate_file, key_file }));
        identity.configs().await.map_err(|error| failed(io::Error::other(error)))?;
        let socket = tidemill_runtime::sockets::bind(&address).await.map_err(failed)?;
        Ok(Self { connections: AdminListener::new(socket), identity, handshakes: JoinSet::new() })
    }
}

impl Listener for TlsListener {
    type Io = TlsStream<AdminStream>;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Self::Io, SocketAddr) {
        loop {
            tokio::select! {
                (stream, address) = self.connections.accept() => {
                    let identity = Arc::clone(&self.identity);
                    self.handshakes.spawn(async move { (shake_hands(&identity, stream).await, address) });
                }
                Some(Ok((shaken, address))) = self.handshakes.join_next() => match shaken {
                    Ok(stream) => return (stream, address),
                    Err(error) => tracing::debug!(target: LOG_TARGET, %address, error = readable(error), "TLS handshake with an admin API client failed"),
                },
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.connections.local_addr()
    }
}

impl Connected<IncomingStream<'_, TlsListener>> for Remote {
    fn connect_info(stream: IncomingStream<'_, TlsListener>) -> Self {
        let (socket, session) = stream.io().get_ref();
        Self {
            seat: socket.seat.clone(),
            address: stream.remote_addr().ip().to_canonical(),
            common_name: session.peer_certificates().and_then(|chain| common_name(chain.first()?)),
        }
    }
}

async fn shake_hands(identity: &Arc<PeerTls>, stream: AdminStream) -> io::Result<TlsStream<AdminStream>> {
    let configs = identity.configs().await.map_err(io::Error::other)?;
    timeout(HANDSHAKE, TlsAcceptor::from(configs.server).accept(stream)).await?
}
