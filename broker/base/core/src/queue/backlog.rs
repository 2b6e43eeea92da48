//! Measures the backlog of a lagging queue without reading the log.
//!
//! Each message is counted when it arrives at the head of the partition, and again when the queue consumes it. Up to 16
//! marks record the counts at specific offsets. They provide the age of the oldest message, and the offset to skip to
//! when the oldest messages are dropped. After a subscription change, the counts can be wrong until the queue reaches
//! the next mark or the head.

use super::limits::{DropReason, QueueLimits, QueuePolicy};
use crate::partition::Offset;

/// Marks of one queue. When they are full, every second one is removed.
pub const MARKS_MAX: usize = 16;
/// Ranges that a full queue refused. When they are full, the queue refuses everything until it has passed the first
/// one.
pub const SKIPPED_MAX: usize = 8;

/// A number of messages, and their size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Tally {
    /// Number of messages.
    pub messages: u64,
    /// Their size, as [`Message::queue_bytes`](crate::message::Message::queue_bytes) counts it.
    pub bytes: u64,
}

impl Tally {
    pub(crate) fn add(&mut self, bytes: u64) {
        self.messages += 1;
        self.bytes += bytes;
    }
}

/// What had been counted when a message arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mark {
    /// Offset of that message.
    pub offset: Offset,
    /// Everything counted before it.
    pub before: Tally,
    /// When it was published, milliseconds since the Unix epoch.
    pub publish_ms: u64,
}

/// Offsets `start..end` that a queue refused because it was full.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Skipped {
    /// First offset.
    pub start: Offset,
    /// One past the last offset; `Offset::MAX` while the queue is still full.
    pub end: Offset,
}

/// A message that enters or leaves the backlog.
#[derive(Debug, Clone, Copy)]
pub struct CountedMessage {
    /// Its offset.
    pub offset: Offset,
    /// Its size in bytes.
    pub bytes: u64,
    /// When it was published, milliseconds since the Unix epoch.
    pub publish_ms: u64,
}

/// What waits for one queue.
///
/// Invariants: `passed` never exceeds `counted`. Marks and refused ranges are sorted and bounded. The first mark is at
/// or before the first waiting message.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Backlog {
    /// Everything below this offset was counted.
    pub(crate) counted_to: Offset,
    pub(crate) counted: Tally,
    pub(crate) passed: Tally,
    /// Number of messages, from the oldest counted one on, that are dropped, whether or not the queue has passed them.
    pub(crate) dropped: u64,
    /// Why the last of them were dropped.
    pub(crate) reason: Option<DropReason>,
    /// Number of messages between two marks.
    pub(crate) every: u64,
    /// Latest publish time of all counted messages, milliseconds since the Unix epoch.
    pub(crate) newest_ms: u64,
    pub(crate) marks: Vec<Mark>,
    pub(crate) skipped: Vec<Skipped>,
}

impl Backlog {
    /// Creates an empty backlog that counts from `from` on.
    #[must_use]
    pub fn new(from: Offset) -> Self {
        Self { counted_to: from, every: 1, ..Self::default() }
    }

    /// Empties it and keeps its memory.
    pub fn clear(&mut self) {
        let (mut marks, mut skipped) = (std::mem::take(&mut self.marks), std::mem::take(&mut self.skipped));
        marks.clear();
        skipped.clear();
        *self = Self { marks, skipped, ..Self::new(self.counted_to) };
    }

    /// What waits, without dropped messages.
    #[must_use]
    pub fn waiting(&self) -> Tally {
        if self.dropped <= self.passed.messages {
            return Tally {
                messages: self.counted.messages - self.passed.messages,
                bytes: self.counted.bytes - self.passed.bytes,
            };
        }
        Tally {
            messages: self.counted.messages - self.dropped,
            bytes: self.counted.bytes - self.bytes_before(self.dropped).max(self.passed.bytes),
        }
    }

    /// Number of dropped messages that the queue has not passed yet.
    #[must_use]
    pub fn dropped_ahead(&self) -> u64 {
        self.dropped.saturating_sub(self.passed.messages)
    }

    /// A lower bound of the publish time of the oldest waiting message; `None` if nothing waits.
    #[must_use]
    pub fn oldest_ms(&self) -> Option<u64> {
        let gone = self.passed.messages.max(self.dropped);
        if gone >= self.counted.messages {
            return None;
        }
        self.marks.iter().rev().find(|mark| mark.before.messages <= gone).map(|mark| mark.publish_ms)
    }

    /// Counts a message that arrived at the head. Returns why it is dropped, or `None` if it waits. A message that a
    /// former owner counted already changes nothing.
    pub fn count(&mut self, message: CountedMessage, limits: &QueueLimits) -> Option<DropReason> {
        if message.offset < self.counted_to {
            return None;
        }
        self.counted_to = message.offset + 1;
        if limits.policy == QueuePolicy::DropNewest {
            if let Some(reason) = self.refuse(message, limits) {
                return Some(reason);
            }
        } else if let Some(last) = self.skipped.last_mut().filter(|last| last.end == Offset::MAX) {
            // The policy changed while the queue was full.
            last.end = message.offset;
        }
        self.mark(message);
        self.counted.add(message.bytes);
        self.newest_ms = self.newest_ms.max(message.publish_ms);
        None
    }

    /// Counts a waiting message that was missed at the head, so that nothing was known to wait.
    pub fn find(&mut self, message: CountedMessage) {
        if self.marks.last().is_none_or(|last| last.offset < message.offset) {
            self.mark(message);
        }
        self.counted.add(message.bytes);
        self.counted_to = self.counted_to.max(message.offset + 1);
        self.newest_ms = self.newest_ms.max(message.publish_ms);
    }

    /// Returns why a full queue refuses a message; `None` if it is not full.
    fn refuse(&mut self, message: CountedMessage, limits: &QueueLimits) -> Option<DropReason> {
        let waiting = self.waiting();
        let is_closed = self.skipped.last().is_some_and(|last| last.end == Offset::MAX);
        // A full queue takes messages again at 7/8 of its limits. Taking single messages would make a range of each.
        let room = |limit: u64| if is_closed { limit - limit / 8 } else { limit };
        let reason = if waiting.messages >= room(limits.messages) {
            DropReason::Messages
        } else if waiting.messages > 0 && waiting.bytes.saturating_add(message.bytes) > room(limits.bytes) {
            DropReason::Bytes
        } else if is_closed && self.skipped.len() >= SKIPPED_MAX {
            DropReason::Messages
        } else {
            if let Some(last) = self.skipped.last_mut().filter(|_| is_closed) {
                last.end = message.offset;
            }
            return None;
        };
        if !is_closed {
            self.skipped.push(Skipped { start: message.offset, end: Offset::MAX });
        }
        Some(reason)
    }

    fn mark(&mut self, message: CountedMessage) {
        let before = self.counted;
        if self.marks.last().is_some_and(|last| before.messages - last.before.messages < self.every) {
            return;
        }
        if self.marks.len() >= MARKS_MAX {
            self.forget_passed();
        }
        if self.marks.len() >= MARKS_MAX {
            self.every *= 2;
            let mut index = 0;
            self.marks.retain(|_| {
                index += 1;
                index % 2 == 1
            });
        }
        if self.marks.len() == self.marks.capacity() {
            // There are many disconnected sessions: reserve no more than they need.
            let capacity = if self.marks.is_empty() { 1 } else { (4 * self.marks.len()).min(MARKS_MAX) };
            self.marks.reserve_exact(capacity - self.marks.len());
        }
        self.marks.push(Mark { offset: message.offset, before, publish_ms: message.publish_ms });
    }

    /// Removes the marks before the last one that the queue has passed.
    fn forget_passed(&mut self) {
        let passed = self.passed.messages;
        let at_or_before = self.marks.partition_point(|mark| mark.before.messages <= passed);
        self.marks.drain(..at_or_before.saturating_sub(1));
    }

    /// Size of the oldest `messages` that were counted. Between two marks all messages are taken to be of the same
    /// size.
    fn bytes_before(&self, messages: u64) -> u64 {
        let after = self.marks.partition_point(|mark| mark.before.messages <= messages);
        let end = self.marks.get(after).map_or(self.counted, |mark| mark.before);
        let start = self.marks[..after].last().map_or(Tally::default(), |mark| mark.before);
        start.bytes + share(end.bytes - start.bytes, messages - start.messages, end.messages - start.messages)
    }

    /// How many of the oldest messages must go so that at most `bytes` wait. The newest message always stays.
    fn excess_of(&self, bytes: u64) -> u64 {
        let Some(surplus) = self.counted.bytes.checked_sub(bytes).filter(|surplus| *surplus > 0) else {
            return 0;
        };
        let after = self.marks.partition_point(|mark| mark.before.bytes < surplus);
        let end = self.marks.get(after).map_or(self.counted, |mark| mark.before);
        let start = self.marks[..after].last().map_or(Tally::default(), |mark| mark.before);
        let (stretch, length) = (end.messages - start.messages, end.bytes - start.bytes);
        let within = share(stretch, surplus - start.bytes, length.max(1));
        // Rounded up, so that the rest is within the limit.
        let is_short = share(length, within, stretch) < surplus - start.bytes;
        (start.messages + within + u64::from(is_short)).min(self.counted.messages.saturating_sub(1))
    }

    /// Drops the oldest messages beyond `limits`. The number of messages is exact; for bytes it comes from the average
    /// size between two marks, which are at most 1/8 of the queue apart. Returns how many were dropped, and why.
    pub fn drop_excess(&mut self, limits: &QueueLimits) -> Option<(DropReason, u64)> {
        let gone = self.passed.messages.max(self.dropped);
        let by_messages = self.counted.messages.saturating_sub(limits.messages);
        let by_bytes = if self.waiting().bytes > limits.bytes { self.excess_of(limits.bytes) } else { 0 };
        let (reason, dropped) = if by_bytes > by_messages {
            (DropReason::Bytes, by_bytes)
        } else {
            (DropReason::Messages, by_messages)
        };
        self.drop_oldest(reason, dropped, gone)
    }

    /// Drops the messages that are known to have been published before `before_ms`: those below the last mark that
    /// was. The rest is found when it is read.
    pub fn drop_older(&mut self, before_ms: u64) -> Option<(DropReason, u64)> {
        let gone = self.passed.messages.max(self.dropped);
        let dropped = if self.newest_ms < before_ms {
            self.counted.messages
        } else {
            self.marks.iter().rev().find(|mark| mark.publish_ms < before_ms)?.before.messages
        };
        self.drop_oldest(DropReason::Age, dropped, gone)
    }

    fn drop_oldest(&mut self, reason: DropReason, dropped: u64, gone: u64) -> Option<(DropReason, u64)> {
        let more = dropped.checked_sub(gone).filter(|more| *more > 0)?;
        self.dropped = dropped;
        self.reason = Some(reason);
        Some((reason, more))
    }

    /// Returns the offset to which the queue can jump because everything before it is dropped: the last mark among the
    /// dropped messages, or the end of what was counted if nothing else waits. What is below that offset counts as
    /// passed.
    pub fn jump(&mut self) -> Option<Offset> {
        if self.dropped_ahead() == 0 {
            return None;
        }
        if self.dropped == self.counted.messages {
            self.passed = self.counted;
            self.marks.clear();
            return Some(self.counted_to);
        }
        let dropped_now = |mark: &&Mark| mark.before.messages <= self.dropped;
        let mark = *self.marks.iter().rev().find(dropped_now)?;
        if mark.before.messages <= self.passed.messages {
            return None;
        }
        self.passed = mark.before;
        self.forget_passed();
        Some(mark.offset)
    }

    /// The end of the refused range that contains `offset`.
    #[must_use]
    pub fn skips(&self, offset: Offset) -> Option<Offset> {
        let range = self.skipped.iter().find(|range| range.start <= offset && offset < range.end)?;
        Some(range.end)
    }

    /// The queue passes everything from `head` to `offset`: takes the counts from the marks on the way.
    pub fn approach(&mut self, head: Offset, offset: Offset) {
        let on_the_way = |mark: &&Mark| head <= mark.offset && mark.offset <= offset;
        if let Some(mark) = self.marks.iter().rev().find(on_the_way) {
            self.passed = mark.before;
        }
        self.skipped.retain(|range| range.end > offset);
    }

    /// Notes that the queue has passed a message that it wants.
    pub fn pass(&mut self, offset: Offset, bytes: u64) {
        // Messages that a former owner did not count are not subtracted.
        if self.marks.first().is_none_or(|first| offset < first.offset) {
            return;
        }
        self.pass_all(Tally { messages: 1, bytes });
    }

    /// Notes that the queue has passed its next messages.
    pub fn pass_all(&mut self, size: Tally) {
        self.passed.messages = (self.passed.messages + size.messages).min(self.counted.messages);
        self.passed.bytes = (self.passed.bytes + size.bytes).min(self.counted.bytes);
    }

    /// An estimate of the messages below `offset` that the queue has not passed, including dropped ones.
    #[must_use]
    pub fn unread_below(&self, offset: Offset) -> Tally {
        let before = self.before(offset);
        Tally {
            messages: before.messages.saturating_sub(self.passed.messages),
            bytes: before.bytes.saturating_sub(self.passed.bytes),
        }
    }

    /// Forgets dropped messages that were not found in the log: the subscriptions have changed since they were counted.
    pub fn forget_dropped(&mut self) {
        self.dropped = self.dropped.min(self.passed.messages);
    }

    /// Size in memory.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        size_of::<Self>()
            + self.marks.capacity() * size_of::<Mark>()
            + self.skipped.capacity() * size_of::<Skipped>()
    }
}

/// `of * part / whole`, rounded down; 0 if `whole` is 0.
fn share(of: u64, part: u64, whole: u64) -> u64 {
    let share = u128::from(of) * u128::from(part) / u128::from(whole.max(1));
    u64::try_from(share).unwrap_or(u64::MAX)
}

mod lost;
#[cfg(test)]
mod tests;
