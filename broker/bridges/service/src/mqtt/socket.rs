//! A TCP or TLS connection with its buffers. It reads and writes at the same time.

use super::error::Failure;
use bytes::{Buf, BytesMut};
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use tidemill_codec::{ClientCodec, ServerPacket};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};

const READ_BYTES: usize = 32 << 10;
/// No PUBLISH is added to an output buffer of this size.
const OUTPUT_BYTES_MAX: usize = 256 << 10;

pub(super) trait Transport: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Transport for T {}

pub(super) struct Socket {
    pub(super) output: BytesMut,
    input: BytesMut,
    codec: ClientCodec,
    stream: Box<dyn Transport>,
    /// The last write found the send buffer of the socket full.
    is_blocked: bool,
    has_progress: bool,
}

impl Socket {
    pub(super) fn new(stream: impl Transport + 'static, codec: ClientCodec) -> Self {
        Self {
            output: BytesMut::new(),
            input: BytesMut::new(),
            codec,
            stream: Box::new(stream),
            is_blocked: false,
            has_progress: false,
        }
    }

    pub(super) fn has_room(&self) -> bool {
        self.output.len() < OUTPUT_BYTES_MAX
    }

    /// Whether the remote broker has sent bytes or made room in a full send buffer since the last call.
    pub(super) fn take_progress(&mut self) -> bool {
        std::mem::take(&mut self.has_progress)
    }

    /// The next packet that was already read.
    pub(super) fn packet(&mut self) -> Result<Option<ServerPacket>, Failure> {
        Ok(self.codec.decode(&mut self.input)?)
    }

    /// Completes when bytes were read, or when a full output buffer has room again. Cancel-safe.
    pub(super) async fn transfer(&mut self) -> Result<(), Failure> {
        let was_full = !self.has_room();
        poll_fn(|context| {
            let written = self.poll_write(context);
            self.input.reserve(READ_BYTES);
            let read = pin!(self.stream.read_buf(&mut self.input)).poll(context)?;
            self.has_progress |= read.is_ready();
            // The input can have the reason for a failed write.
            match (read, written) {
                (Poll::Ready(0), _) => Poll::Ready(Err(Failure::Closed)),
                (Poll::Ready(_), _) => Poll::Ready(Ok(())),
                (Poll::Pending, Poll::Ready(Err(error))) => Poll::Ready(Err(error.into())),
                (Poll::Pending, _) if was_full && self.has_room() => Poll::Ready(Ok(())),
                (Poll::Pending, _) => Poll::Pending,
            }
        })
        .await
    }

    /// Sends DISCONNECT and waits until the remote broker closes the connection. Closing with unread input would reset
    /// the connection, and the remote broker could lose the last packets.
    pub(super) async fn disconnect(&mut self) {
        const DISCONNECT: [u8; 2] = [0xE0, 0];
        self.output.extend_from_slice(&DISCONNECT);
        while self.transfer().await.is_ok() {
            self.input.clear();
        }
    }

    fn poll_write(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.output.is_empty() {
            let written = Pin::new(&mut self.stream).poll_write(context, &self.output);
            self.has_progress |= self.is_blocked && written.is_ready();
            self.is_blocked = written.is_pending();
            match ready!(written)? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.output.advance(written),
            }
        }
        Pin::new(&mut self.stream).poll_flush(context)
    }
}
