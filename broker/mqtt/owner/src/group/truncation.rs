//! Locates a truncation of the cluster's log. The owner recognizes records that it has read by their origins.

use super::origins::Origins;
use crate::parts::OwnerParts;
use std::time::Duration;
use tidemill_core::partition::{Offset, Partition};
use tidemill_core::record::Record;
use tidemill_store::truncation::{Search, find_first_unread, probe_end};
use tidemill_store::{Sequence, StoredRecord};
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
    let search = find_first_unread(&*parts.log, partition, start..end.min(head), Search::Binary, |record| {
        memory.has(record)
    });
    let found =
        timeout(SEARCH_WAIT, search).await.map_err(|_| "timed out reading the message log".to_owned())?;
    Ok(found.map_err(|error| error.to_string())?.unwrap_or(head))
}

async fn find_end(parts: &OwnerParts, partition: Partition) -> Result<Offset, String> {
    let filler =
        |place: Sequence| Record::filler(place.origin(&parts.member), parts.surroundings.now_ms()).encode();
    match timeout(APPEND_WAIT, probe_end(&*parts.log, partition, filler)).await {
        Ok(end) => end.map_err(|error| error.to_string()),
        Err(_) => Err("timed out appending to the message log".to_owned()),
    }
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
