//! The part of a message that entries and spans contain. It has a bounded size and shares no memory with a packet.

use std::sync::Arc;
use tidemill_core::message::Message;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

/// Longer client IDs, topics and details are truncated.
const TEXT_BYTES_MAX: usize = 1_024;
/// A fingerprint covers this many bytes at each end of the payload.
const HASHED_BYTES: usize = 240;

#[derive(Debug)]
pub struct Summary {
    pub fingerprint: u128,
    pub topic: Arc<str>,
    pub publisher: Arc<str>,
    pub publish_time_ms: u64,
    pub qos: u8,
    pub retain: bool,
    pub payload_bytes: usize,
}

impl Summary {
    pub(super) fn new(message: &Message, fingerprint: u128) -> Self {
        Self {
            fingerprint,
            topic: shortened(message.topic.as_str()),
            publisher: shortened(&message.publisher),
            publish_time_ms: message.publish_time_ms,
            qos: message.qos as u8,
            retain: message.retain,
            payload_bytes: message.payload.len(),
        }
    }

    /// The message ID in entries and spans.
    #[must_use]
    pub fn id(&self) -> String {
        format!("{:032x}", self.fingerprint)
    }
}

/// A hash of fields that forwarding and storage preserve. Brokers of all releases must compute the same value.
pub(super) fn fingerprint(message: &Message) -> u128 {
    let (start, rest) = message.payload.split_at(message.payload.len().min(HASHED_BYTES));
    let parts = [
        message.publish_time_ms,
        xxh3_64(message.publisher.as_bytes()),
        xxh3_64(message.topic.as_str().as_bytes()),
        message.payload.len() as u64,
        xxh3_64(start),
        xxh3_64(&rest[rest.len().saturating_sub(HASHED_BYTES)..]),
    ];
    xxh3_128(parts.map(u64::to_le_bytes).as_flattened())
}

pub(super) fn shortened(text: &str) -> Arc<str> {
    if text.len() <= TEXT_BYTES_MAX {
        return text.into();
    }
    format!("{}…", &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]).into()
}
