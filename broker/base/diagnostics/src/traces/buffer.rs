//! The ring buffer of one trace or live tail on one broker. Entries are numbered, so a reader can count what it missed.

use super::{Definition, Summary};
use crate::documents::time;
use crate::documents::traces::{TraceEntry, TracedMessage};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tidemill_core::topic::{TopicFilter, TopicName};

/// A full buffer discards its oldest entries.
const BUFFER_BYTES: usize = 2 << 20;
/// A page ends with the entry that reaches this size. JSON escapes can enlarge it six times.
pub const PAGE_BYTES: usize = 256 << 10;
/// The memory of an entry without its texts and payload.
const ENTRY_BYTES: usize = 320;

#[derive(Debug, Clone)]
pub(super) struct Entry {
    pub(super) time_us: u64,
    pub(super) kind: Cow<'static, str>,
    pub(super) client: Arc<str>,
    pub(super) topic: Option<Arc<str>>,
    pub(super) detail: String,
    pub(super) message: Option<Arc<Summary>>,
}

#[derive(Debug)]
struct Stored {
    entry: Entry,
    payload: Option<Box<[u8]>>,
}

/// The next entry to read from one buffer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    pub buffer: u64,
    pub entry: u64,
}

/// Consecutive entries of one buffer.
#[derive(Debug, Serialize, Deserialize)]
pub struct Chunk {
    /// The position of the first entry.
    pub start: Position,
    /// The number of discarded entries between the requested position and `start`.
    pub skipped: u64,
    pub entries: VecDeque<ChunkEntry>,
    pub more: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct ChunkEntry {
    pub time_us: u64,
    pub bytes: usize,
    pub document: TraceEntry,
}

#[derive(Debug)]
pub struct Buffer {
    pub definition: Definition,
    /// Differs between brokers and after a restart.
    id: u64,
    filter: Option<TopicFilter>,
    ends_ms: AtomicU64,
    ring: Mutex<Ring>,
}

#[derive(Debug, Default)]
struct Ring {
    entries: VecDeque<Arc<Stored>>,
    /// The number of the first entry.
    first: u64,
    bytes: usize,
}

impl Buffer {
    /// `None` if the filter is invalid.
    pub(super) fn new(definition: Definition, id: u64) -> Option<Arc<Self>> {
        let filter = definition.filter.as_ref().map(TopicFilter::parse).transpose().ok()?;
        Some(Arc::new(Self {
            ends_ms: definition.ends_ms.into(),
            definition,
            id,
            filter,
            ring: Mutex::default(),
        }))
    }

    pub(super) fn ends_ms(&self) -> u64 {
        self.ends_ms.load(Ordering::Relaxed)
    }

    /// Renews the lease of a live tail.
    pub fn extend(&self, ends_ms: u64) {
        self.ends_ms.fetch_max(ends_ms, Ordering::Relaxed);
    }

    /// An event without a topic matches only the trace of its client.
    pub(super) fn matches(&self, clients: [&str; 2], topic: Option<&TopicName>) -> bool {
        let client = self.definition.client.as_deref();
        client.is_none_or(|client| clients.contains(&client))
            && self
                .filter
                .as_ref()
                .zip(topic)
                .map_or(client.is_some(), |(filter, topic)| filter.matches(topic))
    }

    pub(super) fn push(&self, entry: Entry, payload: Option<&[u8]>) {
        if entry.time_us / 1_000 >= self.ends_ms() {
            return;
        }
        let limit = self.definition.payload_bytes;
        let payload = payload.filter(|_| limit > 0).map(|payload| payload[..payload.len().min(limit)].into());
        let stored = Arc::new(Stored { entry, payload });
        let mut ring = self.ring.lock();
        ring.bytes += stored.bytes();
        ring.entries.push_back(stored);
        while ring.bytes > BUFFER_BYTES
            && let Some(oldest) = ring.entries.pop_front()
        {
            ring.bytes -= oldest.bytes();
            ring.first += 1;
        }
    }

    /// Reads from this buffer's position in `cursor`, or from the start. Entries are formatted outside the lock.
    #[must_use]
    pub fn read(&self, cursor: &[Position], limit: usize, broker: &str) -> Chunk {
        let wanted = cursor.iter().find(|position| position.buffer == self.id).map_or(0, |found| found.entry);
        let ring = self.ring.lock();
        let index = wanted.saturating_sub(ring.first).min(ring.entries.len() as u64) as usize;
        let start = Position { buffer: self.id, entry: ring.first + index as u64 };
        let (mut page, mut bytes) = (Vec::new(), 0);
        for stored in ring.entries.range(index..).take(limit) {
            page.push(Arc::clone(stored));
            bytes += stored.bytes();
            if bytes >= PAGE_BYTES {
                break;
            }
        }
        let more = index + page.len() < ring.entries.len();
        drop(ring);
        let entries = page.iter().map(|stored| stored.format(broker)).collect();
        Chunk { start, skipped: start.entry.saturating_sub(wanted), entries, more }
    }
}

impl Stored {
    fn bytes(&self) -> usize {
        let Entry { client, topic, detail, message, .. } = &self.entry;
        let publisher = message.as_ref().map_or(0, |message| message.publisher.len());
        let texts = client.len() + topic.as_deref().map_or(0, str::len) + detail.len() + publisher;
        ENTRY_BYTES + texts + self.payload.as_deref().map_or(0, <[u8]>::len)
    }

    fn format(&self, broker: &str) -> ChunkEntry {
        let entry = &self.entry;
        let document = TraceEntry {
            time: time(entry.time_us / 1_000),
            broker: broker.to_owned(),
            kind: entry.kind.to_string(),
            client: entry.client.to_string(),
            topic: entry.topic.as_deref().map(str::to_owned),
            detail: (!entry.detail.is_empty()).then(|| entry.detail.clone()),
            message: entry.message.as_ref().map(|summary| format_message(summary, self.payload.as_deref())),
        };
        ChunkEntry { time_us: entry.time_us, bytes: self.bytes(), document }
    }
}

fn format_message(summary: &Summary, payload: Option<&[u8]>) -> TracedMessage {
    let truncated = payload.is_some_and(|payload| payload.len() < summary.payload_bytes);
    let text = payload.and_then(|payload| match str::from_utf8(payload) {
        // The truncation has split a character.
        Err(error) if truncated && error.error_len().is_none() => {
            str::from_utf8(&payload[..error.valid_up_to()]).ok()
        }
        text => text.ok(),
    });
    TracedMessage {
        id: summary.id(),
        publisher: summary.publisher.to_string(),
        qos: summary.qos,
        retain: summary.retain,
        payload_bytes: summary.payload_bytes,
        payload_text: text.map(str::to_owned),
        payload_base64: payload.filter(|_| text.is_none()).map(|payload| STANDARD.encode(payload)),
        truncated,
    }
}
