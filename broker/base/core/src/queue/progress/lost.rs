//! Adjusts the progress of a queue for records that the log has lost.

use super::{Mode, Progress};
use crate::partition::Offset;
use crate::queue::backlog::Backlog;

impl Progress {
    /// The log has no record in `from..to`. Open messages there that were to be handed out again or to become dead
    /// letters are lost. Returns their offsets.
    pub fn lose_between(&mut self, from: Offset, to: Offset) -> Vec<Offset> {
        if from >= to {
            return Vec::new();
        }
        let mut lost: Vec<Offset> = self.redeliver.range(from..to).copied().collect();
        let unread = self.dead_letters.iter().flat_map(|letters| letters.unread.range(from..to));
        lost.extend(unread.map(|(offset, _)| *offset));
        for offset in &lost {
            self.redeliver.remove(offset);
            self.forget(*offset);
        }
        lost
    }

    /// The log has nothing below `start`: a queue that has come less far goes on there. Returns how many messages
    /// waited for it below.
    pub fn lose_waiting(&mut self, start: Offset) -> u64 {
        if self.mode == Mode::Tail || self.cursor.head() >= start {
            return 0;
        }
        self.cursor.advance(start);
        self.backlog.as_mut().map_or(0, |backlog| backlog.lose_below(start))
    }

    /// Forgets what is open below `start`, where the log has nothing, if nobody receives. While somebody does, it may
    /// still be acknowledged. Returns the offsets.
    pub fn lose_open(&mut self, start: Offset) -> Vec<Offset> {
        if self.is_attached() {
            return Vec::new();
        }
        let open = self.cursor.open().take_while(|offset| *offset < start);
        let lost: Vec<Offset> = open.filter(|offset| !self.is_dead(*offset)).collect();
        for offset in &lost {
            self.forget(*offset);
        }
        lost
    }

    /// The log has lost everything from `from` on, and other records get these offsets. The queue goes on like one that was
    /// stored: nobody receives. Returns how many messages it has lost.
    pub fn lose_from(&mut self, from: Offset) -> u64 {
        let mut stored = self.stored();
        let lost = stored.lose_from(from);
        *self = Self::restore(&stored, 0);
        lost
    }

    /// The newest record, at `offset`, is a repetition: a queue that reads it behind the head does not take it. Returns
    /// false if that cannot be noted.
    pub fn skip(&mut self, offset: Offset) -> bool {
        self.mode == Mode::Tail
            || offset < self.cursor.head()
            || self.backlog.get_or_insert_with(|| Box::new(Backlog::new(offset))).skip(offset)
    }

    /// The log skips the lost offsets `from..to`. Returns how many messages waited there. A queue that still needs earlier
    /// records passes the gap when it reads them.
    pub fn lose_skipped(&mut self, from: Offset, to: Offset) -> u64 {
        if self.cursor.head() >= from {
            return self.lose_waiting(to);
        }
        self.backlog
            .as_mut()
            .filter(|_| self.mode == Mode::Behind)
            .map_or(0, |backlog| backlog.lose_between(from, to))
    }
}
