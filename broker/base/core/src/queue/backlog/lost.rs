//! Adjusts a backlog for messages that the log has lost, and for records that the queue must skip.

use super::{Backlog, SKIPPED_MAX, Skipped, Tally, share};
use crate::partition::Offset;

impl Backlog {
    /// What had been counted before `offset`. Between two marks the messages are taken to be spread evenly.
    pub(super) fn before(&self, offset: Offset) -> Tally {
        if offset >= self.counted_to {
            return self.counted;
        }
        let after = self.marks.partition_point(|mark| mark.offset < offset);
        let Some(start) = self.marks[..after].last() else { return Tally::default() };
        let (end_offset, end) =
            self.marks.get(after).map_or((self.counted_to, self.counted), |mark| (mark.offset, mark.before));
        let (between, bytes) = (end.messages - start.before.messages, end.bytes - start.before.bytes);
        // The first of them is at the mark.
        let (passed, length) = (offset - start.offset - 1, end_offset - start.offset - 1);
        let messages = between.min(1) + share(between.saturating_sub(1), passed, length);
        Tally {
            messages: start.before.messages + messages,
            bytes: start.before.bytes + share(bytes, messages, between),
        }
    }

    /// The log has lost everything below `offset`, and the queue passes it. Returns how many messages waited there.
    pub fn lose_below(&mut self, offset: Offset) -> u64 {
        let lost = self.waiting_between(0, offset);
        let before = self.before(offset);
        self.passed.messages = self.passed.messages.max(before.messages);
        self.passed.bytes = self.passed.bytes.max(before.bytes);
        self.forget_passed();
        self.skipped.retain(|range| range.end > offset);
        lost
    }

    /// The log has lost everything from `offset` on, and other records get these offsets. Returns how many messages waited
    /// there. Nobody knows exactly how many are left below: they are counted again when they are read.
    pub fn lose_from(&mut self, offset: Offset) -> u64 {
        let is_all_below = self.counted_to <= offset;
        self.skipped.retain(|range| range.start < offset);
        for range in &mut self.skipped {
            let is_full_still = is_all_below && range.end == Offset::MAX;
            range.end = if is_full_still { range.end } else { range.end.min(offset) };
        }
        if is_all_below {
            return 0;
        }
        let lost = self.waiting_between(offset, self.counted_to);
        *self = Self { skipped: std::mem::take(&mut self.skipped), ..Self::new(offset) };
        lost
    }

    /// The log has lost the offsets `from..to`, which the queue has not reached. Returns how many messages waited there.
    pub fn lose_between(&mut self, from: Offset, to: Offset) -> u64 {
        let messages = self.waiting_between(from, to);
        let bytes = self.before(to).bytes.saturating_sub(self.before(from).bytes.max(self.passed.bytes));
        self.marks.retain(|mark| !(from..to).contains(&mark.offset));
        let later = self.marks.iter_mut().filter(|mark| mark.offset >= to).map(|mark| &mut mark.before);
        for tally in later.chain([&mut self.counted]) {
            *tally = Tally { messages: tally.messages - messages, bytes: tally.bytes - bytes };
        }
        messages
    }

    /// How many messages wait from `from` to `to`.
    fn waiting_between(&self, from: Offset, to: Offset) -> u64 {
        let gone = self.passed.messages.max(self.dropped);
        self.before(to).messages.saturating_sub(self.before(from).messages.max(gone))
    }

    /// The queue does not take the record at `offset`, the newest one, whatever its subscriptions say. Returns false
    /// and notes nothing if that would take the last range, which a full queue needs.
    pub fn skip(&mut self, offset: Offset) -> bool {
        if self.skips(offset).is_some() {
            return true;
        }
        if let Some(last) = self.skipped.last_mut()
            && self.counted_to <= last.end
            && last.end <= offset
        {
            // The queue wants nothing between.
            last.end = offset + 1;
            return true;
        }
        let is_next = self.skipped.last().is_none_or(|last| last.end <= offset);
        let has_room = is_next && self.skipped.len() + 1 < SKIPPED_MAX;
        if has_room {
            self.skipped.push(Skipped { start: offset, end: offset + 1 });
        }
        has_room
    }
}
