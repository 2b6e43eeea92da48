//! One ordered sequence of messages.

use anyhow::{Context, Result, ensure};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use std::fmt;
use std::sync::LazyLock;

/// Sequence number and length of the filling.
pub(super) const HEAD_BYTES: usize = 12;
/// All byte values in order, twice. Debug builds compare slices much faster than single bytes.
static COUNTING: LazyLock<Vec<u8>> = LazyLock::new(|| (0..=255).chain(0..=255).collect());

/// The messages of one publisher on one topic at one QoS, whose order MQTT guarantees.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Stream {
    pub publisher: u32,
    /// QoS of its PUBLISH packets.
    pub qos: u8,
    /// Distinguishes streams of the same publisher and QoS.
    pub topic: u32,
}

/// The topic name.
impl fmt::Display for Stream {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "crash/{}/{}/{}", self.publisher, self.qos, self.topic)
    }
}

impl Stream {
    /// The messages of streams with this `topic` are retained.
    pub const RETAINED_TOPIC: u32 = 2;

    #[must_use]
    pub fn is_retained(&self) -> bool {
        self.topic == Self::RETAINED_TOPIC
    }

    /// Reads the topic name.
    ///
    /// # Errors
    ///
    /// When it is not the topic of a stream.
    pub fn parse(topic: &str) -> Result<Self> {
        let parts: Vec<_> = topic.split('/').collect();
        let ["crash", publisher, qos, topic] = parts[..] else {
            anyhow::bail!("{topic} is no topic of the harness");
        };
        Ok(Self { publisher: publisher.parse()?, qos: qos.parse()?, topic: topic.parse()? })
    }

    /// The filter that matches all streams of a publisher.
    #[must_use]
    pub fn filter(publisher: u32) -> String {
        format!("crash/{publisher}/#")
    }
}

/// The payload of message `sequence`. Every byte follows from the sequence number and the length.
#[must_use]
pub(super) fn payload(sequence: u64, filling_bytes: u32) -> Bytes {
    let mut payload = BytesMut::new();
    payload.put_u64(sequence);
    payload.put_u32(filling_bytes);
    payload.put_bytes(0, filling_bytes as usize);
    payload[HEAD_BYTES..]
        .chunks_mut(256)
        .for_each(|chunk| chunk.copy_from_slice(filling(sequence, chunk.len())));
    payload.freeze()
}

/// Returns the sequence number of a payload.
///
/// # Errors
///
/// When a byte is not as [`payload`] wrote it.
pub(crate) fn sequence(mut payload: &[u8]) -> Result<u64> {
    ensure!(payload.len() >= HEAD_BYTES, "a payload of {} bytes", payload.len());
    let (sequence, filling_bytes) = (payload.get_u64(), payload.get_u32());
    let is_whole = payload.len() == filling_bytes as usize
        && payload.chunks(256).all(|chunk| chunk == filling(sequence, chunk.len()));
    is_whole.then_some(sequence).with_context(|| format!("the payload of message {sequence} is damaged"))
}

/// The filling repeats every 256 bytes.
fn filling(sequence: u64, bytes: usize) -> &'static [u8] {
    &COUNTING[(sequence % 256) as usize..][..bytes]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_payload_tells_its_sequence_number_and_whether_a_byte_of_it_is_wrong() {
        let whole = payload(7, 300);
        let mut damaged = whole.to_vec();
        damaged[200] ^= 1;

        assert_eq!(sequence(&whole).unwrap(), 7);
        assert!(sequence(&damaged).is_err());
        assert!(sequence(&whole[..299]).is_err());
    }

    #[test]
    fn a_topic_name_tells_its_stream() {
        let stream = Stream { publisher: 3, qos: 2, topic: 1 };

        assert_eq!(Stream::parse(&stream.to_string()).unwrap(), stream);
        assert!(Stream::parse("crash/3/2").is_err());
    }
}
