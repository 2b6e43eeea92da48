//! Collects the offers for other brokers.

use super::{Offer, memory_of};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use tidemill_core::partition::Partition;
use tidemill_store::StoredRecord;
use tokio::sync::Notify;

/// Records beyond this size are fetched by their owners. The limit also keeps each offer below the smallest frame limit
/// of a peer link.
const BYTES_MAX: usize = 768 << 10;

#[derive(Default)]
pub(super) struct Outbox {
    pending: Mutex<Pending>,
    arrived: Notify,
}

#[derive(Default)]
struct Pending {
    offers: Vec<Offer>,
    bytes: usize,
    /// Partitions with records that are not in `offers`.
    incomplete: BTreeSet<Partition>,
}

impl Outbox {
    pub(super) fn push(&self, partition: Partition, record: Option<StoredRecord>) {
        let mut pending = self.pending.lock();
        let was_empty = pending.offers.is_empty() && pending.incomplete.is_empty();
        match record.filter(|record| pending.bytes + memory_of(record) <= BYTES_MAX) {
            Some(record) => pending.add(partition, record),
            None => drop(pending.incomplete.insert(partition)),
        }
        drop(pending);
        if was_empty {
            self.arrived.notify_one();
        }
    }

    pub(super) async fn take(&self) -> Vec<Offer> {
        self.arrived.notified().await;
        let Pending { mut offers, incomplete, .. } = std::mem::take(&mut *self.pending.lock());
        let empty = |partition| Offer { partition, first_offset: 0, append_time_ms: 0, records: Vec::new() };
        offers.extend(incomplete.into_iter().map(empty));
        offers
    }
}

impl Pending {
    fn add(&mut self, partition: Partition, record: StoredRecord) {
        self.bytes += memory_of(&record);
        let StoredRecord { offset, bytes, append_time_ms } = record;
        let continued = self.offers.last_mut().filter(|last| {
            let next = last.first_offset + last.records.len() as u64;
            (last.partition, next, last.append_time_ms) == (partition, offset, append_time_ms)
        });
        match continued {
            Some(last) => last.records.push(bytes),
            None => self.offers.push(Offer {
                partition,
                first_offset: offset,
                append_time_ms,
                records: vec![bytes],
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn consecutive_records_share_an_offer_and_omitted_ones_get_an_empty_offer() {
        let outbox = Outbox::default();
        for (partition, offset, append_time_ms, size) in
            [(0, 5, 1, 1), (0, 6, 1, 1), (0, 7, 2, 1), (0, 9, 2, 1), (1, 10, 2, 1), (2, 4, 2, BYTES_MAX)]
        {
            let record = StoredRecord { offset, bytes: vec![0; size].into(), append_time_ms };
            outbox.push(Partition(partition), Some(record));
        }
        outbox.push(Partition(3), None);

        let offers = outbox.take().await;

        let offers: Vec<_> =
            offers.iter().map(|one| (one.partition.0, one.first_offset, one.records.len())).collect();
        assert_eq!(offers, [(0, 5, 2), (0, 7, 1), (0, 9, 1), (1, 10, 1), (2, 0, 0), (3, 0, 0)]);
    }
}
