//! Adds the result of a read to the cache, and wakes the queues that waited for it.

use super::cached::Records;
use super::read::{Decoded, ReadResult};
use crate::group::Group;
use crate::group::partition_run::{ServedPartition, served_one};
use crate::parts::OwnerParts;
use std::ops::Range;
use tidemill_core::partition::{Offset, Partition};
use tidemill_core::queue::partition::QueueSlot;
use tidemill_store::{ReadError, ReadFault};
use tracing::error;

impl Group {
    /// A catch-up read has ended.
    pub(in crate::group) fn handle_caught_up(
        &mut self,
        partition: Partition,
        ticket: u64,
        mut result: ReadResult,
    ) {
        let Some(mut served) = served_one(&mut self.owner, &mut self.runs, partition) else { return };
        served.lose_missing_blocks();
        let (catch_ups, parts) = (&mut served.run.catch_ups, &*self.parts);
        let Some(range) =
            catch_ups.reads.finish(ticket, &mut result, served.owned.queues.head(), &parts.read_budget)
        else {
            return;
        };
        parts.metrics.records_read_behind.inc_by(result.records.len() as u64);
        if let Some(unindexed) = result.unindexed {
            catch_ups.reads.unindexed = unindexed;
        }
        for listing in result.listings {
            catch_ups.reads.held.push(catch_ups.listings.insert(listing, &parts.read_budget));
        }
        let mut records = result.records.into_iter().peekable();
        for range in result.ranges {
            let end = range.end;
            served.add_records(
                range,
                std::iter::from_fn(|| records.next_if(|(offset, _)| *offset < end)),
                parts,
            );
        }
        if let Some(error) = result.error {
            // A read that has failed ends with the offset that it was started for.
            served.handle_failure(range.end - 1, &error, parts);
        }
        for slot in served.take_waiting(range) {
            served.run.catch_ups.reads.woken.push_back(slot);
        }
    }
}

impl ServedPartition<'_> {
    fn add_records(
        &mut self,
        mut range: Range<Offset>,
        records: impl Iterator<Item = (Offset, Decoded)>,
        parts: &OwnerParts,
    ) {
        let mut messages = Vec::with_capacity(1);
        for (offset, decoded) in records {
            match decoded.map_err(|failure| *failure) {
                Ok(record) if record.is_filler() || self.owned.fences.stops(offset, &record) => {}
                Ok(record) => messages.push((offset, record.message)),
                Err((error, prefix)) if self.run.may_skip(offset, &error, parts) => {
                    self.run.report_unreadable(offset, &error, Some(prefix), parts);
                }
                Err((error, _)) => {
                    self.keep(
                        Records { range: range.start..offset, messages: std::mem::take(&mut messages) },
                        parts,
                    );
                    range.start = offset + 1;
                    self.stop_at(offset, &format!("the record at offset {offset} is corrupt: {error}"));
                }
            }
        }
        self.keep(Records { range, messages }, parts);
    }

    fn keep(&mut self, records: Records, parts: &OwnerParts) {
        let catch_ups = &mut self.run.catch_ups;
        if !records.range.is_empty() {
            catch_ups.reads.held.push(catch_ups.records.insert(records, &parts.read_budget));
        }
    }

    /// Handles the failure of a read for the queues that wait at `offset`. Unless they stop, they read again.
    fn handle_failure(&mut self, offset: Offset, error: &ReadError, parts: &OwnerParts) {
        let reads = &mut self.run.catch_ups.reads;
        reads.failed_at = reads.failed_at.max(offset);
        if let ReadError::OutOfRange { start, .. } = *error {
            // The queues may have moved on during the read, so that this owner has trimmed the log.
            let waiting = self.take_waiting(offset..start);
            if !waiting
                .iter()
                .any(|slot| self.owned.queues.wanted_from(*slot).is_some_and(|from| from < start))
            {
                return;
            }
        }
        match parts.log.capabilities().classify(error) {
            ReadFault::Deleted { start } => self.lose_below(start),
            ReadFault::Lost => self.refuse(&error.to_string(), parts),
            ReadFault::Corrupt { offset } if offset >= self.run.may_be_damaged_below => {
                self.stop_at(offset, &error.to_string());
            }
            ReadFault::Corrupt { offset } | ReadFault::Skippable { offset } => {
                self.run.report_unreadable(offset, error, None, parts);
                self.keep(Records { range: offset..offset + 1, messages: Vec::new() }, parts);
            }
            // The reader at the head checks for a truncation.
            ReadFault::Unavailable | ReadFault::MaybeTruncated | ReadFault::Closed => {}
        }
    }

    /// The record at `offset` is damaged. The queues that need it stop, and the others continue.
    fn stop_at(&mut self, offset: Offset, reason: &str) {
        for slot in self.take_waiting(offset..offset + 1) {
            let queues = &self.owned.queues;
            let Some(queue) = queues.id(slot).filter(|_| queues.wanted_from(slot) == Some(offset)) else {
                continue;
            };
            self.run.catch_ups.stopped.insert(slot);
            let (partition, client_id) = (self.run.partition.0, &queue.name);
            error!(partition, %client_id, reason, "queue stopped at a corrupt record");
        }
    }

    /// Ends the wait of the queues in `range`.
    fn take_waiting(&mut self, range: Range<Offset>) -> Vec<QueueSlot> {
        let waiting = &mut self.run.catch_ups.waiting;
        let slots = Vec::from_iter(waiting.within(range).map(|waiter| waiter.slot));
        for slot in &slots {
            waiting.remove(*slot);
            self.owned.queues.resume(*slot);
        }
        slots
    }
}
