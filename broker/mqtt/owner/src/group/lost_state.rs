//! Distinguishes a new partition from one whose state was lost, for example because the state topic was deleted.
//! Records in the log do not prove a loss, because brokers append to every partition whose routes they have not
//! received yet.

use crate::parts::OwnerParts;
use std::ops::Range;
use tidemill_core::fence::Fence;
use tidemill_core::partition::{Offset, Partition};
use tidemill_core::record::Record;
use tidemill_store::{ReadError, ReadEvent};

/// Why such a partition is refused.
pub(super) const STATE_LOST: &str =
    "the message log was in use, but the state is empty: the sessions of the partition are lost";
/// How long before its first owner the brokers of a new cluster may have appended to a partition.
const FIRST_OWNER_MS: u64 = 5 * 60 * 1_000;

/// Whether a log with these bounds was in use before: it was trimmed, or has a routed record that is old or of a previous
/// broker. Release 0.2.0 does not mark its unrouted records.
pub(super) async fn was_in_use(
    parts: &OwnerParts,
    partition: Partition,
    log: &Range<Offset>,
) -> Result<bool, ReadError> {
    if log.start > 0 || log.is_empty() {
        return Ok(log.start > 0);
    }
    let new_from_ms = parts.context.now_ms().saturating_sub(FIRST_OWNER_MS);
    let mut reader = parts.log.reader(partition, log.start);
    loop {
        let records = match reader.next().await {
            Ok(ReadEvent::Records(records)) => records,
            Ok(ReadEvent::End(_)) => return Ok(false),
            Err(ReadError::Damaged { .. }) => return Ok(true),
            Err(error) => return Err(error),
        };
        for stored in records {
            // The fence search of another partition group also appends to all partitions.
            let is_proof = Record::decode(stored.bytes).is_ok_and(|record| {
                !record.is_unrouted()
                    && Fence::of_record(&record).is_none()
                    && (stored.append_time_ms < new_from_ms
                        || parts.context.is_dead(record.origin.member.incarnation))
            });
            if is_proof || stored.offset + 1 >= log.end {
                return Ok(is_proof);
            }
        }
    }
}

/// Appends a record that no queue needs, and that [`was_in_use`] counts.
pub(super) fn append_filler(parts: &OwnerParts, partition: Partition) {
    let now_ms = parts.context.now_ms();
    parts.log.append(
        partition,
        &mut |sequence| Record::filler(sequence.origin(&parts.member), now_ms).encode(),
        Box::new(drop),
    );
}
