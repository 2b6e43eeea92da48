//! Locates a truncation of the cluster's log. The owner recognizes records that it has read by their origins.

use super::origins::Origins;
use crate::parts::OwnerParts;
use std::time::Duration;
use tidemill_core::partition::{Offset, Partition};
use tidemill_core::record::Record;
use tidemill_store::truncation::{Search, find_first_unread, probe_end};
use tidemill_store::{AppendError, ReadError, Sequence, StoredRecord};
use tokio::time::timeout;

/// The timeout of the appends that determine the end of the log.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the search may take.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(30);
/// The tolerated clock skew between Kafka brokers.
const CLOCK_SKEW_MS: u64 = 5_000;

/// The reason to suspect a truncation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Symptom {
    /// The reported end is below an offset that was read. A previous leader can also report such an end.
    EndTooLow,
    /// Records of a producer are missing. If the log was truncated and has since grown past the reader, they are below
    /// the reader's position.
    SequenceGap,
    /// The last record that was read has another identity now.
    Replaced,
}

/// Whether the records at the head follow those that were read. A truncated log can grow past its reader during a failover
/// or an outage, so the reader then fetches the last record again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Continuity {
    Checked,
    /// A read has failed.
    Interrupted,
    /// The reader has started at the last record.
    Rereading,
    /// The reader has started below the last record, and learns the origins of unchecked records.
    LookingBack,
}

/// The search failed, so it is unknown whether the log was truncated.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum TruncationSearchError {
    #[error(transparent)]
    Append(#[from] AppendError),
    #[error("timed out appending to the message log")]
    AppendTimeout,
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("timed out reading the message log")]
    ReadTimeout,
}

/// Identifies the records that the owner has read.
struct ReadHistory<'a> {
    read: &'a Origins,
    /// Records are certainly missing. A record of an unknown producer then counts as new if it is about as old as the
    /// newest record that was read. This prefers a duplicate to a loss.
    is_shorter: bool,
}

/// Returns the first offset whose record differs from the one that was read there. The log was read up to `head`.
/// Returns `head` if the log was not truncated.
///
/// # Errors
///
/// If the log is unavailable. The caller retries.
pub(super) async fn find_truncation(
    parts: &OwnerParts,
    partition: Partition,
    head: Offset,
    symptom: Symptom,
    read: &Origins,
) -> Result<Offset, TruncationSearchError> {
    let end = match symptom {
        Symptom::EndTooLow => find_end(parts, partition).await?,
        Symptom::SequenceGap => head,
        Symptom::Replaced => head - 1,
    };
    let start = parts.log.bounds(partition).await?.start;
    let history = ReadHistory { read, is_shorter: end < head };
    // If the log is shorter, the range includes the probe records.
    let search = find_first_unread(&*parts.log, partition, start..end.min(head), Search::Binary, |record| {
        history.has(record)
    });
    let found = timeout(SEARCH_TIMEOUT, search).await.map_err(|_| TruncationSearchError::ReadTimeout)?;
    Ok(found?.unwrap_or(if symptom == Symptom::Replaced { end } else { head }))
}

pub(super) async fn find_end(
    parts: &OwnerParts,
    partition: Partition,
) -> Result<Offset, TruncationSearchError> {
    let mut filler =
        |sequence: Sequence| Record::filler(sequence.origin(&parts.member), parts.context.now_ms()).encode();
    match timeout(PROBE_TIMEOUT, probe_end(|done| parts.log.append(partition, &mut filler, done))).await {
        Ok(end) => Ok(end?),
        Err(_) => Err(TruncationSearchError::AppendTimeout),
    }
}

impl ReadHistory<'_> {
    /// Whether `record` was read.
    fn has(&self, record: &StoredRecord) -> bool {
        let (newest_ms, at_ms) = (self.read.newest_ms(), record.append_time_ms);
        let known = Record::origin_of(record.bytes.clone()).ok().and_then(|origin| self.read.has(&origin));
        match (known, self.is_shorter) {
            // A lost record that was appended again counts as new.
            (Some(is_read), true) => is_read && at_ms <= newest_ms,
            (Some(is_read), false) => is_read,
            (None, true) => at_ms.saturating_add(CLOCK_SKEW_MS) <= newest_ms,
            (None, false) => at_ms <= newest_ms.saturating_add(CLOCK_SKEW_MS),
        }
    }
}
