//! Reads past a packet that must wait, to handle the later PINGREQs, AUTHs and acknowledgments of deliveries.
//!
//! A throttled client thus stays connected, and two clients that pause each other can empty their mailboxes. All other packets
//! keep their order. PUBREL is one of them, because it must not overtake a repeated PUBLISH.

use super::Connection;
use crate::mailbox::{CloseReason, WriteBatch, monotonic_us};
use bytes::{Buf, BytesMut};
use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tidemill_codec::Codec;
use tidemill_runtime::memory::scaled;
use tokio::sync::OwnedSemaphorePermit;

/// The skipped packets of one connection. At the limit, its socket is not read.
const CONNECTION_BYTES_MAX: usize = 1 << 20;
/// The same for all connections.
pub(super) const TOTAL_BYTES_MAX: usize = 64 << 20;
/// A connection that exceeds its own limit leaves this part of the total to the others.
const SPARE_PARTS: usize = 8;
/// A wait for the store is normally short, so reading ahead starts only after this time.
pub(super) const SHORT_WAIT_US: u64 = 1_000_000;
/// The first bytes of PUBACK, PUBREC, PUBCOMP, PINGREQ and AUTH.
const OVERTAKING: [u8; 5] = [0x40, 0x50, 0x70, 0xC0, 0xF0];
const DISCONNECT: u8 = 0xE0;
/// A single buffer would be copied when it grows, which delays the other connections of the thread.
const CHUNK_BYTES: usize = 16 << 10;

/// The input between the waiting packet and the rest of the socket.
#[derive(Default)]
pub(super) struct ReadAhead {
    /// Whole packets, in order. `later` has the packets that follow them.
    pub(super) skipped: BytesMut,
    later: VecDeque<BytesMut>,
    later_bytes: usize,
    /// At least the size of all skipped packets.
    permit: Option<OwnedSemaphorePermit>,
    /// DISCONNECT or the end of the socket was reached.
    is_complete: bool,
}

impl ReadAhead {
    fn push(&mut self, packet: &[u8]) {
        if self.later.is_empty() && self.skipped.len() + packet.len() <= CHUNK_BYTES {
            return self.skipped.extend_from_slice(packet);
        }
        self.later_bytes += packet.len();
        match self.later.back_mut().filter(|last| last.len() + packet.len() <= CHUNK_BYTES) {
            Some(last) => last.extend_from_slice(packet),
            None => self.later.push_back(packet.into()),
        }
    }

    /// Replaces the handled `skipped` with the next packets. `None` if there are none.
    pub(super) fn advance(mut self: Box<Self>) -> Option<Box<Self>> {
        self.skipped = self.later.pop_front()?;
        self.later_bytes -= self.skipped.len();
        Some(self)
    }
}

impl Connection {
    /// One turn of a paused connection. It is pending if no more can be read.
    pub(super) fn poll_read_ahead(&mut self, context: &mut Context<'_>) -> Poll<ControlFlow<CloseReason>> {
        if monotonic_us() < self.rare.read_ahead_from_us {
            return Poll::Pending;
        }
        let mut ahead = self.rare.to_mut().ahead.take().unwrap_or_default();
        let outcome = self.read_ahead(&mut ahead, context);
        self.rare.to_mut().ahead = Some(ahead);
        outcome
    }

    fn read_ahead(
        &mut self,
        ahead: &mut ReadAhead,
        context: &mut Context<'_>,
    ) -> Poll<ControlFlow<CloseReason>> {
        let next = Codec::packet_bytes(self.input.rest());
        // A fixed header has at most 5 bytes. The decoder reports a malformed one after the pause.
        let has_room = next.map_or(self.input.rest_bytes() < 5, |bytes| {
            (bytes <= self.input.rest_bytes() && OVERTAKING.contains(&self.input.rest()[0]))
                || self.reserve(ahead, bytes)
        });
        if ahead.is_complete || !has_room {
            return Poll::Pending;
        }
        let (mut buffer, count) = if next.is_some_and(|bytes| bytes <= self.input.rest_bytes()) {
            (self.input.take_rest(), 0)
        } else if let Ok(read) = ready!(self.input.poll_read(context)) {
            read
        } else {
            (ahead.is_complete, self.rare.to_mut().has_input_ended) = (true, true);
            return Poll::Pending;
        };
        let mut batch = WriteBatch::begin(&self.services.metrics);
        batch.count_read(count);
        let outcome = self.skip_packets(ahead, &mut buffer, &mut batch);
        self.input.put_back(buffer);
        self.count_unfinished();
        self.finish_turn(batch, outcome)
    }

    fn skip_packets(
        &mut self,
        ahead: &mut ReadAhead,
        buffer: &mut BytesMut,
        batch: &mut WriteBatch,
    ) -> ControlFlow<CloseReason> {
        while let Some(bytes) = Codec::packet_bytes(buffer).filter(|bytes| *bytes <= buffer.len())
            && !ahead.is_complete
        {
            if OVERTAKING.contains(&buffer[0]) {
                self.handle_next(buffer, batch)?;
            } else if self.reserve(ahead, bytes) {
                ahead.is_complete = buffer[0] == DISCONNECT;
                ahead.push(&buffer[..bytes]);
                buffer.advance(bytes);
            } else {
                break;
            }
        }
        ControlFlow::Continue(())
    }

    /// The acknowledgments that end a pause can follow a whole burst, if the publisher also subscribes to it.
    fn may_exceed_limit(&self, bytes: usize) -> bool {
        self.mailbox.load() > 0
            && self.services.router.flow().is_active()
            && self.services.read_ahead.available_permits() >= bytes + scaled(TOTAL_BYTES_MAX) / SPARE_PARTS
    }

    /// Whether a packet of `bytes` fits both limits.
    fn reserve(&self, ahead: &mut ReadAhead, bytes: usize) -> bool {
        let needed = ahead.skipped.len() + ahead.later_bytes + bytes;
        let reserved = ahead.permit.as_ref().map_or(0, OwnedSemaphorePermit::num_permits);
        if needed <= reserved {
            return true;
        }
        let missing =
            needed.next_power_of_two().min(needed.next_multiple_of(CONNECTION_BYTES_MAX)) - reserved;
        if needed > CONNECTION_BYTES_MAX && !self.may_exceed_limit(missing) {
            return false;
        }
        let missing = u32::try_from(missing).unwrap_or(u32::MAX);
        let Ok(mut permit) = Arc::clone(&self.services.read_ahead).try_acquire_many_owned(missing) else {
            return false;
        };
        if let Some(earlier) = ahead.permit.take() {
            permit.merge(earlier);
        }
        ahead.permit = Some(permit);
        true
    }
}
