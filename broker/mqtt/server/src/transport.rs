//! TLS and WebSocket between a socket and MQTT, after their handshakes. They have no task of their own: whoever writes to the
//! socket wraps, whoever reads from it unwraps.

pub mod frames;
pub(crate) mod session;
mod stream;

pub use stream::TlsStream;

use bytes::BytesMut;
use frames::{FrameReader, Opcode};
use parking_lot::Mutex;
use session::Session;
use std::io::{self, IoSlice};
use std::sync::Arc;
use tidemill_codec::Codec;
use tokio::net::tcp::OwnedWriteHalf;

/// Bytes that are wrapped at once, which is the most that waits here for a full socket.
const WRAPPED_BYTES_MAX: usize = 60 * 1024;
const FRAME_HEADER_BYTES_MAX: usize = 4;

/// What a listener has set up.
#[derive(Debug, Default)]
pub struct Layers {
    tls: Option<Session>,
    frames: Option<FrameReader>,
    /// Decrypted bytes that arrived together with the handshake.
    unread: BytesMut,
    /// The remaining bytes of a packet that is too large for one WebSocket message.
    packet_rest: usize,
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
        // A client that requests renegotiation waits for the alert that rejects it.
        if let Some(tls) = &mut layers.tls {
            let _ = tls.send((*self.socket).as_ref());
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

    /// Sends the closing frame of each layer, as far as the socket takes it.
    pub fn close(&self) {
        let mut layers = self.layers.lock();
        if let Some(status) = layers.frames.as_ref().map(FrameReader::closing_status) {
            let _ = layers.wrap(Opcode::Close, &[IoSlice::new(&status.to_be_bytes())]);
        }
        if let Some(tls) = &mut layers.tls {
            tls.close();
        }
        let _ = layers.send(&self.socket);
    }
}

impl Layers {
    /// `None` for plain TCP.
    #[must_use]
    pub fn with_frames(self, frames: Option<FrameReader>) -> Option<Self> {
        (self.tls.is_some() || frames.is_some()).then_some(Self { frames, ..self })
    }

    fn wrap(&mut self, opcode: Opcode, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let mut count = slices.iter().map(|slice| slice.len()).sum::<usize>().min(WRAPPED_BYTES_MAX);
        if let (Some(tls), None, [only]) = (&mut self.tls, &self.frames, slices) {
            return tls.encrypt(&only[..count]).map(|()| count);
        }
        let start = self.unsent.len();
        self.unsent.reserve(count + FRAME_HEADER_BYTES_MAX);
        for slice in slices {
            self.unsent.extend_from_slice(&slice[..slice.len().min(start + count - self.unsent.len())]);
        }
        if self.frames.is_some() {
            if matches!(opcode, Opcode::Binary) {
                count = message_bytes(&self.unsent[start..], &mut self.packet_rest);
                self.unsent.truncate(start + count);
            }
            frames::put_head(
                opcode,
                u16::try_from(count).expect("the bound is below 64 KiB"),
                &mut self.unsent,
            );
            // Moves the header in front of the payload.
            self.unsent[start..].rotate_left(count);
        }
        if let Some(tls) = &mut self.tls {
            tls.encrypt(&std::mem::take(&mut self.unsent))?;
        }
        Ok(count)
    }

    /// Succeeds when nothing waits any more.
    fn send(&mut self, socket: &OwnedWriteHalf) -> io::Result<()> {
        if let Some(tls) = &mut self.tls {
            tls.send(socket.as_ref())?;
        }
        while !self.unsent.is_empty() {
            // Also frees the buffer: an idle connection has none.
            self.unsent = self.unsent[socket.try_write(&self.unsent)?..].to_vec();
        }
        Ok(())
    }

    fn unwrap_into(&mut self, wrapped: &[u8], plain: &mut BytesMut) -> io::Result<()> {
        let mut take = |bytes: &[u8]| match &mut self.frames {
            Some(frames) => frames.read(bytes, plain).map_err(io::Error::other),
            None => {
                plain.extend_from_slice(bytes);
                Ok(())
            }
        };
        let Some(tls) = &mut self.tls else { return take(wrapped) };
        if !self.unread.is_empty() {
            take(&std::mem::take(&mut self.unread))?;
        }
        if tls.decrypt(wrapped, take)? { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(()) }
    }
}

/// How many of `bytes` form the next WebSocket message: whole packets, or a part of one packet that does not fit.
fn message_bytes(bytes: &[u8], packet_rest: &mut usize) -> usize {
    if *packet_rest == 0 {
        let mut end = 0;
        while let Some(size) = Codec::packet_bytes(&bytes[end..]).filter(|size| end + size <= bytes.len()) {
            end += size;
        }
        if end > 0 {
            return end;
        }
        *packet_rest = Codec::packet_bytes(bytes).unwrap_or(bytes.len());
    }
    let count = bytes.len().min(*packet_rest);
    *packet_rest -= count;
    count
}
