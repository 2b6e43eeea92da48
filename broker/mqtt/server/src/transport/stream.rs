//! A TLS session as an asynchronous stream, for the handshake, the WebSocket upgrade and HTTP.

use super::session::{Session, consume};
use super::{Layers, WRAPPED_BYTES_MAX};
use bytes::BytesMut;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tidemill_tls::connector::OpensslConnector;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;

/// One side of a TLS connection.
#[derive(Debug)]
pub struct TlsStream {
    pub socket: TcpStream,
    pub(crate) session: Session,
    /// Decrypted bytes of at most one read from the socket.
    unread: BytesMut,
    is_closed: bool,
}

impl TlsStream {
    pub(crate) fn new(socket: TcpStream, session: Session) -> Self {
        Self { socket, session, unread: BytesMut::new(), is_closed: false }
    }

    /// Performs the handshake of a client.
    ///
    /// # Errors
    ///
    /// The handshake fails. See [`OpensslConnector::rejection`].
    pub async fn connect(connector: &OpensslConnector, host: &str, socket: TcpStream) -> io::Result<Self> {
        let mut stream = Self::new(socket, Session::openssl_client(connector.start(host)?)?);
        // This queues the ClientHello.
        stream.receive(&[])?;
        let Err(error) = stream.finish_handshake().await else { return Ok(stream) };
        Err(stream.session.verification_error().map_or(error, OpensslConnector::rejection))
    }

    /// Processes bytes from the socket. On an error, it sends the alert without waiting.
    pub(crate) fn receive(&mut self, records: &[u8]) -> io::Result<()> {
        let outcome = self.session.decrypt(records, |plain| {
            self.unread.extend_from_slice(plain);
            Ok(())
        });
        self.is_closed = outcome.inspect_err(|_| drop(self.session.send(&self.socket)))?;
        Ok(())
    }

    /// Returns a TLS error from the same poll in which it occurred.
    pub(crate) async fn finish_handshake(&mut self) -> io::Result<()> {
        loop {
            self.flush().await?;
            if !self.session.is_handshaking() {
                return Ok(());
            }
            if self.is_closed {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            poll_fn(|context| self.poll_receive(context)).await?;
        }
    }

    pub(crate) fn into_layers(self) -> (TcpStream, Layers) {
        (self.socket, Layers { tls: Some(self.session), unread: self.unread, ..Layers::default() })
    }

    fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut bytes = [0; 8_192];
        let mut records = ReadBuf::new(&mut bytes);
        ready!(Pin::new(&mut self.socket).poll_read(context, &mut records))?;
        Poll::Ready(match records.filled() {
            [] => Err(io::ErrorKind::UnexpectedEof.into()),
            records => self.receive(records),
        })
    }
}

impl AsyncRead for TlsStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.unread.is_empty() && !self.is_closed {
            ready!(self.poll_receive(context))?;
        }
        let count = self.unread.len().min(buffer.remaining());
        buffer.put_slice(&self.unread[..count]);
        consume(&mut self.unread, count);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for TlsStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.as_mut().poll_flush(context))?;
        let count = bytes.len().min(WRAPPED_BYTES_MAX);
        Poll::Ready(self.session.encrypt(&bytes[..count]).map(|()| count))
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { socket, session, .. } = self.get_mut();
        loop {
            match session.send(socket) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    ready!(socket.poll_write_ready(context))?
                }
                outcome => return Poll::Ready(outcome),
            }
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.session.close();
        ready!(self.as_mut().poll_flush(context))?;
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}
