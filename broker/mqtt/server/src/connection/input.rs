//! Reads from one socket. The read buffer belongs to the thread; a connection keeps only the beginning of an incomplete
//! packet.

use crate::transport::Layered;
use bytes::BytesMut;
use socket2::{SockRef, TcpKeepalive};
use std::cell::Cell;
use std::future::Future;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tidemill_codec::Codec;
use tokio::io::AsyncReadExt;
use tokio::net::tcp::OwnedReadHalf;

/// Bytes read at once.
const READ_BYTES_MAX: usize = 64 * 1024;
/// A larger packet is collected in a buffer of its own instead of being copied with every read.
const OWN_BUFFER_BYTES_MIN: usize = 16 * 1024;
/// The connection fails after this many unanswered TCP keep-alive probes.
const PROBES: u32 = 4;
const PROBE_INTERVAL_MAX: Duration = Duration::from_secs(30);

thread_local! {
    static READ_BUFFER: Cell<BytesMut> = Cell::new(BytesMut::new());
    /// What TLS or WebSocket has yet to unwrap.
    static WRAPPED: Cell<BytesMut> = Cell::new(BytesMut::new());
}

/// The reading half of a connection.
#[derive(Debug)]
pub(super) struct Input {
    socket: OwnedReadHalf,
    layered: Option<Arc<Layered>>,
    /// The beginning of an incomplete packet. Never empty.
    rest: Option<Box<BytesMut>>,
    /// Whether the buffer that was handed out was `rest` itself.
    is_rest: bool,
    /// The last read emptied the socket.
    is_drained: bool,
}

impl Input {
    pub(super) fn new(socket: OwnedReadHalf, layered: Option<Arc<Layered>>) -> Self {
        let mut rest = BytesMut::new();
        // TLS may have read beyond its handshake.
        if let Some(layered) = &layered {
            layered.unwrap_into(&[], &mut rest);
        }
        let rest = (!rest.is_empty()).then(|| Box::new(rest));
        Self { socket, layered, rest, is_rest: false, is_drained: false }
    }

    /// Enables TCP keep-alive, unless `idle_secs` is 0.
    pub(super) fn set_tcp_keep_alive(&self, idle_secs: u16) -> io::Result<()> {
        if idle_secs == 0 {
            return Ok(());
        }
        let idle = Duration::from_secs(idle_secs.into());
        let probes = TcpKeepalive::new().with_time(idle).with_interval(idle.min(PROBE_INTERVAL_MAX));
        SockRef::from(self.socket.as_ref()).set_tcp_keepalive(&probes.with_retries(PROBES))
    }

    pub(super) fn is_drained(&self) -> bool {
        self.is_drained
    }

    /// Ends TLS and WebSocket, which have a handle of the writing half.
    pub(super) fn close_layers(&mut self) {
        if let Some(layered) = self.layered.take() {
            layered.close();
        }
    }

    /// Whether there are bytes that were not decoded.
    pub(super) fn has_rest(&self) -> bool {
        self.rest.is_some()
    }

    pub(super) fn rest(&self) -> &[u8] {
        self.rest.as_deref().map_or(&[], |rest| rest)
    }

    pub(super) fn rest_bytes(&self) -> usize {
        self.rest.as_ref().map_or(0, |rest| rest.len())
    }

    /// Takes what was put back, without reading.
    pub(super) fn take_rest(&mut self) -> BytesMut {
        self.is_rest = true;
        self.rest.take().map(|rest| *rest).unwrap_or_default()
    }

    /// Reads once; the new bytes follow what was put back. Give the buffer to [`Input::put_back`] after use. Also
    /// returns the number of new bytes.
    pub(super) fn poll_read(&mut self, context: &mut Context<'_>) -> Poll<io::Result<(BytesMut, usize)>> {
        if let Some(end) = self.layered.as_ref().and_then(|layered| layered.take_end()) {
            return Poll::Ready(Err(end));
        }
        if self.is_drained {
            // The usual case: there is nothing to read, and the task is registered to be woken.
            ready!(self.socket.as_ref().poll_read_ready(context))?;
            self.is_drained = false;
        }
        let mut buffer = self.take_buffer();
        let before = buffer.len();
        let outcome = if self.layered.is_some() {
            self.poll_unwrapped(context, &mut buffer)
        } else {
            self.poll_socket(context, &mut buffer)
        };
        let count = buffer.len() - before;
        if count > 0 {
            return Poll::Ready(Ok((buffer, count)));
        }
        self.put_back(buffer);
        ready!(outcome)?;
        // Only a part of a record, or a ping, which does not count for the keep alive.
        context.waker().wake_by_ref();
        Poll::Pending
    }

    fn poll_socket(&mut self, context: &mut Context<'_>, buffer: &mut BytesMut) -> Poll<io::Result<()>> {
        let room = buffer.capacity() - buffer.len();
        let count = ready!(pin!(self.socket.read_buf(buffer)).poll(context))?;
        self.is_drained = count < room;
        Poll::Ready(if count > 0 { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) })
    }

    fn poll_unwrapped(&mut self, context: &mut Context<'_>, buffer: &mut BytesMut) -> Poll<io::Result<()>> {
        let mut wrapped = WRAPPED.take();
        wrapped.reserve(READ_BYTES_MAX);
        let outcome = self.poll_socket(context, &mut wrapped);
        if let Some(layered) = self.layered.as_ref().filter(|_| !wrapped.is_empty()) {
            layered.unwrap_into(&wrapped, buffer);
        }
        wrapped.clear();
        WRAPPED.set(wrapped);
        outcome
    }

    /// Keeps what was not decoded and gives the thread its buffer back.
    pub(super) fn put_back(&mut self, mut buffer: BytesMut) {
        if self.is_rest && !buffer.is_empty() {
            self.rest = Some(Box::new(buffer));
            return;
        }
        if !buffer.is_empty() {
            self.rest = Some(Box::new(BytesMut::from(&buffer[..])));
            buffer.clear();
        }
        if !self.is_rest {
            READ_BUFFER.set(buffer);
        }
        self.is_rest = false;
    }

    fn take_buffer(&mut self) -> BytesMut {
        let expected = self.rest.as_ref().and_then(|rest| Codec::packet_bytes(rest)).unwrap_or(0);
        self.is_rest = expected > OWN_BUFFER_BYTES_MIN;
        if self.is_rest {
            let mut buffer = self.take_rest();
            // At most one read more than what has arrived, so that the length in a header alone costs no memory.
            buffer.reserve(expected.saturating_sub(buffer.len()).clamp(1, READ_BYTES_MAX));
            return buffer;
        }
        let mut buffer = READ_BUFFER.take();
        buffer.clear();
        buffer.reserve(READ_BYTES_MAX);
        if let Some(rest) = self.rest.take() {
            buffer.extend_from_slice(&rest);
        }
        buffer
    }

    /// Reads and drops what the client still sends, so that closing does not cut off the last bytes written to it.
    /// Bounded by the caller's deadline and by `bytes_max`.
    pub(super) async fn discard(&mut self, bytes_max: usize) {
        let mut discarded = 0;
        let mut buffer = BytesMut::with_capacity(4 * 1024);
        while discarded < bytes_max {
            match self.socket.read_buf(&mut buffer).await {
                Ok(0) | Err(_) => return,
                Ok(count) => discarded += count,
            }
            buffer.clear();
        }
    }

    /// Completes if the client leaves without having sent anything more. Cancel-safe.
    pub(super) async fn abandoned(&mut self) {
        if !self.has_rest() {
            let Ok((bytes, _)) = self.read().await else { return };
            self.put_back(bytes);
        }
        std::future::pending().await
    }

    /// Waits for bytes and returns them, after what was put back. For the time before CONNECT. Cancel-safe.
    pub(super) async fn read(&mut self) -> io::Result<(BytesMut, usize)> {
        std::future::poll_fn(|context| self.poll_read(context)).await
    }
}
