//! The progress of one queue: its cursor, its in-flight messages, and whether it lags behind the head of its partition.

pub mod dead_letters;
mod lost;
#[cfg(test)]
mod tests;
mod waiting;

use super::backlog::Backlog;
use super::limits::DropReason;
use super::receivers::{ReceiverSlot, Receivers, Sent};
use crate::attach::ReceiverId;
use crate::cursor::Cursor;
use crate::partition::Offset;
use crate::state::cursor::StoredCursor;
use dead_letters::DeadLetters;
use std::collections::BTreeSet;
use std::ops::Range;

/// Where a queue stands relative to the head of its partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// It was offered everything below the partition's head. Its cursor may stay behind: a queue for which nothing comes
    /// costs nothing.
    Tail,
    /// Its next record is below the partition's head and must be read again.
    Behind,
}

/// What a queue does with a record that it was offered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// It goes to a receiver now.
    HandOut {
        /// To which one.
        receiver: ReceiverSlot,
        /// A receiver may have seen it before.
        redelivery: bool,
    },
    /// No receiver has room, or none is there. It is read again later.
    Wait,
    /// It was handed out before, or is not wanted.
    Pass,
}

/// A receiver that begins, or whose connection goes on with a new owner or over a new link.
#[derive(Debug, Clone, Copy)]
pub struct ReceiverStart<'a> {
    /// Its connection.
    pub id: &'a ReceiverId,
    /// Messages it takes at a time.
    pub window: u16,
    /// What it is done with.
    pub done: &'a [Offset],
    /// What it has: not to be handed out again.
    pub in_flight: &'a [Offset],
}

/// What is to be done with a new message that was read behind the head, whether or not there is room for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Disposition {
    /// Hand it out when there is room.
    Due,
    /// Pass over it: the queue does not want it.
    Unwanted,
    /// Drop it, although the queue wants it.
    Dropped(DropReason),
}

/// The progress of one queue.
///
/// Invariants: while somebody receives, each open message (one in the cursor, and not a dead letter) is either
/// in flight at one receiver or in `redeliver`; otherwise both are empty. It is in both until its key is known.
/// A queue that is behind has a `backlog` once
/// something was counted; one at the head may keep an empty one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Progress {
    cursor: Cursor,
    mode: Mode,
    receivers: Receivers,
    /// To be handed out again, before anything new.
    redeliver: BTreeSet<Offset>,
    // Boxed: most queues have none of these.
    backlog: Option<Box<Backlog>>,
    dead_letters: Option<Box<DeadLetters>>,
}

impl Progress {
    /// Starts a new queue that wants what is at `head` or later.
    #[must_use]
    pub fn new(head: Offset) -> Self {
        Self::start(Cursor::at(head), Mode::Tail)
    }

    /// Restores a stored queue. Nothing below `trim_floor` is needed by any queue of the partition.
    #[must_use]
    pub fn restore(stored: &StoredCursor, trim_floor: Offset) -> Self {
        let open = stored.cursor.open().filter(|offset| *offset >= trim_floor);
        let cursor = Cursor::restore(stored.cursor.head().max(trim_floor), open);
        let mut progress = Self::start(cursor, if stored.tail { Mode::Tail } else { Mode::Behind });
        if progress.mode == Mode::Behind {
            progress.backlog = stored.backlog.clone().map(Box::new);
        }
        for (offset, reason) in &stored.dead {
            if progress.cursor.is_open(*offset) {
                progress.dead_letters_mut().unread.insert(*offset, *reason);
            }
        }
        progress
    }

    fn start(cursor: Cursor, mode: Mode) -> Self {
        Self {
            cursor,
            mode,
            receivers: Receivers::default(),
            redeliver: BTreeSet::new(),
            backlog: None,
            dead_letters: None,
        }
    }

    /// What to store.
    #[must_use]
    pub fn stored(&self) -> StoredCursor {
        let backlog = self.backlog.as_deref().filter(|_| self.mode == Mode::Behind).cloned();
        let dead = self.dead_letters.as_ref().map(|letters| letters.all()).unwrap_or_default();
        StoredCursor { cursor: self.cursor.clone(), tail: self.mode == Mode::Tail, backlog, dead }
    }

    /// The lowest offset that it needs; `head` is the partition's.
    #[must_use]
    pub fn floor(&self, head: Offset) -> Offset {
        match self.mode {
            Mode::Tail => self.cursor.open().next().unwrap_or(head),
            Mode::Behind => self.cursor.floor(),
        }
    }

    /// Whether it has neither a backlog nor an unacknowledged message.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.mode == Mode::Tail && self.open_count() == 0
    }

    /// Whether it keeps up with the head.
    #[must_use]
    pub fn mode(&self) -> Mode {
        self.mode
    }

    /// Whether `offset` was handed out and is neither acknowledged nor dropped.
    #[must_use]
    pub fn is_open(&self, offset: Offset) -> bool {
        self.cursor.is_open(offset) && !self.is_dead(offset)
    }

    /// Number of messages that were handed out and are not done, including dead letters.
    #[must_use]
    pub fn open_count(&self) -> usize {
        self.cursor.open_count()
    }

    /// How many of them are below `offset`.
    #[must_use]
    pub fn open_below(&self, offset: Offset) -> usize {
        self.cursor.open().take_while(|open| *open < offset).count()
    }

    /// Who receives, and what each has.
    #[must_use]
    pub fn receivers(&self) -> &Receivers {
        &self.receivers
    }

    pub(super) fn receivers_mut(&mut self) -> &mut Receivers {
        &mut self.receivers
    }

    /// Adds a receiver; it takes the place of an earlier connection of the same client. What that one had and the new
    /// one does not name, and without other receivers everything that is open, is handed out again, in order and before
    /// anything new.
    ///
    /// Sizes of messages that the receiver has are known if this owner handed them out. After a restart they are not,
    /// and count 0: each restart lets a receiver have another [`IN_FLIGHT_BYTES`](super::IN_FLIGHT_BYTES) within its
    /// window.
    pub fn attach(&mut self, start: ReceiverStart<'_>, now_ms: u64) {
        let former = self.receivers.slot_of(&start.id.client_id);
        let had = former.map(|slot| self.receivers.remove(slot)).unwrap_or_default();
        if self.receivers.is_empty() {
            self.redeliver = self.cursor.open().filter(|offset| !self.is_dead(*offset)).collect();
        } else {
            self.redeliver.extend(had.keys());
        }
        for offset in start.done {
            self.finish(*offset, None);
        }
        let receiver = self.receivers.add(start.id.clone(), start.window);
        let unknown = Sent { bytes: 0, at_ms: now_ms, key: None };
        for offset in start.in_flight {
            if self.redeliver.contains(offset) && !self.receivers.has(*offset) {
                let sent = *had.get(offset).unwrap_or(&unknown);
                // If a former owner has handed it out, it is read again for its key, before later ones of that key go out.
                if sent.key.is_some() || !self.receivers.has_keys() {
                    self.redeliver.remove(offset);
                }
                self.receivers.note_in_flight(receiver, *offset, sent);
            }
        }
    }

    /// Nobody needs `offset` any more. Returns whether it was open.
    fn forget(&mut self, offset: Offset) -> bool {
        if let Some(letters) = &mut self.dead_letters {
            letters.forget(offset);
        }
        self.dead_letters.take_if(|letters| letters.is_empty());
        self.cursor.finish(offset)
    }

    /// A receiver is gone. What it was not done with is handed out again: to the others, or to the next one that comes.
    pub fn detach(&mut self, receiver: ReceiverSlot) {
        let had = self.receivers.remove(receiver);
        if self.is_attached() {
            self.redeliver.extend(had.into_keys());
            return;
        }
        self.redeliver.clear();
        if self.mode == Mode::Tail {
            self.backlog = None;
        }
    }

    /// Whether a receiver is there.
    #[must_use]
    pub fn is_attached(&self) -> bool {
        !self.receivers.is_empty()
    }

    /// The offset from which it needs records behind the head: first what is handed out again, then what is new. `None`
    /// if it keeps up, or while no receiver has room.
    #[must_use]
    pub fn wanted_from(&self) -> Option<Offset> {
        if !self.receivers.has_room() {
            return None;
        }
        let next = || (self.mode == Mode::Behind).then(|| self.cursor.head());
        self.redeliver.first().copied().or_else(next)
    }

    /// As [`Self::wanted_from`], but whether or not there is room, and including dead letters that are to be read.
    #[must_use]
    pub fn missing_from(&self) -> Option<Offset> {
        let next = || (self.mode == Mode::Behind).then(|| self.cursor.head());
        let missing = self.redeliver.first().copied().or_else(next);
        let dead = self.dead_letters.as_ref().and_then(|letters| letters.first_unread());
        missing.into_iter().chain(dead).min()
    }

    /// The open messages in `range` that must be read again, for a redelivery or a dead letter.
    pub fn missing_in(&self, range: Range<Offset>) -> impl Iterator<Item = Offset> + '_ {
        let again = self.redeliver.range(range.clone());
        let dead = self.dead_letters.iter().flat_map(move |letters| letters.unread.range(range.clone()));
        again.chain(dead.map(|(offset, _)| offset)).copied()
    }

    /// Takes a record at the head of the partition that the queue wants. After [`Verdict::Wait`] the queue is behind,
    /// and everything from this record on must be counted.
    pub fn take_at_head(&mut self, offset: Offset, sent: Sent) -> Verdict {
        if self.mode == Mode::Behind || offset < self.cursor.head() {
            return Verdict::Pass;
        }
        if self.redeliver.is_empty()
            && let Some(receiver) = self.receivers.choose(sent.key)
        {
            self.cursor.hand_out(offset);
            self.receivers.hand_out(receiver, offset, sent);
            return Verdict::HandOut { receiver, redelivery: false };
        }
        self.cursor.advance(offset);
        self.mode = Mode::Behind;
        // Nothing waited at the head, so counting starts anew.
        if let Some(backlog) = &mut self.backlog {
            backlog.clear();
        }
        Verdict::Wait
    }

    /// Whether the record at `offset` is to be handed out again.
    #[must_use]
    pub fn is_redelivery(&self, offset: Offset) -> bool {
        self.redeliver.contains(&offset)
    }

    /// Takes a record behind the head that is to be handed out again, or a new one that is [`Disposition::Due`]. Records must
    /// come in offset order from [`Self::wanted_from`] on.
    pub fn take_behind(&mut self, offset: Offset, sent: Sent) -> Verdict {
        let redelivery = offset < self.cursor.head();
        let is_due = if redelivery { self.redeliver.contains(&offset) } else { self.mode == Mode::Behind };
        if !is_due {
            return Verdict::Pass;
        }
        if redelivery && self.receivers.learn(offset, sent) {
            self.redeliver.remove(&offset);
            return Verdict::Pass;
        }
        if !redelivery && !self.redeliver.is_empty() {
            return Verdict::Wait;
        }
        let Some(receiver) = self.receivers.choose(sent.key) else { return Verdict::Wait };
        if redelivery {
            self.redeliver.remove(&offset);
        } else {
            self.cursor.hand_out(offset);
            self.pass(offset, sent.bytes);
        }
        self.receivers.hand_out(receiver, offset, sent);
        Verdict::HandOut { receiver, redelivery }
    }

    /// Whether a record at `offset` was not offered to the queue before.
    #[must_use]
    pub fn is_new(&self, offset: Offset) -> bool {
        self.mode == Mode::Behind && offset >= self.cursor.head()
    }

    /// Passes over a new record that no receiver gets. `wanted_bytes` is its size if the queue wants it, because then
    /// it was counted.
    pub fn pass_over(&mut self, offset: Offset, wanted_bytes: Option<usize>) {
        if let Some(bytes) = wanted_bytes {
            self.pass(offset, bytes);
        }
        self.cursor.advance(offset + 1);
    }

    /// Records from this offset on are new to a queue that is behind.
    #[must_use]
    pub fn new_from(&self) -> Offset {
        self.cursor.head()
    }

    /// Moves a queue that is behind to `to`, because there is nothing for it before.
    pub fn pass_to(&mut self, to: Offset) {
        if self.mode == Mode::Behind && to > self.cursor.head() {
            if let Some(backlog) = &mut self.backlog {
                backlog.approach(self.cursor.head(), to - 1);
            }
            self.cursor.advance(to);
        }
    }

    fn pass(&mut self, offset: Offset, bytes: usize) {
        if let Some(backlog) = &mut self.backlog {
            backlog.pass(offset, bytes as u64);
        }
    }

    /// The queue was offered everything below `head`, the partition's: it keeps up from here on, unless something is
    /// still to be handed out again. If it changed, returns the number of messages that were counted and never read.
    pub fn reach_head(&mut self, head: Offset) -> Option<u64> {
        // A previous owner may have counted records that this one has not read yet.
        let is_all_read = self.counted().is_some_and(|backlog| backlog.counted_to <= head);
        let missing = if is_all_read { self.waiting().messages } else { 0 };
        if let Some(backlog) = self.backlog.as_mut().filter(|_| self.mode == Mode::Behind) {
            backlog.forget_dropped();
        }
        if self.mode == Mode::Tail || !self.redeliver.is_empty() {
            return None;
        }
        self.cursor.advance(head);
        self.mode = Mode::Tail;
        if !self.is_attached() {
            self.backlog = None;
        } else if let Some(backlog) = &mut self.backlog {
            // A receiver that is slow for a moment comes here often, so the memory is kept.
            backlog.clear();
        }
        Some(missing)
    }

    /// The receiver `from`, or one that is gone, is done with `offset`. Returns whether the cursor changed. What another
    /// receiver has stays in flight until that one is done with it.
    pub fn finish(&mut self, offset: Offset, from: Option<ReceiverSlot>) -> bool {
        if !self.receivers.finish(offset, from) {
            return false;
        }
        self.redeliver.remove(&offset);
        self.forget(offset)
    }
}
