//! Accepts clients. The accept loop never waits for one of them: a socket goes to a connection thread, if need be by way of
//! the background threads, which read a PROXY header and shake hands for TLS and WebSocket.

mod acceptor;
mod http;
pub mod proxy;
mod tls;
pub mod upgrade;

pub use acceptor::Acceptor;
pub use http::{Channel, HttpConnection, HttpHandler};
pub use tls::common_name;

use crate::connection::{Arrival, ConnectionLimiter, ConnectionThreads, Services, serve};
use futures::future::join_all;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tidemill_contract::config;
use tidemill_runtime::background::Background;
use tidemill_runtime::lifecycle::Phase;
use tidemill_runtime::sockets;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// Pause after a failed accept (no file descriptors left), so that the loop does not spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
const HANDSHAKE_THREADS_MAX: usize = 8;

/// A listener cannot be opened.
#[derive(Debug, thiserror::Error)]
#[error("listener '{name}' cannot listen on {address}")]
pub struct BindError {
    pub name: String,
    pub address: String,
    /// Often another process uses the port.
    #[source]
    pub source: io::Error,
}

#[derive(Debug)]
pub struct Listener {
    /// Two for `localhost`.
    sockets: Vec<TcpListener>,
    address: SocketAddr,
    acceptor: Arc<Acceptor>,
}

/// Passes the connections of all listeners to the connection threads.
#[derive(Debug)]
pub struct Dispatcher {
    services: Arc<Services>,
    http: Arc<dyn HttpHandler>,
    threads: Arc<ConnectionThreads>,
    limiter: Arc<ConnectionLimiter>,
    /// `None` if all listeners are plain.
    handshakes: Option<Background>,
    stop: CancellationToken,
}

impl Dispatcher {
    /// # Errors
    ///
    /// [`io::Error`] if the system provides no threads.
    pub fn new(
        listeners: &[Listener],
        services: Arc<Services>,
        http: Arc<dyn HttpHandler>,
        threads: Arc<ConnectionThreads>,
        limiter: Arc<ConnectionLimiter>,
    ) -> io::Result<Arc<Self>> {
        let urls = listeners.iter().map(|listener| (listener.acceptor.config.name.clone(), listener.url()));
        services.listener_urls.get_or_init(|| urls.collect());
        let has_handshakes = listeners.iter().any(|listener| !listener.acceptor.is_plain());
        let handshakes =
            has_handshakes.then(|| Background::start("handshakes", HANDSHAKE_THREADS_MAX)).transpose()?;
        let stop = services.lifecycle.reached(Phase::Draining);
        Ok(Arc::new(Self { services, http, threads, limiter, handshakes, stop }))
    }

    fn serve(&self, arrival: Box<Arrival>) {
        self.threads.spawn(serve(Arc::clone(&self.services), arrival));
    }

    async fn greet(self: Arc<Self>, acceptor: Arc<Acceptor>, arrival: Box<Arrival>) {
        if !acceptor.config.protocol.is_http() {
            if let Some(arrival) = acceptor.greet(arrival).await {
                self.serve(arrival);
            }
        } else if let Some(connection) = acceptor.accept_http(arrival).await {
            self.threads.spawn(Arc::clone(&self.http).serve(connection, acceptor, self.stop.clone()));
        }
    }
}

impl Listener {
    /// Binds a listener.
    ///
    /// # Errors
    ///
    /// [`BindError`]: the broker must not start without it.
    pub async fn bind(listener: &config::Listener, acceptor: Acceptor) -> Result<Self, BindError> {
        let failed =
            |source| BindError { name: listener.name.clone(), address: listener.address.clone(), source };
        let socket = sockets::bind(&listener.address).await.map_err(failed)?;
        let address = socket.local_addr().map_err(failed)?;
        let sockets =
            [socket].into_iter().chain(sockets::bind_twin(&listener.address, address.port())).collect();
        Ok(Self { sockets, address, acceptor: Arc::new(acceptor) })
    }

    /// The bound address; its port is the real one if 0 was configured.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// What clients connect to.
    #[must_use]
    pub fn url(&self) -> String {
        let config::Listener { protocol, path, .. } = &self.acceptor.config;
        let path = path.as_deref().unwrap_or(if protocol.is_websocket() { "/mqtt" } else { "" });
        format!("{}://{}{path}", protocol.as_str(), self.address)
    }

    /// Accepts clients until the broker stops.
    pub async fn accept(self, dispatcher: Arc<Dispatcher>) {
        let accepting = join_all(self.sockets.iter().map(|socket| self.accept_from(socket, &dispatcher)));
        dispatcher
            .stop
            .run_until_cancelled(futures::future::join(accepting, self.acceptor.watch_expiry()))
            .await;
    }

    async fn accept_from(&self, socket: &TcpListener, dispatcher: &Arc<Dispatcher>) {
        let (mut greetings, mut is_failing) = (JoinSet::new(), false);
        loop {
            let accepted = tokio::select! {
                accepted = socket.accept() => accepted,
                Some(_) = greetings.join_next() => continue,
            };
            let outcome =
                accepted.and_then(|(socket, peer)| self.take_in(socket, peer, dispatcher, &mut greetings));
            let was_failing = std::mem::replace(&mut is_failing, outcome.is_err());
            if let Err(error) = outcome {
                if !was_failing {
                    tracing::warn!(listener = %self.acceptor.config.name, %error, "accept failed");
                }
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }

    fn take_in(
        &self,
        socket: TcpStream,
        peer: SocketAddr,
        dispatcher: &Arc<Dispatcher>,
        greetings: &mut JoinSet<()>,
    ) -> io::Result<()> {
        let origin = self.acceptor.origin(peer);
        let is_proxied = self.acceptor.is_proxied(origin.address);
        let Some((place, wait)) = dispatcher.limiter.enter(&origin, is_proxied) else { return Ok(()) };
        // The socket moves to the reactor of the thread that serves it.
        let socket = socket.into_std()?;
        let arrival = Box::new(Arrival { socket, origin, layers: None, certificate: None, place, wait });
        let greeting = |arrival| Arc::clone(dispatcher).greet(Arc::clone(&self.acceptor), arrival);
        match dispatcher.handshakes.as_ref().filter(|_| !self.acceptor.is_plain()) {
            Some(handshakes) => drop(greetings.spawn_on(greeting(arrival), handshakes.handle())),
            None if self.acceptor.config.protocol.is_http() => drop(greetings.spawn(greeting(arrival))),
            None => dispatcher.serve(arrival),
        }
        Ok(())
    }
}
