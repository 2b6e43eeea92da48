//! The catch-up readers of one partition, and their positions.

use super::fetched::{Fetched, Kept};
use super::pace::Pace;
use super::queue_reader::QueueReader;
use futures::future::AbortHandle;
use std::collections::{BTreeMap, BTreeSet};
use tidemill_core::queue::partition::QueueSlot;

/// The readers behind the head of one partition.
#[derive(Default)]
pub(super) struct CatchUps {
    pub(super) by_slot: BTreeMap<QueueSlot, CatchUpReader>,
    pub(super) kept: Kept,
    pub(super) last: Option<QueueSlot>,
    pub(super) pace: Pace,
    /// Queues whose next record is damaged. They are tried again with a new receiver, because a human may have acted by
    /// then.
    pub(super) stopped: BTreeSet<QueueSlot>,
}

/// One queue's reader.
pub(super) struct CatchUpReader {
    pub(super) ticket: u64,
    pub(super) fetched: Fetched,
    /// The reader has gone beyond the head, and what it read there was dropped.
    pub(super) is_cut: bool,
    /// `None` while a read is under way.
    pub(super) reader: Option<Box<QueueReader>>,
    /// Ends the read that is under way.
    pub(super) abort: Option<AbortHandle>,
    /// Records offered since it began.
    pub(super) served: usize,
}

impl Drop for CatchUpReader {
    fn drop(&mut self) {
        if let Some(abort) = &self.abort {
            abort.abort();
        }
    }
}

impl CatchUps {
    /// The queue has a new receiver, or none, or is gone: its reader is at the wrong position.
    pub(super) fn forget_queue(&mut self, slot: QueueSlot) {
        self.forget(slot);
        self.pace.forget(slot);
        self.stopped.remove(&slot);
    }

    /// How many queues cannot continue.
    pub(super) fn stopped_count(&self) -> usize {
        self.stopped.len()
    }

    pub(super) fn forget(&mut self, slot: QueueSlot) {
        self.by_slot.remove(&slot);
        self.kept.remove(slot);
    }

    /// Closes the reader of a queue, and keeps what it has fetched.
    pub(super) fn release_reader(&mut self, slot: QueueSlot) {
        if let Some(mut reading) = self.by_slot.remove(&slot) {
            self.kept.insert(slot, std::mem::take(&mut reading.fetched));
        }
    }

    pub(super) fn slot_of(&self, ticket: u64) -> Option<QueueSlot> {
        self.by_slot.iter().find(|(_, reading)| reading.ticket == ticket).map(|(slot, _)| *slot)
    }
}
