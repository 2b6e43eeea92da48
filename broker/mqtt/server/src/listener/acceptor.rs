//! What comes before MQTT or HTTP at one listener: the PROXY header, the TLS handshake, the upgrade to WebSocket.

use super::http::{Channel, HttpConnection};
use super::proxy::{self, ProxyError};
use super::tls::{HANDSHAKE, Tls};
use super::upgrade::{Pages, Upgrade, UpgradeError};
use crate::connection::{Arrival, ConnectionPermit, ListenerInfo, Origin, PendingLogin};
use crate::transport::Layers;
use crate::transport::frames::FrameReader;
use std::io;
use std::net::{self, IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tidemill_auth::access::Certificate;
use tidemill_contract::config::{self, Auth};
use tidemill_metrics::Metrics;
use tidemill_reload::{FileError, Reloads};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_util::either::Either;

/// Microcontrollers without cryptographic hardware need tens of seconds.
const TLS_HANDSHAKE_WAIT: Duration = Duration::from_secs(60);
/// The default of `tcpKeepAliveSecs`.
const TCP_KEEP_ALIVE_SECS: u16 = 300;

#[derive(Debug)]
pub struct Acceptor {
    pub(super) config: config::Listener,
    entrance: Arc<ListenerInfo>,
    tls: Option<Tls>,
    /// Its pages and proxies hold for the requests of an `http` listener, too.
    pub upgrade: Upgrade,
    metrics: Metrics,
}

#[derive(Debug, thiserror::Error)]
enum AcceptError {
    /// As a health check does.
    #[error("the client disconnected without sending data")]
    Silent,
    #[error(transparent)]
    Proxy(#[from] ProxyError),
    #[error("the client did not finish the TLS handshake within {} s", TLS_HANDSHAKE_WAIT.as_secs())]
    SlowHandshake,
    #[error(transparent)]
    Tls(io::Error),
    #[error(transparent)]
    Upgrade(#[from] UpgradeError),
}

struct Accepted {
    socket: net::TcpStream,
    layers: Option<Layers>,
    certificate: Option<Certificate>,
}

impl Acceptor {
    /// Reads the files of a listener, and has them watched.
    ///
    /// # Errors
    ///
    /// [`FileError`]: the broker must not start.
    pub fn open(
        config: &config::Listener,
        auth: &Auth,
        reloads: &Arc<Reloads>,
        metrics: &Metrics,
    ) -> Result<Self, FileError> {
        let admits_anonymous = auth.admits_anonymous(config);
        // A browser lends its place on this machine, and its certificates, to any page that is open in it.
        let pages = match &config.allowed_origins[..] {
            [] if config.is_local() && admits_anonymous => Pages::OfThisMachine,
            [] if config.takes_certificates() => Pages::OfSameHost,
            [] => Pages::Named(vec!["*".to_owned()]),
            named => Pages::Named(named.to_vec()),
        };
        let upgrade = Upgrade { path: config.path.clone(), pages, proxies: config.trusted_proxies.clone() };
        Ok(Self {
            config: config.clone(),
            entrance: Arc::new(ListenerInfo {
                name: config.name.as_str().into(),
                admits_anonymous,
                ignores_credentials: config.ignore_credentials,
                tcp_keep_alive_secs: config.tcp_keep_alive_secs.unwrap_or(TCP_KEEP_ALIVE_SECS),
            }),
            tls: config.tls.as_ref().map(|tls| Tls::open(&config.name, tls, reloads, metrics)).transpose()?,
            upgrade,
            metrics: metrics.clone(),
        })
    }

    /// Whether the first byte is MQTT, or a call of a stream.
    pub(super) fn is_plain(&self) -> bool {
        self.tls.is_none() && !self.config.protocol.is_websocket() && !self.config.proxy_protocol
    }

    /// Whether `peer` reports the address of the client during the handshakes.
    pub(super) fn is_proxied(&self, peer: IpAddr) -> bool {
        self.config.proxy_protocol || self.is_websocket_proxy(peer)
    }

    fn is_websocket_proxy(&self, peer: IpAddr) -> bool {
        self.config.protocol.is_websocket()
            && self.config.trusted_proxies.iter().any(|proxy| proxy.contains(peer))
    }

    pub(super) fn origin(&self, peer: SocketAddr) -> Origin {
        Origin { entrance: Arc::clone(&self.entrance), address: peer.ip().to_canonical(), port: peer.port() }
    }

    pub(super) async fn watch_expiry(&self) {
        if let Some(tls) = &self.tls {
            tls.watch_expiry().await;
        }
    }

    /// Brings a client as far as its first byte of MQTT, or refuses it.
    pub(super) async fn greet(&self, arrival: Box<Arrival>) -> Option<Box<Arrival>> {
        let Arrival { socket, mut origin, mut place, mut wait, .. } = *arrival;
        let outcome = self.shake_hands(socket, &mut origin, &mut place, &mut wait).await;
        let Accepted { socket, layers, certificate } =
            outcome.inspect_err(|error| self.report(error, &origin, &wait)).ok()?;
        Some(Box::new(Arrival { socket, origin, layers, certificate, place, wait }))
    }

    /// Brings a client as far as its first byte of HTTP, or refuses it.
    pub(super) async fn accept_http(&self, arrival: Box<Arrival>) -> Option<HttpConnection> {
        let Arrival { socket, mut origin, mut place, mut wait, .. } = *arrival;
        let outcome = self.open_channel(socket, &mut origin, &mut place, &mut wait).await;
        let (channel, certificate) = outcome.inspect_err(|error| self.report(error, &origin, &wait)).ok()?;
        Some(HttpConnection { channel, origin, certificate, place, wait })
    }

    fn report(&self, error: &AcceptError, origin: &Origin, wait: &PendingLogin) {
        let reason = match error {
            AcceptError::Silent | AcceptError::Upgrade(UpgradeError::Silent) => return,
            AcceptError::Proxy(_) => "proxy_header",
            AcceptError::SlowHandshake => "timeout",
            AcceptError::Tls(_) => "tls_handshake",
            AcceptError::Upgrade(_) => "websocket_upgrade",
        };
        if wait.refusal().is_none() {
            self.metrics.access().refused(origin.visitor(), reason, error);
            origin.record_rejection(&self.metrics, "", None, error);
        }
    }

    async fn shake_hands(
        &self,
        socket: net::TcpStream,
        origin: &mut Origin,
        place: &mut ConnectionPermit,
        wait: &mut PendingLogin,
    ) -> Result<Accepted, AcceptError> {
        let (mut channel, certificate) = self.open_channel(socket, origin, place, wait).await?;
        let is_forwarded = self.is_websocket_proxy(origin.address);
        let frames = wait
            .bound(self.upgrade(&mut channel, &mut origin.address))
            .await
            .ok_or(AcceptError::Silent)??;
        if is_forwarded {
            wait.check_rate(origin, place).ok_or(AcceptError::Silent)?;
        }
        let (socket, layers) = match channel {
            Either::Left(socket) => (socket, Layers::default()),
            Either::Right(stream) => stream.into_layers(),
        };
        let socket = socket.into_std().map_err(|_| AcceptError::Silent)?;
        Ok(Accepted { socket, layers: layers.with_frames(frames), certificate })
    }

    async fn open_channel(
        &self,
        socket: net::TcpStream,
        origin: &mut Origin,
        place: &mut ConnectionPermit,
        wait: &mut PendingLogin,
    ) -> Result<(Channel, Option<Certificate>), AcceptError> {
        let socket =
            wait.bound(self.open_socket(socket, &mut origin.address)).await.ok_or(AcceptError::Silent)??;
        if self.config.proxy_protocol && !self.is_websocket_proxy(origin.address) {
            wait.check_rate(origin, place).ok_or(AcceptError::Silent)?;
        }
        let Some(tls) = &self.tls else { return Ok((Either::Left(socket), None)) };
        wait.restart(TLS_HANDSHAKE_WAIT);
        let handshake = timeout(TLS_HANDSHAKE_WAIT, Box::pin(tls.accept(socket)));
        let outcome = wait.bound(handshake).await.ok_or(AcceptError::Silent)?;
        let accepted = outcome.map_err(|_| AcceptError::SlowHandshake)?.map_err(AcceptError::Tls)?;
        let (stream, certificate) = accepted.ok_or(AcceptError::Silent)?;
        wait.restart(Duration::ZERO);
        Ok((Either::Right(stream), certificate))
    }

    /// Reads the PROXY header and waits for the first byte after it.
    async fn open_socket(
        &self,
        socket: net::TcpStream,
        address: &mut IpAddr,
    ) -> Result<TcpStream, AcceptError> {
        let socket = socket.set_nodelay(true).and_then(|()| TcpStream::from_std(socket));
        let mut socket = socket.map_err(|_| AcceptError::Silent)?;
        if self.config.proxy_protocol {
            first_byte(&socket).await?;
            let proxies = &self.config.trusted_proxies;
            if !self.config.trust_all_proxies && !proxies.iter().any(|proxy| proxy.contains(*address)) {
                return Err(ProxyError::Untrusted.into());
            }
            *address = proxy::read(&mut socket).await?.unwrap_or(*address).to_canonical();
        } else if proxy::is_next(&socket).await {
            return Err(ProxyError::Unexpected.into());
        }
        match (&self.tls, first_byte(&socket).await?) {
            (None, _) | (Some(_), HANDSHAKE) => Ok(socket),
            (Some(_), _) => Err(AcceptError::Tls(io::Error::other("the client is not using TLS"))),
        }
    }

    async fn upgrade(
        &self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        address: &mut IpAddr,
    ) -> Result<Option<FrameReader>, UpgradeError> {
        if !self.config.protocol.is_websocket() {
            return Ok(None);
        }
        self.upgrade.accept(stream, address).await.map(Some)
    }
}

/// Waits for the next byte, and leaves it in the socket.
async fn first_byte(socket: &TcpStream) -> Result<u8, AcceptError> {
    let mut byte = [0];
    match socket.peek(&mut byte).await {
        Ok(1) => Ok(byte[0]),
        Ok(_) | Err(_) => Err(AcceptError::Silent),
    }
}
