//! Recovery from a truncated log, for sessions and for streams.
//!
//! An owner stores the offset up to which it has read. [`reconcile`] compares it with the log. If the log
//! [reuses offsets](crate::Capabilities::reuses_offsets), [`probe_end`] or [`stays_below`] confirms the truncation, and
//! [`find_first_unread`] locates it. The caller supplies the test for "this record was read before", because sessions and
//! streams store different evidence.

use crate::{AppendDone, AppendError, Log, Loss, ReadError, ReadEvent, StoredRecord};
use std::ops::Range;
use std::time::Duration;
use tidemill_core::partition::{Offset, Partition};
use tokio::sync::oneshot;
use tokio::time::sleep;

/// A previous leader can report an end offset that is too low, but not this many times in a row.
const END_CHECKS: usize = 6;
const END_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// How the end of a log relates to an offset that the state refers to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogEnd {
    /// The log reaches the offset, or its end was moved there.
    Consistent,
    /// The log reports an earlier end. It was truncated, or the report is stale.
    MaybeTruncated,
    /// Acknowledged records are lost. The partition must be rejected.
    Lost,
}

/// Compares the end of `partition` with `known_end`. A log with one writer skips the lost offsets if `loss` allows it.
///
/// # Errors
///
/// [`ReadError`] if the log cannot be read now.
pub async fn reconcile(
    log: &dyn Log,
    partition: Partition,
    known_end: Offset,
    loss: Loss,
) -> Result<LogEnd, ReadError> {
    if let Some(recovery) = log.local_recovery() {
        return match recovery.skip_lost(partition, known_end, loss).await {
            Ok(()) => Ok(LogEnd::Consistent),
            Err(ReadError::OutOfRange { .. }) => Ok(LogEnd::Lost),
            Err(error) => Err(error),
        };
    }
    Ok(if log.bounds(partition).await?.end >= known_end {
        LogEnd::Consistent
    } else if log.capabilities().reuses_offsets {
        LogEnd::MaybeTruncated
    } else {
        LogEnd::Lost
    })
}

/// Finds the end of a partition. `append` adds a record that readers ignore. A previous leader still answers requests for
/// offsets, but it cannot commit. The caller sets the timeout.
///
/// # Errors
///
/// [`AppendError`] if the log does not accept the records.
pub async fn probe_end(mut append: impl FnMut(AppendDone)) -> Result<Offset, AppendError> {
    let mut end = 0;
    // A store may not know the offset of an append that it retried. So there are two, and the higher offset counts.
    for _ in 0..2 {
        let (sender, outcome) = oneshot::channel();
        // The receiver may have timed out.
        append(Box::new(move |result| drop(sender.send(result))));
        end = end.max(outcome.await.unwrap_or(Err(AppendError::Closed))? + 1);
    }
    Ok(end)
}

/// Whether `partition` ends below `offset` for several seconds. Replaces [`probe_end`] for a log whose readers would not
/// ignore a filler record.
pub async fn stays_below(log: &dyn Log, partition: Partition, offset: Offset) -> bool {
    for _ in 0..END_CHECKS {
        sleep(END_CHECK_INTERVAL).await;
        if !log.bounds(partition).await.is_ok_and(|bounds| bounds.end < offset) {
            return false;
        }
    }
    true
}

/// How [`find_first_unread`] searches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Search {
    /// The records that survived a truncation come first, so a binary search finds their end.
    Binary,
    /// For a caller whose test can mistake a new record for an old one.
    Linear,
}

/// Finds the offset in `range` at which the records that were read before end and new ones begin. `None` if all were
/// read.
///
/// # Errors
///
/// [`ReadError`] if the log cannot be read now.
pub async fn find_first_unread(
    log: &dyn Log,
    partition: Partition,
    range: Range<Offset>,
    search: Search,
    was_read: impl Fn(&StoredRecord) -> bool,
) -> Result<Option<Offset>, ReadError> {
    let Range { start: mut low, end: mut high } = range;
    let mut is_found = false;
    while low < high {
        let middle = match search {
            Search::Binary => low + (high - low) / 2,
            Search::Linear => low,
        };
        let records = match log.reader(partition, middle).next().await? {
            ReadEvent::Records(records) => records,
            ReadEvent::End(_) => Vec::new(),
        };
        let below = records.iter().take_while(|record| record.offset < high).count();
        let read = records.iter().take(below).take_while(|record| was_read(record)).count();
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
