//! Completes the QoS 2 publishes and wills that a stopped broker may have appended to only some partitions.
//!
//! A retry goes to the partitions that lack the record. Those differ in the target, so the backup has it in all or none.

use crate::chunks::Item;
use crate::store::{LogScan, bounds, in_time};
use crate::{Progress, Store};
use anyhow::Result;
use bytes::Bytes;
use std::collections::BTreeMap;
use tidemill_core::fence::Fences;
use tidemill_core::partition::Partition;
use tidemill_core::record::Record;
use tidemill_core::session::in_flight::{Found, IncomingPublish};
use tidemill_core::state::key::StateKey;
use tidemill_store::seek::offset_at;
use tidemill_store::state::StateEntry;

/// The tolerated difference between the clocks of the brokers and the store.
const CLOCK_SKEW_MS: u64 = 600_000;

/// By the ID of the last attempt: the partitions that have the publish, as bits, and its record.
pub(crate) struct Unsettled(BTreeMap<u128, (u64, Option<Record>)>);

impl Unsettled {
    pub(super) async fn search(
        store: &Store,
        entries: impl Iterator<Item = &StateEntry>,
        progress: &Progress,
    ) -> Result<Self> {
        let (mut attempts, mut since_ms) = (BTreeMap::new(), u64::MAX);
        for entry in entries {
            if let Some(publish) =
                unsettled(&entry.key, &entry.value)?.filter(|publish| publish.found.partitions != u64::MAX)
            {
                attempts.insert(publish.attempt_id, (publish.found.partitions, None));
                since_ms = since_ms.min(publish.since_ms.saturating_sub(CLOCK_SKEW_MS));
            }
        }
        for partition in store.partitioning.partitions().filter(|_| since_ms < u64::MAX) {
            let (log, mut fences) = (&*store.log, Fences::default());
            let end = bounds(log, partition).await?.end;
            let mut scan =
                LogScan::new(log, partition, in_time(offset_at(log, partition, since_ms)).await??, progress);
            while let Some(records) = scan.next(end).await? {
                for stored in records {
                    if let Ok(record) = Record::decode(stored.bytes.clone())
                        && fences.follow(stored.offset, &record, 0)
                        && let Some((partitions, copy)) =
                            record.unique_id.and_then(|id| attempts.get_mut(&id))
                    {
                        *partitions |= 1 << partition.0;
                        *copy = Some(Record::decode(Bytes::copy_from_slice(&stored.bytes))?);
                    }
                }
            }
        }
        Ok(Self(attempts))
    }

    /// Stores the result of the search in the entries.
    pub(super) fn update(&self, entries: &mut [Item]) -> Result<()> {
        for (key, value) in entries {
            if let Some(publish) = unsettled(key, value)? {
                let is_found = matches!(self.0.get(&publish.attempt_id), Some((_, Some(_))));
                *value = publish
                    .searched(Found { partitions: if is_found { u64::MAX } else { 0 }, is_retained: false })
                    .encode();
            }
        }
        Ok(())
    }

    /// The records to add to the end of `partition`, in the order of their publishes.
    pub(super) fn missing_in(&self, partition: Partition) -> Vec<&Record> {
        let lacking = self.0.values().filter(|(partitions, _)| partitions >> partition.0 & 1 == 0);
        let mut records: Vec<_> = lacking.filter_map(|(_, record)| record.as_ref()).collect();
        // The low 48 bits of a unique ID are the counter of its broker.
        records.sort_by_key(|record| (record.message.publish_time_ms, record.unique_id.map(|id| id << 80)));
        records
    }
}

/// The publish in a state entry, if its outcome is unknown.
pub(crate) fn unsettled(key: &Bytes, value: &Bytes) -> Result<Option<IncomingPublish>> {
    let Ok(StateKey::IncomingPublish { .. } | StateKey::WillAttempt { .. }) = StateKey::decode(key.clone())
    else {
        return Ok(None);
    };
    Ok(Some(IncomingPublish::decode(value.clone())?).filter(|publish| !publish.is_settled()))
}
