//! Counts and limits the backlog of a lagging queue.

use super::{Disposition, Mode, Progress};
use crate::message::Message;
use crate::partition::Offset;
use crate::queue::backlog::{Backlog, CountedMessage, Tally};
use crate::queue::limits::{DropReason, QueueLimits, QueuePolicy};
use std::ops::Range;

impl Progress {
    /// What waits, without dropped messages.
    #[must_use]
    pub fn waiting(&self) -> Tally {
        self.counted().map(Backlog::waiting).unwrap_or_default()
    }

    /// A lower bound of the publish time of the oldest waiting message; `None` if nothing waits.
    #[must_use]
    pub fn oldest_waiting_ms(&self) -> Option<u64> {
        self.counted()?.oldest_ms()
    }

    /// From where a queue without receivers reads to find out whether anything waits, if nothing was counted. Otherwise
    /// it would keep the log from being trimmed for nothing.
    #[must_use]
    pub fn idle_from(&self) -> Option<Offset> {
        let is_idle = !self.is_attached()
            && self.mode == Mode::Behind
            && self.waiting() == Tally::default()
            && !self.is_next_dropped();
        is_idle.then(|| self.cursor.head())
    }

    /// Counts the message that was found at [`Self::idle_from`].
    pub fn find(&mut self, message: CountedMessage) {
        if self.idle_from().is_some() {
            let backlog = self.backlog.get_or_insert_with(|| Box::new(Backlog::new(message.offset)));
            backlog.find(message);
        }
    }

    pub(in crate::queue) fn counted(&self) -> Option<&Backlog> {
        self.backlog.as_deref().filter(|_| self.mode == Mode::Behind)
    }

    /// Memory that counting takes.
    #[must_use]
    pub fn backlog_bytes(&self) -> usize {
        self.backlog.as_ref().map_or(0, |backlog| backlog.memory_bytes())
    }

    /// Counts a message that arrived at the head while the queue is behind, and drops what is beyond `limits`. Returns
    /// what was dropped.
    pub fn count(&mut self, message: CountedMessage, limits: &QueueLimits) -> Option<(DropReason, u64)> {
        let backlog = self.backlog.get_or_insert_with(|| Box::new(Backlog::new(message.offset)));
        if let Some(reason) = backlog.count(message, limits) {
            return Some((reason, 1));
        }
        let dropped_now = match limits.policy {
            QueuePolicy::DropNewest => None,
            QueuePolicy::DropOldest | QueuePolicy::DeadLetter => backlog.drop_excess(limits),
        };
        self.jump(limits.policy);
        dropped_now
    }

    /// Drops what is known to be older than the limit allows. Returns the number of messages.
    pub fn drop_old(&mut self, limits: &QueueLimits, now_ms: u64) -> u64 {
        let Some(age_ms) = limits.age_ms.filter(|_| self.mode == Mode::Behind) else { return 0 };
        let Some(backlog) = &mut self.backlog else { return 0 };
        let dropped_now = backlog.drop_older(now_ms.saturating_sub(age_ms));
        self.jump(limits.policy);
        dropped_now.map_or(0, |(_, messages)| messages)
    }

    /// Moves on to where the first message is that was not dropped, as far as that is known, so that the log can be
    /// trimmed.
    fn jump(&mut self, policy: QueuePolicy) {
        if policy == QueuePolicy::DeadLetter {
            return;
        }
        if let Some(to) = self.backlog.as_mut().and_then(|backlog| backlog.jump()) {
            self.cursor.advance(to);
        }
    }

    /// Passes the expired messages in `offsets`, if the backlog starts there. Returns whether it does.
    pub fn pass_expired(&mut self, offsets: Range<Offset>, size: Tally) -> bool {
        let is_next =
            self.mode == Mode::Behind && self.cursor.head() == offsets.start && !self.is_next_dropped();
        if is_next {
            if let Some(backlog) = &mut self.backlog {
                backlog.pass_all(size);
            }
            self.cursor.advance(offsets.end);
        }
        is_next
    }

    /// Decides on a new record that was read behind the head. `is_wanted` tells whether a subscription matches.
    pub fn disposition(
        &mut self,
        offset: Offset,
        message: &Message,
        is_wanted: bool,
        limits: &QueueLimits,
        now_ms: u64,
    ) -> Disposition {
        let head = self.cursor.head();
        let is_expired = is_wanted && message.is_expired(now_ms);
        let Some(backlog) = &mut self.backlog else {
            return match (is_wanted, is_expired) {
                (false, _) => Disposition::Unwanted,
                (true, true) => Disposition::Dropped(DropReason::Expired),
                (true, false) => Disposition::Due,
            };
        };
        let is_skipped = backlog.skips(offset).is_some();
        backlog.approach(head, offset);
        if !is_wanted || is_skipped {
            return Disposition::Unwanted;
        }
        if backlog.dropped_ahead() > 0 {
            return Disposition::Dropped(backlog.reason.unwrap_or(DropReason::Messages));
        }
        if is_expired {
            return Disposition::Dropped(DropReason::Expired);
        }
        let is_old =
            limits.age_ms.is_some_and(|age_ms| message.publish_time_ms.saturating_add(age_ms) < now_ms);
        if is_old { Disposition::Dropped(DropReason::Age) } else { Disposition::Due }
    }

    /// Whether the next message behind the head is dropped, and was counted as such.
    #[must_use]
    pub fn is_next_dropped(&self) -> bool {
        self.counted().is_some_and(|backlog| backlog.dropped_ahead() > 0)
    }
}
