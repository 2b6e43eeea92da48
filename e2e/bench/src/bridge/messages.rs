//! Numbered payloads, their verification and their rate.

use super::{PUBLISHERS, micros};
use anyhow::{Context, Result, ensure};
use bytes::{Buf, BufMut};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

const PAYLOAD_BYTES: usize = 256;

static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);

/// The current payload of one publisher: its number, a sequence number from 1, the send time and padding.
pub(super) struct Payload {
    publisher: u32,
    sequence: u32,
    bytes: [u8; PAYLOAD_BYTES],
}

impl Payload {
    pub(super) fn new(publisher: u32) -> Self {
        Self { publisher, sequence: 0, bytes: [b'x'; PAYLOAD_BYTES] }
    }

    /// Writes the next payload and returns its send time.
    pub(super) fn advance(&mut self) -> Instant {
        self.sequence += 1;
        let (now, mut fields) = (Instant::now(), &mut self.bytes[..]);
        fields.put_u32(self.publisher);
        fields.put_u32(self.sequence);
        fields.put_u64(now.duration_since(*EPOCH).as_micros() as u64);
        now
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// A unique value in the format of `mqtt-message-id`.
    pub(super) fn hex_id(&self) -> [u8; 32] {
        let mut digits = [0; 32];
        for (index, digit) in digits.iter_mut().enumerate() {
            *digit = b"0123456789abcdef"[usize::from(self.bytes[index / 2] >> (4 - index % 2 * 4) & 0xf)];
        }
        digits
    }
}

/// Verifies that the messages of each publisher arrive in order and without gaps.
pub(super) struct Arrivals {
    /// The last sequence number of each publisher.
    last: Vec<u32>,
    pub(super) allows_duplicates: bool,
}

impl Arrivals {
    pub(super) fn new() -> Self {
        Self { last: vec![0; PUBLISHERS as usize], allows_duplicates: false }
    }

    /// Returns the latency in µs, or `None` for an allowed duplicate.
    pub(super) fn verify(&mut self, mut payload: &[u8]) -> Result<Option<u32>> {
        ensure!(payload.len() == PAYLOAD_BYTES, "a payload has {} bytes", payload.len());
        let (publisher, sequence, sent) = (payload.get_u32(), payload.get_u32(), payload.get_u64());
        let last = self.last.get_mut(publisher as usize).context("a payload has an unknown publisher")?;
        if self.allows_duplicates && sequence <= *last {
            return Ok(None);
        }
        ensure!(
            sequence == *last + 1,
            "message {sequence} of publisher {publisher} arrived after message {last}"
        );
        *last = sequence;
        Ok(Some(micros(EPOCH.elapsed().saturating_sub(Duration::from_micros(sent)))))
    }
}

/// Measures a rate after the first tenth of the messages, which excludes reconnect delays.
pub(super) struct DrainRate {
    messages: usize,
    start: Option<(Instant, usize)>,
}

impl DrainRate {
    pub(super) fn new(messages: usize) -> Self {
        Self { messages, start: None }
    }

    pub(super) fn observe(&mut self, finished: usize) {
        if self.start.is_none() && (self.messages / 10..self.messages).contains(&finished) {
            self.start = Some((Instant::now(), finished));
        }
    }

    /// Call it directly after the last message.
    pub(super) fn per_second(&self) -> Result<f64> {
        let (started, excluded) =
            self.start.context("the drain is too short to measure; increase --buffer")?;
        Ok((self.messages - excluded) as f64 / started.elapsed().as_secs_f64())
    }
}
