//! Connections to the admin port. Anybody can open one, so their number and their idle time are limited.

use parking_lot::Mutex;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tidemill_runtime::admission::{Admission, AdmissionLimits, Admitted};
use tidemill_server::stream_service::WAIT_MAX;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, Sleep, sleep};

const LOG_TARGET: &str = "tidemill_broker::admin::connections";

/// Connections at the same time; further ones are closed at once.
const CONNECTIONS: AdmissionLimits = AdmissionLimits { total: 64, per_source: 16 };
/// Connections that have called a stream are counted apart, so that receives which wait leave room for probes.
pub(super) const STREAM_CONNECTIONS: usize = 128;
/// A connection that is idle for this long is closed. Shorter than the interval of most scrapes.
const IDLE: Duration = Duration::from_secs(10);
/// The same for one that has asked something: above the time that a request waits for Kafka, owners or peers.
const ANSWER: Duration = Duration::from_secs(30);
/// A live tail is closed when its reader accepts no data for this long.
const TAIL_STALL: Duration = Duration::from_secs(300);
/// Pause after a failed accept, for example when there are no file descriptors left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct AdminListener {
    socket: TcpListener,
    admission: Arc<Admission>,
    for_streams: Arc<Semaphore>,
    idle: Duration,
}

impl AdminListener {
    pub(super) fn new(socket: TcpListener) -> Self {
        Self {
            socket,
            admission: Admission::new(CONNECTIONS),
            for_streams: Arc::new(Semaphore::new(STREAM_CONNECTIONS)),
            idle: IDLE,
        }
    }
}

impl axum::serve::Listener for AdminListener {
    type Io = AdminStream;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (AdminStream, SocketAddr) {
        loop {
            match self.socket.accept().await {
                Ok((socket, address)) => {
                    if let Some(admitted) = self.admission.admit(address.ip()) {
                        let seat = Seat {
                            count: Arc::new(Mutex::new(Count::General { _place: admitted })),
                            for_streams: Arc::clone(&self.for_streams),
                        };
                        return (AdminStream::new(socket, self.idle, seat), address);
                    }
                    tracing::debug!(target: LOG_TARGET, %address, "too many connections to the admin port");
                }
                Err(error) => {
                    tracing::warn!(target: LOG_TARGET, %error, "cannot accept a connection on the admin port");
                    sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }
}

/// The place of a connection, as its requests see it.
#[derive(Debug, Clone)]
pub(super) struct Seat {
    count: Arc<Mutex<Count>>,
    for_streams: Arc<Semaphore>,
}

#[derive(Debug)]
enum Count {
    General { _place: Admitted },
    Streams { _place: OwnedSemaphorePermit, is_tail: bool },
}

impl Seat {
    /// Counts the connection among those of streams from now on; false if they are too many.
    pub(super) fn move_to_streams(&self) -> bool {
        if !self.is_for_streams()
            && let Ok(place) = Arc::clone(&self.for_streams).try_acquire_owned()
        {
            *self.count.lock() = Count::Streams { _place: place, is_tail: false };
        }
        self.is_for_streams()
    }

    /// Like [`Self::move_to_streams`], and allows the reader to pause for [`TAIL_STALL`].
    pub(super) fn move_to_tails(&self) -> bool {
        let is_moved = self.move_to_streams();
        if let Count::Streams { is_tail, .. } = &mut *self.count.lock() {
            *is_tail = true;
        }
        is_moved
    }

    fn is_tail(&self) -> bool {
        matches!(*self.count.lock(), Count::Streams { is_tail: true, .. })
    }

    fn is_for_streams(&self) -> bool {
        matches!(*self.count.lock(), Count::Streams { .. })
    }
}

/// One connection to the admin port.
#[derive(Debug)]
pub(super) struct AdminStream {
    socket: TcpStream,
    idle: Duration,
    deadline: Pin<Box<Sleep>>,
    /// The deadline is that for an answer, and has not been put off yet.
    may_wait_longer: bool,
    pub(super) seat: Seat,
}

impl AdminStream {
    fn new(socket: TcpStream, idle: Duration, seat: Seat) -> Self {
        // It fails only for a socket that is closed, which the first read finds out.
        let _ = socket.set_nodelay(true);
        Self { socket, idle, deadline: Box::pin(sleep(idle)), may_wait_longer: false, seat }
    }

    fn poll_timeout<T>(&mut self, context: &mut Context<'_>) -> Poll<io::Result<T>> {
        ready!(self.deadline.as_mut().poll(context));
        if std::mem::take(&mut self.may_wait_longer) && self.seat.is_for_streams() {
            self.deadline.as_mut().reset(Instant::now() + WAIT_MAX);
            ready!(self.deadline.as_mut().poll(context));
        }
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }
}

impl AsyncRead for AdminStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.socket).poll_read(context, buffer);
        if read.is_pending() {
            return self.poll_timeout(context);
        }
        self.may_wait_longer = true;
        let until = Instant::now() + ANSWER;
        self.deadline.as_mut().reset(until);
        read
    }
}

impl AsyncWrite for AdminStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.socket).poll_write(context, bytes);
        if written.is_pending() {
            return self.poll_timeout(context);
        }
        self.may_wait_longer = false;
        let until = Instant::now() + if self.seat.is_tail() { TAIL_STALL } else { self.idle };
        self.deadline.as_mut().reset(until);
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::routing::get;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpSocket;
    use tokio::time::timeout;

    const PATIENCE: Duration = Duration::from_secs(30);

    async fn serve(idle: Duration) -> SocketAddr {
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        let listener = AdminListener { idle, ..AdminListener::new(socket) };
        let routes = axum::Router::new().route("/", get(|| async { "here" }));
        let routes = routes.route("/slow", get(move || sleep(2 * idle)));
        tokio::spawn(async move { axum::serve(listener, routes).await });
        address
    }

    async fn closed(socket: &mut TcpStream) -> bool {
        let read = timeout(PATIENCE, socket.read(&mut [0; 1])).await.expect("it is closed in time");
        read.is_err() || read.is_ok_and(|bytes| bytes == 0)
    }

    #[tokio::test]
    async fn idle_connections_of_one_source_leave_room_for_others() {
        let address = serve(PATIENCE).await;
        let mut idle = Vec::new();
        for _ in 0..CONNECTIONS.total {
            idle.push(TcpStream::connect(address).await.unwrap());
        }
        assert!(closed(idle.last_mut().unwrap()).await, "beyond what one source may have");

        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.2:0".parse().unwrap()).unwrap();
        let mut other = socket.connect(address).await.unwrap();
        other.write_all(b"GET / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n").await.unwrap();
        let mut answer = String::new();
        timeout(PATIENCE, other.read_to_string(&mut answer)).await.unwrap().unwrap();

        assert!(answer.ends_with("here"), "{answer}");
    }

    #[tokio::test]
    async fn a_connection_is_idle_only_after_its_answer() {
        let mut socket = TcpStream::connect(serve(Duration::from_millis(500)).await).await.unwrap();

        socket.write_all(b"GET /slow HTTP/1.1\r\nhost: a\r\n\r\n").await.unwrap();
        let mut answer = String::new();
        timeout(PATIENCE, socket.read_to_string(&mut answer)).await.unwrap().unwrap();

        assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    }

    #[tokio::test]
    async fn a_call_of_a_stream_has_time_for_the_longest_wait() {
        let mut listener = AdminListener::new(TcpListener::bind("127.0.0.1:0").await.unwrap());
        let mut client = TcpStream::connect(listener.socket.local_addr().unwrap()).await.unwrap();
        let (mut stream, _) = axum::serve::Listener::accept(&mut listener).await;
        client.write_u8(1).await.unwrap();
        stream.read_u8().await.unwrap();

        assert!(stream.seat.move_to_streams());
        tokio::time::pause();

        assert!(timeout(WAIT_MAX, stream.read_u8()).await.is_err(), "it is still open");
        assert_eq!(stream.read_u8().await.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test]
    async fn a_connection_that_says_nothing_is_closed_and_its_place_is_free() {
        let address = serve(Duration::from_millis(20)).await;

        for _ in 0..2 * CONNECTIONS.per_source {
            assert!(closed(&mut TcpStream::connect(address).await.unwrap()).await);
        }
    }
}
