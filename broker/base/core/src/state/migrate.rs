//! Converts the parked messages of storage formats up to 3. Such a message is in the state, and not in the cursor of its
//! queue. It returns to the cursor, and its record goes to the backlog log.

use super::cursor::StoredCursor;
use super::key::StateKey;
use super::value::{Parked, PartitionOwner};
use crate::attach::QueueId;
use crate::binary::FormatError;
use crate::cursor::Cursor;
use crate::moved::block::MovedRecord;
use crate::partition::Offset;
use bytes::Bytes;
use std::collections::BTreeMap;

/// The result for one partition.
#[derive(Debug, Default)]
pub struct Unparked {
    /// The records that the message log may not have, in order. Their blocks must be committed with `writes`.
    pub records: Vec<MovedRecord>,
    pub writes: Vec<(StateKey, Option<Bytes>)>,
}

/// Converts the entries of one partition. It ignores keys that it cannot decode.
///
/// # Errors
///
/// [`FormatError`] if a value is corrupt.
pub fn unpark(entries: impl IntoIterator<Item = (Bytes, Bytes)>) -> Result<Unparked, FormatError> {
    let mut parked: BTreeMap<QueueId, Vec<Offset>> = BTreeMap::new();
    let (mut records, mut cursors, mut owner, mut writes) = (BTreeMap::new(), Vec::new(), None, Vec::new());
    for (key, value) in entries {
        let Ok(key) = StateKey::decode(key) else { continue };
        if let StateKey::Parked { queue, offset } = &key {
            let Parked { since_ms, record } = Parked::decode(value)?;
            records.insert(*offset, MovedRecord { offset: *offset, append_time_ms: since_ms, bytes: record });
            parked.entry(queue.clone()).or_default().push(*offset);
            writes.push((key, None));
        } else if let StateKey::Owner { .. } = key {
            owner = Some((key, PartitionOwner::decode(value)?));
        } else if let StateKey::Cursor { queue } = key {
            cursors.push((queue, StoredCursor::decode(value)?));
        }
    }
    let Some((key, owner)) = owner else { return Ok(Unparked { records: Vec::new(), writes }) };
    // The trim floor is a lower bound of the stored cursors. It gets lower here, so they must include it themselves.
    let floor = owner.trim_floor;
    for (queue, stored) in cursors {
        let parked = parked.remove(&queue).unwrap_or_default();
        let head = if stored.tail { stored.cursor.head() } else { stored.cursor.head().max(floor) };
        let head = parked.iter().map(|offset| offset + 1).fold(head, Offset::max);
        let cursor = Cursor::restore(head, stored.cursor.open().filter(|at| *at >= floor).chain(parked));
        if cursor != stored.cursor {
            writes.push((StateKey::Cursor { queue }, Some(StoredCursor { cursor, ..stored }.encode())));
        }
    }
    let records: Vec<_> = records.into_values().take_while(|record| record.offset < floor).collect();
    if let Some(first) = records.first() {
        writes.push((
            key,
            Some(PartitionOwner { trim_floor: first.offset, moved_to: floor, ..owner }.encode()),
        ));
    }
    Ok(Unparked { records, writes })
}
