//! Finds a place in a partition by time.

use super::{Bounds, Log, ReadError, ReadEvent};
use tidemill_core::partition::{Offset, Partition};

/// Reading this many records in vain costs less than searching further.
const CLOSE: Offset = 1_024;

/// Finds an offset of `partition` at or before the first record that was appended at `time_ms` (milliseconds since the
/// Unix epoch) or later. It is at most 1,024 offsets too low, or more where the log is damaged. Assumes that append times
/// rise with offsets.
///
/// # Errors
///
/// [`ReadError`]: the log cannot be read now.
pub async fn offset_at(log: &dyn Log, partition: Partition, time_ms: u64) -> Result<Offset, ReadError> {
    let Bounds { start, end } = log.bounds(partition).await?;
    // Goes back from the end in steps that double, because callers look for recent records.
    let (mut older, mut younger, mut step) = (end, end, 1);
    while older > start {
        older = end.saturating_sub(step).max(start);
        if is_older(log, partition, older, time_ms).await? {
            break;
        }
        younger = older;
        step *= 2;
    }
    while younger - older > CLOSE {
        let middle = older + (younger - older) / 2;
        if is_older(log, partition, middle, time_ms).await? {
            older = middle;
        } else {
            younger = middle;
        }
    }
    Ok(older)
}

/// As [`offset_at`], for a log where each look costs as much as thousands of records: it goes back up to four times too far.
///
/// # Errors
///
/// [`ReadError`]: the log cannot be read now.
pub async fn offset_before(
    log: &dyn Log,
    partition: Partition,
    bounds: Bounds,
    time_ms: u64,
) -> Result<Offset, ReadError> {
    let mut step = CLOSE;
    while step < bounds.end - bounds.start {
        if is_older(log, partition, bounds.end - step, time_ms).await? {
            return Ok(bounds.end - step);
        }
        step *= 4;
    }
    Ok(bounds.start)
}

/// Whether the first record at or behind `from` was appended before `time_ms`. False at the end, and where the log is
/// damaged.
async fn is_older(
    log: &dyn Log,
    partition: Partition,
    from: Offset,
    time_ms: u64,
) -> Result<bool, ReadError> {
    match log.reader(partition, from).next().await {
        Ok(ReadEvent::Records(records)) => {
            Ok(records.first().is_some_and(|record| record.append_time_ms < time_ms))
        }
        Ok(ReadEvent::End(_)) | Err(ReadError::Damaged { .. } | ReadError::OutOfRange { .. }) => Ok(false),
        Err(error @ (ReadError::Unavailable { .. } | ReadError::Closed)) => Err(error),
    }
}
