//! Finds out where a log that others append to was cut off. The records that are left come first, so the first one that no
//! owner has read is searched for by halving.

use super::origins::Origins;
use crate::parts::OwnerParts;
use std::ops::Range;
use std::time::Duration;
use tidemill_core::partition::{Offset, Partition};
use tidemill_core::record::{Origin, Record};
use tidemill_store::{AppendError, ReadError, ReadEvent, Sequence, StoredRecord};
use tokio::sync::oneshot;
use tokio::time::timeout;

/// How long an append may take that looks for the end of a log.
const APPEND_WAIT: Duration = Duration::from_secs(10);
/// How long the search may take.
const SEARCH_WAIT: Duration = Duration::from_secs(30);
/// How much the clocks of Kafka's machines may differ.
const CLOCKS_MS: u64 = 5_000;

/// Why a log may have lost its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Suspicion {
    /// It seems to end below what was read. A former leader may say so, too.
    TooShort,
    /// Records of a producer are missing. A log that was cut off and has grown beyond its reader since has them below.
    Gap,
}

/// What an owner knows of the records of a log.
struct Memory<'a> {
    read: &'a Origins,
    /// Whether it is certain that records are missing. Then a record of which nothing is known, and that is about as old as
    /// the newest one that was read, counts as new: rather a message comes twice than not at all.
    is_shorter: bool,
}

/// The first offset below `head`, up to which the log was read, that has another record than the one that was read. `head` if
/// there is none: then the log has lost nothing.
///
/// # Errors
///
/// Why that is not known now.
pub(super) async fn find_cut(
    parts: &OwnerParts,
    partition: Partition,
    head: Offset,
    suspicion: Suspicion,
    read: &Origins,
) -> Result<Offset, String> {
    let end = match suspicion {
        Suspicion::TooShort => find_end(parts, partition).await?,
        Suspicion::Gap => head,
    };
    let start = parts.log.bounds(partition).await.map_err(|error| error.to_string())?.start;
    let memory = Memory { read, is_shorter: end < head };
    // The records that have just shown where the log ends are among them if it is shorter.
    let search = find_unread(parts, partition, start..end.min(head), memory);
    let found =
        timeout(SEARCH_WAIT, search).await.map_err(|_| "timed out reading the message log".to_owned())?;
    Ok(found.map_err(|error| error.to_string())?.unwrap_or(head))
}

/// The end of a log, found by an append: a former leader that has lost touch with the others answers questions, but cannot
/// commit.
async fn find_end(parts: &OwnerParts, partition: Partition) -> Result<Offset, String> {
    let appended = async {
        // Of an append that was repeated, Kafka may tell no offset. So the highest answer counts.
        let last = append_filler(parts, partition).await?;
        Ok::<_, AppendError>(last.max(append_filler(parts, partition).await?))
    };
    match timeout(APPEND_WAIT, appended).await {
        Ok(Ok(last)) => Ok(last + 1),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err("timed out appending to the message log".to_owned()),
    }
}

/// Appends a record for nobody. Returns its offset.
async fn append_filler(parts: &OwnerParts, partition: Partition) -> Result<Offset, AppendError> {
    let (done, is_done) = oneshot::channel();
    let build = &mut |place: Sequence| {
        let (producer, sequence) = (place.producer, place.sequence);
        let origin = Origin { member: parts.member.clone(), producer, sequence };
        Record::filler(origin, parts.surroundings.now_ms()).encode()
    };
    // The receiver may have given up.
    parts.log.append(partition, build, Box::new(move |result| drop(done.send(result))));
    is_done.await.unwrap_or(Err(AppendError::Closed))
}

/// Where in `range` the first record is that was not read. There may be a gap before it.
async fn find_unread(
    parts: &OwnerParts,
    partition: Partition,
    range: Range<Offset>,
    memory: Memory<'_>,
) -> Result<Option<Offset>, ReadError> {
    let Range { start: mut low, end: mut high } = range;
    let mut is_found = false;
    while low < high {
        let middle = low + (high - low) / 2;
        let records = match parts.log.reader(partition, middle).next().await? {
            ReadEvent::Records(records) => records,
            ReadEvent::End(_) => Vec::new(),
        };
        let below = records.iter().take_while(|record| record.offset < high).count();
        let read = records.iter().take(below).take_while(|record| memory.has(record)).count();
        match records[..read].last() {
            Some(last) if read < below => return Ok(Some(last.offset + 1)),
            Some(last) => low = last.offset + 1,
            None => {
                is_found |= below > 0;
                high = middle;
            }
        }
    }
    Ok(is_found.then_some(low))
}

impl Memory<'_> {
    /// Whether `record` was read.
    fn has(&self, record: &StoredRecord) -> bool {
        let (newest_ms, at_ms) = (self.read.newest_ms(), record.append_time_ms);
        let known = Record::origin_of(record.bytes.clone()).ok().and_then(|origin| self.read.has(&origin));
        match (known, self.is_shorter) {
            // Appended again after it was lost, it is a new record.
            (Some(is_read), true) => is_read && at_ms <= newest_ms,
            (Some(is_read), false) => is_read,
            (None, true) => at_ms.saturating_add(CLOCKS_MS) <= newest_ms,
            (None, false) => at_ms <= newest_ms.saturating_add(CLOCKS_MS),
        }
    }
}
