//! The messages of a publisher: their topics, payloads and times.

use crate::client::TIMEOUT;
use crate::pair::{Pace, micros};
use anyhow::Result;
use bytes::{Buf, BufMut};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// The source shares eight bytes with the sequence number.
const SEQUENCE_BITS: u32 = 40;

#[derive(Clone)]
pub struct Messages {
    /// They are used in turn.
    pub topics: Arc<[String]>,
    pub qos: u8,
    pub payload_bytes: usize,
    /// Distinguishes the publishers of one subscriber.
    pub source: u32,
    /// Completes a payload that consists of the letter `x`.
    pub fill: fn(Stamp, &mut [u8]),
    pub pace: Pace,
    /// The number of messages that are sent together. A window must have room for all of them.
    pub batch: u64,
    /// The delay of the first message with [`Pace::Every`].
    pub offset: Duration,
    /// The publishing ends with the first of `count`, `duration` and `stop`.
    pub count: u64,
    pub duration: Duration,
    pub stop: CancellationToken,
    /// The time limit for each acknowledgment.
    pub wait: Duration,
}

impl Messages {
    /// Messages of 64 bytes at QoS 1, one at a time and without an end.
    #[must_use]
    pub fn to(topic: &str) -> Self {
        Self {
            topics: [topic.to_owned()].into(),
            qos: 1,
            payload_bytes: 64,
            source: 0,
            fill: Stamp::write,
            pace: Pace::Window(1),
            batch: 1,
            offset: Duration::ZERO,
            count: u64::MAX,
            duration: Duration::MAX,
            stop: CancellationToken::new(),
            wait: TIMEOUT,
        }
    }

    /// Sends `size` messages together, and waits for their acknowledgments before the next batch.
    #[must_use]
    pub fn in_batches(self, size: u64) -> Self {
        Self { pace: Pace::Window(size), batch: size, ..self }
    }
}

/// The start of a payload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stamp {
    pub source: u32,
    pub sequence: u64,
    /// In microseconds.
    pub created: u64,
}

impl Stamp {
    pub fn write(self, mut payload: &mut [u8]) {
        payload.put_u64(u64::from(self.source) << SEQUENCE_BITS | self.sequence);
        payload.put_u64(self.created);
    }

    /// # Errors
    ///
    /// When the payload is too short.
    pub fn read(mut payload: &[u8]) -> Result<Self> {
        let (number, created) = (payload.try_get_u64()?, payload.try_get_u64()?);
        Ok(Self {
            source: (number >> SEQUENCE_BITS) as u32,
            sequence: number % (1 << SEQUENCE_BITS),
            created,
        })
    }
}

/// The clock that the peers and inboxes of a process share.
#[must_use]
pub fn now_micros() -> u64 {
    static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);
    micros(EPOCH.elapsed())
}
