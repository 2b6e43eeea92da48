//! Selects the cursors that the next commit stores.

use super::{PartitionQueues, Queue};
use crate::attach::QueueId;
use crate::state::cursor::StoredCursor;
use std::hash::BuildHasher;

/// The cursor of a queue, to be stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangedCursor {
    pub queue: QueueId,
    pub stored: StoredCursor,
    /// The queue waits for nothing, and that is what is stored of it already. So it need not be stored together with an
    /// offset from which the next owner goes on.
    pub is_idle_still: bool,
}

impl Queue {
    /// What to store. The caller stores it, but for what [`ChangedCursor::is_idle_still`] allows.
    fn take_cursor(&mut self) -> ChangedCursor {
        let stored = self.progress.stored();
        let is_idle = stored.is_idle();
        let is_idle_still = std::mem::replace(&mut self.is_idle_stored, is_idle) && is_idle;
        ChangedCursor { queue: self.id.clone(), stored, is_idle_still }
    }
}

impl<S: BuildHasher + Clone> PartitionQueues<S> {
    /// Takes up to `limit` queues whose cursor changed since it was last taken, with what to store. Queues for which
    /// something was only counted are left to [`Self::take_counted`].
    pub fn take_dirty(&mut self, limit: usize) -> Vec<ChangedCursor> {
        let mut taken = Vec::new();
        while taken.len() < limit
            && let Some(slot) = self.dirty.pop_first()
        {
            self.counted.remove(&slot);
            taken.extend(self.queue_mut(slot).map(Queue::take_cursor));
        }
        taken
    }

    /// As [`Self::take_dirty`], for queues with new counts only. All of them must be stored before, or together with,
    /// the offset from which the next owner goes on, because it counts from there.
    pub fn take_counted(&mut self, limit: usize) -> Vec<ChangedCursor> {
        let mut taken = Vec::new();
        while taken.len() < limit
            && let Some(slot) = self.counted.pop_first()
        {
            taken.extend(self.queue_mut(slot).map(Queue::take_cursor));
        }
        taken
    }

    /// Whether a cursor changed since it was last taken.
    #[must_use]
    pub fn is_dirty(&self) -> bool {
        !self.dirty.is_empty()
    }

    /// Whether something was counted since it was last taken.
    #[must_use]
    pub fn is_counted(&self) -> bool {
        !self.counted.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixture::{Queues, c, filter, id, message, receiver, subscription};
    use std::hash::BuildHasherDefault;

    /// For each change of the one queue: whether it has to be stored.
    fn is_needed(queues: &mut Queues) -> Vec<bool> {
        queues.take_dirty(10).iter().map(|changed| !changed.is_idle_still).collect()
    }

    #[test]
    fn a_queue_that_has_acknowledged_everything_again_need_not_be_stored_again() {
        let mut queues = Queues::new(0, BuildHasherDefault::default());
        let slot = queues.create(id("c"));
        queues.subscribe(slot, filter("a"), subscription(0, None));
        queues.add_receiver(slot, receiver(10, &[]), 0);
        assert_eq!(is_needed(&mut queues), [true], "a new queue");

        queues.handle_record(0, &message("a"), 0);
        queues.handle_done(slot, &[0], Some(c()), 0);
        assert_eq!(is_needed(&mut queues), [false]);

        queues.handle_record(1, &message("a"), 0);
        assert_eq!(is_needed(&mut queues), [true], "a message is open");
        queues.handle_done(slot, &[1], Some(c()), 0);
        assert_eq!(is_needed(&mut queues), [true], "what is stored has it open");

        queues.handle_record(2, &message("a"), 0);
        queues.handle_done(slot, &[2], Some(c()), 0);
        assert_eq!(is_needed(&mut queues), [false]);
    }
}
