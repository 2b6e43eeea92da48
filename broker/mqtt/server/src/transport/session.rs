//! The state of one TLS connection, in rustls or OpenSSL. No method waits for the socket.

use bytes::{Buf, BytesMut};
use openssl::error::ErrorStack;
use openssl::ssl::{ErrorCode, Ssl, SslContext, SslStream};
use openssl::x509::X509VerifyResult;
use rustls::pki_types::CertificateDer;
use rustls::{HandshakeKind, ServerConfig, ServerConnection};
use std::io::{self, BufRead, IoSlice, Read, Write};
use std::sync::Arc;
use tokio::net::TcpStream;

/// Limits the alerts that OpenSSL queues for a client that does not read. At the limit the connection fails.
const OUTGOING_BYTES_MAX: usize = 512 * 1024;

#[derive(Debug)]
pub(crate) struct Session {
    engine: Engine,
    /// The most application data in one record.
    record_bytes: usize,
}

#[derive(Debug)]
enum Engine {
    Rustls(Box<ServerConnection>),
    Openssl(SslStream<Buffers>),
}

impl Session {
    pub(crate) fn rustls(config: &Arc<ServerConfig>, record_bytes: usize) -> io::Result<Self> {
        let mut tls = Box::new(ServerConnection::new(Arc::clone(config)).map_err(io::Error::other)?);
        // Callers limit what they encrypt before the next `send`.
        tls.set_buffer_limit(None);
        Ok(Self { engine: Engine::Rustls(tls), record_bytes })
    }

    pub(crate) fn openssl(context: &SslContext, record_bytes: usize) -> io::Result<Self> {
        let mut tls = Ssl::new(context)?;
        tls.set_accept_state();
        Ok(Self { engine: Engine::Openssl(SslStream::new(tls, Buffers::default())?), record_bytes })
    }

    pub(super) fn openssl_client(tls: Ssl) -> io::Result<Self> {
        // OpenSSL splits the data into records of the maximum size.
        Ok(Self {
            engine: Engine::Openssl(SslStream::new(tls, Buffers::default())?),
            record_bytes: usize::MAX,
        })
    }

    /// Why OpenSSL has rejected the certificate of the other side.
    pub(super) fn verification_error(&self) -> Option<X509VerifyResult> {
        let Engine::Openssl(tls) = &self.engine else { return None };
        Some(tls.ssl().verify_result()).filter(|result| *result != X509VerifyResult::OK)
    }

    pub(crate) fn is_handshaking(&self) -> bool {
        match &self.engine {
            Engine::Rustls(tls) => tls.is_handshaking(),
            Engine::Openssl(tls) => !tls.ssl().is_init_finished(),
        }
    }

    pub(crate) fn is_resumed(&self) -> bool {
        match &self.engine {
            Engine::Rustls(tls) => tls.handshake_kind() == Some(HandshakeKind::Resumed),
            Engine::Openssl(tls) => tls.ssl().session_reused(),
        }
    }

    /// The certificates that the client sent, starting with its own.
    pub(crate) fn client_chain(&self) -> io::Result<Vec<CertificateDer<'static>>> {
        match &self.engine {
            Engine::Rustls(tls) => Ok(tls.peer_certificates().unwrap_or_default().to_vec()),
            Engine::Openssl(tls) => {
                let own = tls.ssl().peer_certificate();
                let intermediates = tls.ssl().peer_cert_chain().into_iter().flatten();
                own.as_deref().into_iter().chain(intermediates).map(|one| Ok(one.to_der()?.into())).collect()
            }
        }
    }

    /// Queues records for [`Self::send`].
    pub(super) fn encrypt(&mut self, plain: &[u8]) -> io::Result<()> {
        plain.chunks(self.record_bytes).try_for_each(|record| match &mut self.engine {
            Engine::Rustls(tls) => tls.writer().write_all(record),
            Engine::Openssl(tls) => write_openssl(tls, record),
        })
    }

    /// Processes bytes from the socket and passes application data to `take`. Returns whether the client has sent
    /// `close_notify`.
    pub(super) fn decrypt(
        &mut self,
        records: &[u8],
        take: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<bool> {
        match &mut self.engine {
            Engine::Rustls(tls) => decrypt_rustls(tls, records, take),
            Engine::Openssl(tls) => decrypt_openssl(tls, records, take),
        }
    }

    /// Succeeds when all queued records are written.
    pub(super) fn send(&mut self, socket: &TcpStream) -> io::Result<()> {
        match &mut self.engine {
            Engine::Rustls(tls) => {
                while tls.wants_write() {
                    tls.write_tls(&mut Sink(socket))?;
                }
            }
            Engine::Openssl(tls) => {
                let outgoing = &mut tls.get_mut().outgoing;
                while !outgoing.is_empty() {
                    let count = socket.try_write(outgoing)?;
                    consume(outgoing, count);
                }
            }
        }
        Ok(())
    }

    /// Queues `close_notify`, once.
    pub(super) fn close(&mut self) {
        match &mut self.engine {
            Engine::Rustls(tls) => tls.send_close_notify(),
            Engine::Openssl(tls) => drop(tls.shutdown()),
        }
    }
}

/// `Write::write_all` would spin while OpenSSL waits for the rest of a handshake message.
fn write_openssl(tls: &mut SslStream<Buffers>, mut plain: &[u8]) -> io::Result<()> {
    while !plain.is_empty() {
        plain = &plain[tls.ssl_write(plain).map_err(io::Error::other)?..];
    }
    Ok(())
}

fn decrypt_rustls(
    tls: &mut ServerConnection,
    mut records: &[u8],
    mut take: impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<bool> {
    loop {
        let state = tls.process_new_packets();
        let mut reader = tls.reader();
        while let Ok(bytes @ [_, ..]) = reader.fill_buf() {
            let count = bytes.len();
            take(bytes)?;
            reader.consume(count);
        }
        let is_closed = state.map_err(io::Error::other)?.peer_has_closed();
        if is_closed || records.is_empty() || tls.read_tls(&mut records)? == 0 {
            return Ok(is_closed);
        }
    }
}

fn decrypt_openssl(
    tls: &mut SslStream<Buffers>,
    records: &[u8],
    mut take: impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<bool> {
    // The error queue belongs to the thread. An entry left by another caller would fail this connection.
    drop(ErrorStack::get());
    tls.get_mut().incoming.extend_from_slice(records);
    let mut plain = [0; 4_096];
    loop {
        match tls.ssl_read(&mut plain) {
            Ok(count) => take(&plain[..count])?,
            Err(error) if error.code() == ErrorCode::WANT_READ => return Ok(false),
            Err(error) if error.code() == ErrorCode::ZERO_RETURN => return Ok(true),
            Err(error) => {
                let reason = error.ssl_error().and_then(|stack| stack.errors().last()?.reason());
                return Err(io::Error::other(reason.map_or_else(|| error.to_string(), str::to_owned)));
            }
        }
    }
}

/// Removes `count` bytes. Frees an empty buffer, so that an idle connection has none.
pub(super) fn consume(buffer: &mut BytesMut, count: usize) {
    buffer.advance(count);
    if buffer.is_empty() {
        *buffer = BytesMut::new();
    }
}

/// OpenSSL reads and writes these instead of the socket.
#[derive(Debug, Default)]
struct Buffers {
    incoming: BytesMut,
    outgoing: BytesMut,
}

impl Read for Buffers {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        if self.incoming.is_empty() {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let count = (&self.incoming[..]).read(bytes)?;
        consume(&mut self.incoming, count);
        Ok(count)
    }
}

impl Write for Buffers {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.outgoing.len() > OUTGOING_BYTES_MAX {
            return Err(io::Error::other("the client does not read its TLS records"));
        }
        self.outgoing.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Sink<'a>(&'a TcpStream);

impl Write for Sink<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_write_vectored(slices)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
