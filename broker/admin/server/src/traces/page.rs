//! Merges the entries of all brokers into a page. A cursor has one position for each broker's buffer.

use super::peers::ReadTrace;
use crate::refusal::Refusal;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use tidemill_diagnostics::documents::MissingBroker;
use tidemill_diagnostics::documents::traces::{Trace, TracePage};
use tidemill_diagnostics::traces::buffer::{Chunk, PAGE_BYTES, Position};

const CURSOR_VERSION: u8 = b't';

pub(super) fn merge(
    trace: Trace,
    query: ReadTrace,
    mut chunks: Vec<Chunk>,
    missing: Vec<MissingBroker>,
) -> TracePage {
    // A chunk is cut at the same limits, so the page ends no later than an incomplete chunk.
    let (mut entries, mut bytes) = (Vec::new(), 0);
    while entries.len() < query.limit
        && bytes < PAGE_BYTES
        && let Some(chunk) = chunks
            .iter_mut()
            .min_by_key(|chunk| chunk.entries.front().map_or(u64::MAX, |entry| entry.time_us))
        && let Some(entry) = chunk.entries.pop_front()
    {
        chunk.start.entry += 1;
        bytes += entry.bytes;
        entries.push(entry.document);
    }
    let mut cursor = query.cursor;
    // The position of an unreachable broker stays in the cursor.
    cursor.retain(|old| !missing.is_empty() && chunks.iter().all(|chunk| chunk.start.buffer != old.buffer));
    cursor.extend(chunks.iter().map(|chunk| chunk.start));
    TracePage {
        trace,
        entries,
        skipped: chunks.iter().map(|chunk| chunk.skipped).sum(),
        next: encode_cursor(&cursor),
        more: chunks.iter().any(|chunk| chunk.more || !chunk.entries.is_empty()),
        missing,
    }
}

fn encode_cursor(cursor: &[Position]) -> String {
    let numbers = cursor.iter().flat_map(|position| [position.buffer, position.entry]);
    URL_SAFE_NO_PAD
        .encode(Vec::from_iter([CURSOR_VERSION].into_iter().chain(numbers.flat_map(u64::to_be_bytes))))
}

pub(super) fn decode_cursor(text: &str) -> Result<Vec<Position>, Refusal> {
    let bytes = URL_SAFE_NO_PAD.decode(text).unwrap_or_default();
    let Some((positions, [])) = bytes.strip_prefix(&[CURSOR_VERSION]).map(<[u8]>::as_chunks::<16>) else {
        return Err(Refusal::BadRequest(format!(
            "after {text:?} is not a valid cursor; use the next value of the previous page"
        )));
    };
    let positions = positions.iter().map(|bytes| u128::from_be_bytes(*bytes));
    Ok(positions.map(|both| Position { buffer: (both >> 64) as u64, entry: both as u64 }).collect())
}
