//! Distinguishes a new partition from one whose state was lost, for example because the state topic was deleted.
//! Records in the log do not prove a loss, because brokers append to every partition whose routes they have not
//! received yet.

use crate::parts::OwnerParts;
use std::ops::Range;
use tidemill_core::partition::{Offset, Partition};
use tidemill_core::record::Record;
use tidemill_store::{ReadError, ReadEvent};

/// Why such a partition is refused.
pub(super) const STATE_LOST: &str =
    "the message log was in use, but the state is empty: the sessions of the partition are lost";
/// How long before its first owner the brokers of a new cluster may have appended to a partition.
const FIRST_OWNER_MS: u64 = 5 * 60 * 1_000;

/// Whether a log with these bounds was in use before: it was trimmed, or begins with a record that is old or of a former
/// broker.
pub(super) async fn was_in_use(
    parts: &OwnerParts,
    partition: Partition,
    log: &Range<Offset>,
) -> Result<bool, ReadError> {
    if log.start > 0 || log.is_empty() {
        return Ok(log.start > 0);
    }
    let records = match parts.log.reader(partition, log.start).next().await {
        Ok(ReadEvent::Records(records)) => records,
        Ok(ReadEvent::End(_)) => return Ok(false),
        Err(ReadError::Damaged { .. }) => return Ok(true),
        Err(error) => return Err(error),
    };
    let new_from_ms = parts.surroundings.now_ms().saturating_sub(FIRST_OWNER_MS);
    Ok(records.into_iter().any(|record| {
        Record::origin_of(record.bytes).is_ok_and(|origin| {
            record.append_time_ms < new_from_ms || parts.surroundings.is_dead(origin.member.incarnation)
        })
    }))
}
