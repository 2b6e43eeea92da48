//! TLS and WebSocket between a socket and MQTT, after their handshakes. They have no task of their own: whoever writes to the
//! socket wraps, whoever reads from it unwraps.

pub mod frames;
pub(crate) mod hints;
pub mod pem;

use bytes::BytesMut;
use frames::{FrameReader, Opcode};
use parking_lot::Mutex;
use rustls::ServerConnection;
use std::io::{self, BufRead, IoSlice, Write};
use std::sync::Arc;
use tokio::net::tcp::OwnedWriteHalf;

/// Bytes that are wrapped at once, which is the most that waits here for a full socket.
const WRAPPED_BYTES_MAX: usize = 60 * 1024;

/// What a listener has set up.
#[derive(Debug, Default)]
pub struct Layers {
    tls: Option<Box<ServerConnection>>,
    frames: Option<FrameReader>,
    /// Frames that the socket has not taken. With TLS they wait in `tls`.
    unsent: Vec<u8>,
    /// Bytes of the mailbox that are wrapped, but not reported as written.
    taken: usize,
    /// Why nothing more can be read; told after what came before it.
    end: Option<io::Error>,
}

/// A socket with its layers.
#[derive(Debug)]
pub struct Layered {
    socket: Arc<OwnedWriteHalf>,
    layers: Mutex<Layers>,
}

impl Layered {
    #[must_use]
    pub fn new(socket: Arc<OwnedWriteHalf>, layers: Layers) -> Arc<Self> {
        Arc::new(Self { socket, layers: Mutex::new(layers) })
    }

    /// Writes the beginning of `slices` and returns how much.
    ///
    /// # Errors
    ///
    /// As a socket. After [`io::ErrorKind::WouldBlock`], the next call must begin with the same bytes.
    pub fn try_write(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let mut layers = self.layers.lock();
        if layers.taken == 0 {
            layers.taken = layers.wrap(Opcode::Binary, slices)?;
        }
        layers.send(&self.socket)?;
        Ok(std::mem::take(&mut layers.taken))
    }

    /// Appends to `plain` what `wrapped`, the next bytes of the socket, complete.
    pub fn unwrap_into(&self, wrapped: &[u8], plain: &mut BytesMut) {
        let mut layers = self.layers.lock();
        if let Err(error) = layers.unwrap_into(wrapped, plain) {
            layers.end.get_or_insert(error);
        }
        // A client that does not read gets no pongs.
        while let Some(ping) = layers.frames.as_mut().and_then(FrameReader::take_ping)
            && layers.send(&self.socket).is_ok()
        {
            let _ = layers.wrap(Opcode::Pong, &[IoSlice::new(&ping)]).and_then(|_| layers.send(&self.socket));
        }
    }

    /// Why nothing more can be read, if so.
    pub fn take_end(&self) -> Option<io::Error> {
        self.layers.lock().end.take()
    }

    /// Says farewell in each layer, as far as the socket takes it.
    pub fn close(&self) {
        let mut layers = self.layers.lock();
        if let Some(status) = layers.frames.as_ref().map(FrameReader::closing_status) {
            let _ = layers.wrap(Opcode::Close, &[IoSlice::new(&status.to_be_bytes())]);
        }
        if let Some(tls) = &mut layers.tls {
            tls.send_close_notify();
        }
        let _ = layers.send(&self.socket);
    }
}

impl Layers {
    /// `None` for plain TCP.
    #[must_use]
    pub fn new(mut tls: Option<Box<ServerConnection>>, frames: Option<FrameReader>) -> Option<Self> {
        if let Some(tls) = &mut tls {
            // `wrap` has the bound.
            tls.set_buffer_limit(None);
        }
        (tls.is_some() || frames.is_some()).then(|| Self { tls, frames, ..Self::default() })
    }

    fn wrap(&mut self, opcode: Opcode, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let count = slices.iter().map(|slice| slice.len()).sum::<usize>().min(WRAPPED_BYTES_MAX);
        if let (Some(tls), None, [only]) = (&mut self.tls, &self.frames, slices) {
            return tls.writer().write(&only[..count]);
        }
        if self.frames.is_some() {
            frames::put_head(
                opcode,
                u16::try_from(count).expect("the bound is below 64 KiB"),
                &mut self.unsent,
            );
        }
        let end = self.unsent.len() + count;
        for slice in slices {
            self.unsent.extend_from_slice(&slice[..slice.len().min(end - self.unsent.len())]);
        }
        if let Some(tls) = &mut self.tls {
            tls.writer().write_all(&std::mem::take(&mut self.unsent))?;
        }
        Ok(count)
    }

    /// Succeeds when nothing waits any more.
    fn send(&mut self, socket: &OwnedWriteHalf) -> io::Result<()> {
        while let Some(tls) = self.tls.as_mut().filter(|tls| tls.wants_write()) {
            tls.write_tls(&mut Sink(socket))?;
        }
        while !self.unsent.is_empty() {
            // Also frees the buffer: an idle connection has none.
            self.unsent = self.unsent[socket.try_write(&self.unsent)?..].to_vec();
        }
        Ok(())
    }

    fn unwrap_into(&mut self, mut wrapped: &[u8], plain: &mut BytesMut) -> io::Result<()> {
        let mut take = |bytes: &[u8]| match &mut self.frames {
            Some(frames) => frames.read(bytes, plain).map_err(io::Error::other),
            None => {
                plain.extend_from_slice(bytes);
                Ok(())
            }
        };
        let Some(tls) = &mut self.tls else { return take(wrapped) };
        loop {
            let state = tls.process_new_packets();
            let mut reader = tls.reader();
            while let Ok(bytes @ [_, ..]) = reader.fill_buf() {
                let count = bytes.len();
                take(bytes)?;
                reader.consume(count);
            }
            if state.map_err(io::Error::other)?.peer_has_closed() {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            if wrapped.is_empty() || tls.read_tls(&mut wrapped)? == 0 {
                return Ok(());
            }
        }
    }
}

struct Sink<'a>(&'a OwnedWriteHalf);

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
