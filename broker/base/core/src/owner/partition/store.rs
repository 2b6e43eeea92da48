//! Adds the cursors and the processed offset of a partition to a commit.

use super::{Outbox, OwnedPartition};
use crate::owner::numbering::Numbering;
use crate::partition::Offset;
use crate::queue::partition::cursors::ChangedCursor;
use crate::state::key::StateKey;

use bytes::Bytes;
use std::hash::BuildHasher;

/// Cursors of one partition in a commit that leaves the counts.
const CURSORS_MAX: usize = 10_000;

/// Whether a commit also stores the cursors of queues for which messages were only counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Counts {
    /// It does, however many there are: else more could change between two commits than one takes, for ever. The next owner
    /// counts from there.
    Stored,
    /// They can wait: a commit that somebody waits for must not write a key for every queue.
    Left,
}

impl<S: BuildHasher + Clone> OwnedPartition<S> {
    /// Writes the cursors that changed. True when none is left: then the offset that the partition is processed to has
    /// moved to the head. The next owner starts to read there, and does not look below it for a queue at the head, so it
    /// must never be stored before a cursor.
    pub(in crate::owner) fn store_cursors(
        &mut self,
        counts: Counts,
        mut write: impl FnMut(&StateKey, Option<Bytes>),
    ) -> bool {
        for (offset, value) in self.fences.take_changed() {
            write(&StateKey::Fence { offset }, value);
        }
        let cursors = match counts {
            Counts::Left => self.queues.take_dirty(CURSORS_MAX),
            Counts::Stored => {
                let mut cursors = self.queues.take_dirty(usize::MAX);
                cursors.extend(self.queues.take_counted(usize::MAX));
                cursors
            }
        };
        let is_last = !self.queues.is_dirty() && !self.queues.is_counted();
        for ChangedCursor { queue, stored, is_idle_still } in cursors {
            for (key, value) in self.rewound_entries(&queue) {
                write(&key, Some(value));
            }
            // Most sessions have acknowledged everything whenever a commit is due. The offset says enough about them.
            if !(is_last && is_idle_still) {
                write(&StateKey::Cursor { queue }, Some(stored.encode()));
            }
        }
        if !is_last {
            return false;
        }
        for (queue, target, rest) in self.queues.take_ended() {
            write(&StateKey::Subscription { queue, target }, rest.map(|rest| rest.encode()));
        }
        // An older cursor could need a record that the blocks omit.
        for (end, value) in self.moved.take_changed() {
            write(&StateKey::Moved { end }, value);
        }
        self.stored.moved_to = self.moved.boundary();
        self.stored.processed = self.queues.head();
        self.stored.last_record = self.last_record;
        self.end_loss();
        true
    }

    /// Prepares the last commit, which must store the counts. No record may be offered afterwards.
    pub fn hand_over(&mut self) {
        self.queues.end_block();
        self.stored.is_handed_over = !self.is_refused() && self.queues.is_past_previous_owners();
    }

    /// Moves the trim floor, to be stored with this commit. Every cursor of the commit must
    /// be at or above it: once it is stored it is their lower bound, so that idle queues need not be written.
    pub fn raise_trim_floor(&mut self, floor: Offset) {
        self.stored.trim_floor = self.stored.trim_floor.max(floor);
    }

    /// Writes what is stored of the partition itself.
    pub(in crate::owner) fn store_owner(&mut self, numbering: Numbering, outbox: &mut Outbox) {
        self.stored.epoch = numbering.epoch;
        self.stored.connection_counter = numbering.connections;
        self.stored.session_counter = numbering.sessions;
        let key = StateKey::Owner { partition: self.partition };
        outbox.write(self.partition, key, Some(self.stored.encode()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::Partition;
    use crate::queue::limits::QueueLimits;
    use crate::queue::partition::fixture::{filter, id, message, subscription};
    use crate::state::value::PartitionOwner;
    use std::hash::{BuildHasherDefault, DefaultHasher};

    #[test]
    fn the_next_owner_begins_at_the_head_although_very_many_queues_change_between_two_commits() {
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        let mut owned =
            OwnedPartition::new(Partition(0), PartitionOwner::default(), 0, QueueLimits::NONE, hasher);
        for number in 0..=CURSORS_MAX {
            let slot = owned.queues.create(id(&number.to_string()));
            owned.queues.subscribe(slot, filter("all"), subscription(0, None));
        }

        for offset in 0..3 {
            owned.queues.handle_record(offset, &message("all"), 0);
            owned.store_cursors(Counts::Stored, |_, _| {});
        }

        assert_eq!(owned.stored.processed, 3);
    }
}
