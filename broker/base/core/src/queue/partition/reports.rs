//! Collects the drops, losses and limit warnings of a partition's queues until the owner reports them.

use super::{Queue, QueueSlot};
use crate::queue::limits::{DropReason, Drops, QueueLimits};
use std::collections::VecDeque;
use std::mem::{replace, take};

#[derive(Debug, Default)]
pub(super) struct Reports {
    drops: Drops,
    /// The queues with unreported drops.
    dropping: VecDeque<QueueSlot>,
    /// Includes the records that no queue has counted.
    lost: u64,
    losses: Vec<(QueueSlot, u64)>,
    near_limit: Vec<QueueSlot>,
    near_limit_count: usize,
    at_limit: Vec<(QueueSlot, DropReason)>,
}

impl Reports {
    pub(super) fn note_drop(
        &mut self,
        slot: QueueSlot,
        queue: &mut Queue,
        reason: DropReason,
        messages: u64,
    ) {
        self.drops.add(reason, messages);
        if queue.drops.add(reason, messages) {
            self.dropping.push_back(slot);
        }
        let is_limit = matches!(reason, DropReason::Messages | DropReason::Bytes);
        if is_limit && !replace(&mut queue.is_at_limit, true) {
            self.at_limit.push((slot, reason));
        }
    }

    pub(super) fn note_loss(&mut self, slot: QueueSlot, messages: u64) {
        self.lost += messages;
        match self.losses.last_mut().filter(|(last, _)| *last == slot) {
            Some((_, earlier)) => *earlier += messages,
            None => self.losses.push((slot, messages)),
        }
    }

    /// The log has lost records before they were read, so their queues are unknown.
    pub(super) fn note_unread_loss(&mut self, records: u64) {
        self.lost += records;
    }

    /// Notes when a queue passes 4/5 of a limit, and when it has drained to 3/5.
    pub(super) fn note_backlog(&mut self, slot: QueueSlot, queue: &mut Queue, limits: &QueueLimits) {
        let waiting = queue.progress.waiting();
        let fifths = if queue.is_near_limit { 3 } else { 4 };
        let is_beyond = |held: u64, limit: u64| held > limit / 5 * fifths + limit % 5 * fifths / 5;
        let is_near = is_beyond(waiting.messages, limits.messages) || is_beyond(waiting.bytes, limits.bytes);
        if is_near == queue.is_near_limit {
            return;
        }
        queue.is_near_limit = is_near;
        queue.is_at_limit &= is_near;
        if is_near {
            self.near_limit_count += 1;
            self.near_limit.push(slot);
        } else {
            self.near_limit_count -= 1;
        }
    }

    /// Call it when a queue is removed. Another queue can get its slot.
    pub(super) fn forget(&mut self, slot: QueueSlot, queue: &Queue) {
        self.near_limit_count -= usize::from(queue.is_near_limit);
        self.losses.retain(|(of, _)| *of != slot);
    }

    pub(super) fn near_limit_count(&self) -> usize {
        self.near_limit_count
    }

    pub(super) fn has_dropping(&self) -> bool {
        !self.dropping.is_empty()
    }

    pub(super) fn take_dropping(&mut self, limit: usize) -> impl Iterator<Item = QueueSlot> {
        self.dropping.drain(..limit.min(self.dropping.len()))
    }

    pub(super) fn take_drops(&mut self) -> Drops {
        take(&mut self.drops)
    }

    pub(super) fn take_lost(&mut self) -> u64 {
        take(&mut self.lost)
    }

    pub(super) fn take_losses(&mut self) -> Vec<(QueueSlot, u64)> {
        take(&mut self.losses)
    }

    pub(super) fn take_near_limit(&mut self) -> Vec<QueueSlot> {
        take(&mut self.near_limit)
    }

    pub(super) fn take_at_limit(&mut self) -> Vec<(QueueSlot, DropReason)> {
        take(&mut self.at_limit)
    }
}
