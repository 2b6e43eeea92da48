//! The buffer of encoded packets for one socket.
//!
//! Small packets are copied into a buffer from a pool of the thread. It returns to the pool when everything is written, so an idle
//! connection has none. Large payloads are not copied but written from the message itself.

use bytes::{Buf, Bytes, BytesMut};
use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::IoSlice;

/// Larger payloads are not copied into the buffer.
pub(super) const SHARED_PAYLOAD_BYTES_MIN: usize = 4 * 1024;
/// The most slices in one vectored write.
const SLICES_MAX: usize = 64;
/// The most buffers in the pool of a thread.
const SPARE_BUFFERS_MAX: usize = 64;
/// Larger buffers are freed instead of returned to the pool.
const SPARE_BUFFER_BYTES_MAX: usize = 64 * 1024;
/// Unwritten packets other than PUBLISH above which nothing is read from the client.
const CONGESTED_RESPONSES: usize = 1 << 18;
const FRESH_BUFFER_BYTES: usize = 2 * 1024;

thread_local! {
    #[allow(clippy::vec_box, reason = "the boxes are reused")]
    static SPARE: RefCell<Vec<Box<Chunk>>> = const { RefCell::new(Vec::new()) };
}

/// Whole packets in order, of which the first bytes may be written already.
#[derive(Debug, Default)]
pub(super) struct Chunk {
    bytes: BytesMut,
    /// Number of bytes in `bytes` that are written.
    position: usize,
    /// Shared payloads, each with the position in `bytes` at which to write it.
    #[expect(clippy::box_collection, reason = "keeps mailboxes without large payloads small")]
    shared: Option<Box<VecDeque<(usize, Bytes)>>>,
    shared_bytes: usize,
    messages: u32,
    /// All packets, including PUBLISH.
    packets: u32,
}

impl Chunk {
    /// Number of bytes that are not written.
    pub(super) fn len(&self) -> usize {
        self.bytes.len() - self.position + self.shared_bytes
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Number of PUBLISH packets. Does not shrink before the whole chunk is written.
    pub(super) fn messages(&self) -> usize {
        usize::try_from(self.messages).unwrap_or(usize::MAX)
    }

    /// Number of packets. Does not shrink while the chunk is written.
    pub(super) fn packets(&self) -> u64 {
        u64::from(self.packets)
    }

    /// Returns the buffer to encode one packet into. `messages` is 1 for PUBLISH, else 0.
    pub(super) fn encode_into(&mut self, messages: u32) -> &mut BytesMut {
        self.messages += messages;
        self.packets += 1;
        &mut self.bytes
    }

    /// Reverts the counts of [`Self::encode_into`] for a packet that could not be encoded.
    pub(super) fn uncount(&mut self, messages: u32) {
        self.messages = self.messages.saturating_sub(messages);
        self.packets = self.packets.saturating_sub(1);
    }

    /// Appends a payload without copying it.
    pub(super) fn push_shared(&mut self, payload: Bytes) {
        self.shared_bytes += payload.len();
        self.shared.get_or_insert_default().push_back((self.bytes.len(), payload));
    }

    /// The unwritten bytes, if there is no shared payload among them.
    pub(super) fn contiguous(&self) -> Option<&[u8]> {
        match &self.shared {
            Some(shared) if !shared.is_empty() => None,
            Some(_) | None => self.bytes.get(self.position..),
        }
    }

    /// The first unwritten slices, at most [`SLICES_MAX`].
    pub(super) fn slices(&self) -> Vec<IoSlice<'_>> {
        let mut slices = Vec::with_capacity(8);
        let mut from = self.position;
        for (at, payload) in self.shared.iter().flat_map(|shared| shared.iter()) {
            if slices.len() + 2 > SLICES_MAX {
                return slices;
            }
            if *at > from {
                slices.push(IoSlice::new(&self.bytes[from..*at]));
            }
            slices.push(IoSlice::new(payload));
            from = *at;
        }
        if from < self.bytes.len() {
            slices.push(IoSlice::new(&self.bytes[from..]));
        }
        slices
    }

    /// Marks `count` more bytes as written.
    pub(super) fn advance(&mut self, mut count: usize) {
        while count > 0 {
            let shared = self.shared.as_mut().and_then(|shared| shared.front_mut());
            let until = shared.as_ref().map_or(self.bytes.len(), |(at, _)| *at);
            let plain = count.min(until - self.position);
            self.position += plain;
            count -= plain;
            let Some((_, payload)) = shared else {
                debug_assert_eq!(count, 0, "no more can be written than there was");
                return;
            };
            let taken = count.min(payload.len());
            payload.advance(taken);
            self.shared_bytes -= taken;
            count -= taken;
            if payload.is_empty()
                && let Some(queue) = &mut self.shared
            {
                queue.pop_front();
            }
        }
    }

    /// Returns the buffer to the pool of the thread.
    fn recycle(mut self: Box<Self>) {
        if self.bytes.capacity() > SPARE_BUFFER_BYTES_MAX {
            return;
        }
        self.bytes.clear();
        *self = Self { bytes: self.bytes, ..Self::default() };
        SPARE.with_borrow_mut(|spare| {
            if spare.len() < SPARE_BUFFERS_MAX {
                spare.push(self);
            }
        });
    }
}

#[inline(never)]
fn take_spare() -> Box<Chunk> {
    let spare = SPARE.with_borrow_mut(Vec::pop);
    spare.unwrap_or_else(|| {
        Box::new(Chunk { bytes: BytesMut::with_capacity(FRESH_BUFFER_BYTES), ..Chunk::default() })
    })
}

/// Everything that waits for one socket: a chunk that was partly written, and a newer one to which packets are added.
#[derive(Debug, Default)]
pub(super) struct OutBuffer {
    /// The rest of a chunk that the socket did not take completely. Never empty.
    front: Option<Box<Chunk>>,
    back: Option<Box<Chunk>>,
    /// Size of the chunk that a writer has taken.
    taken_bytes: u32,
    taken_messages: u32,
}

impl OutBuffer {
    /// The chunk to which new packets are added.
    pub(super) fn back(&mut self) -> &mut Chunk {
        self.back.get_or_insert_with(take_spare)
    }

    fn sum(&self, of: impl Fn(&Chunk) -> usize) -> usize {
        self.front.as_deref().map_or(0, &of) + self.back.as_deref().map_or(0, &of)
    }

    /// Number of bytes that are not written, including those that a writer has taken.
    pub(super) fn unsent_bytes(&self) -> usize {
        self.sum(Chunk::len) + self.taken_bytes as usize
    }

    /// Whether the client must read before the broker answers more of its packets. Messages only count against
    /// `bytes_max`, so that the PINGREQ of a client with a backlog is read.
    pub(super) fn is_congested(&self, bytes_max: usize) -> bool {
        self.unsent_bytes() >= bytes_max
            || self.sum(|chunk| chunk.packets.saturating_sub(chunk.messages) as usize) >= CONGESTED_RESPONSES
    }

    /// Number of messages that are not written, including those that a writer has taken.
    pub(super) fn unsent_messages(&self) -> usize {
        self.sum(Chunk::messages) + self.taken_messages as usize
    }

    /// Takes the next chunk to write. There must be only one writer at a time, and it must call [`Self::give_back`].
    pub(super) fn take(&mut self) -> Option<Box<Chunk>> {
        let chunk = self.front.take().or_else(|| self.back.take())?;
        if chunk.is_empty() {
            chunk.recycle();
            return None;
        }
        (self.taken_bytes, self.taken_messages) =
            (chunk.len().try_into().unwrap_or(u32::MAX), chunk.messages);
        Some(chunk)
    }

    /// Returns the chunk of [`Self::take`] with whatever is not written.
    pub(super) fn give_back(&mut self, chunk: Box<Chunk>) {
        (self.taken_bytes, self.taken_messages) = (0, 0);
        if chunk.is_empty() {
            chunk.recycle();
        } else {
            debug_assert!(self.front.is_none(), "one writer at a time");
            self.front = Some(chunk);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::BufMut;
    use proptest::prelude::*;

    fn drain(buffer: &mut OutBuffer, mut steps: impl Iterator<Item = usize>) -> Vec<u8> {
        let mut written = Vec::new();
        while let Some(mut chunk) = buffer.take() {
            let joined: Vec<u8> = chunk.slices().iter().flat_map(|slice| slice.to_vec()).collect();
            if let Some(contiguous) = chunk.contiguous() {
                assert_eq!(contiguous, joined);
            }
            let count = steps.next().unwrap_or(joined.len()).clamp(1, joined.len());
            written.extend(&joined[..count]);
            chunk.advance(count);
            buffer.give_back(chunk);
        }
        written
    }

    proptest! {
        /// Model: one vector to which everything is appended.
        #[test]
        fn every_byte_is_written_once_and_in_order_however_writes_are_cut(
            pieces in proptest::collection::vec((any::<bool>(), 0_usize..40), 0..60),
            steps in proptest::collection::vec(1_usize..50, 0..200),
        ) {
            let mut buffer = OutBuffer::default();
            let mut expected = Vec::new();
            for (number, (is_shared, len)) in pieces.into_iter().enumerate() {
                let bytes = vec![number as u8; len];
                buffer.back().encode_into(1).put_slice(&[number as u8]);
                expected.push(number as u8);
                expected.extend(&bytes);
                if is_shared {
                    buffer.back().push_shared(bytes.into());
                } else {
                    buffer.back().encode_into(0).put_slice(&bytes);
                }
            }
            prop_assert_eq!(buffer.unsent_bytes(), expected.len());

            let written = drain(&mut buffer, steps.into_iter());

            prop_assert_eq!(written, expected);
            prop_assert_eq!((buffer.unsent_bytes(), buffer.unsent_messages()), (0, 0));
        }
    }
}
