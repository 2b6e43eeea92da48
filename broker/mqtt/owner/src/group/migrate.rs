//! Moves the parked messages of storage formats up to 3 to the backlog log, when their partition group is opened.

use super::load::LoadOutcome;
use crate::partition_log::{BlockWriter, PartitionLog, WriteError};
use crate::parts::OwnerParts;
use std::collections::BTreeSet;
use std::sync::Arc;
use tidemill_core::moved::MovedBlocks;
use tidemill_core::moved::block::{MovedBlock, MovedRecord};
use tidemill_core::partition::Partition;
use tidemill_core::state::key::StateKey;
use tidemill_core::state::migrate::{Unparked, unpark};
use tidemill_store::state::{StateEntry, StateWrite};

/// Changes `entries`, and returns the same changes for one commit.
pub(super) async fn move_parked(
    parts: &OwnerParts,
    entries: &mut Vec<StateEntry>,
) -> Result<Vec<StateWrite>, LoadOutcome> {
    let parked = entries.iter().filter(|entry| StateKey::is_parked(&entry.key));
    let mut all = Vec::new();
    for partition in parked.map(|entry| entry.partition).collect::<BTreeSet<_>>() {
        let own = entries.iter().filter(|entry| entry.partition == partition);
        let Unparked { records, mut writes } =
            unpark(own.map(|entry| (entry.key.clone(), entry.value.clone())))
                .map_err(|error| LoadOutcome::Damaged(format!("{error}, in partition {}", partition.0)))?;
        let blocks = write(parts, partition, &records)
            .await
            .map_err(|error| LoadOutcome::Unavailable(error.to_string()))?;
        writes.extend(
            blocks.iter().map(|block| (StateKey::Moved { end: block.offsets.end }, Some(block.encode()))),
        );
        all.extend(writes.into_iter().map(|(key, value)| StateWrite { partition, key: key.encode(), value }));
    }
    let changed: BTreeSet<_> = all.iter().map(|write| (write.partition, &write.key)).collect();
    entries.retain(|entry| !changed.contains(&(entry.partition, &entry.key)));
    entries.extend(all.iter().cloned().filter_map(|StateWrite { partition, key, value }| {
        Some(StateEntry { partition, key, value: value? })
    }));
    Ok(all)
}

async fn write(
    parts: &OwnerParts,
    partition: Partition,
    records: &[MovedRecord],
) -> Result<Vec<MovedBlock>, WriteError> {
    let log =
        PartitionLog::new(partition, Arc::clone(&parts.log), Arc::clone(&parts.logs), MovedBlocks::default());
    let mut writer = BlockWriter::new(log, true);
    for record in records {
        writer.add(record, record.bytes.len(), &[]).await?;
    }
    writer.finish().await
}
