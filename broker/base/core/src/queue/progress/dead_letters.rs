//! Tracks the delivery counts of unacknowledged messages, and the dead letters that are not durable yet.

use super::{Mode, Progress};
use crate::message::Message;
use crate::message::rejectable::REJECTIONS_MAX;
use crate::partition::Offset;
use crate::queue::limits::{DropReason, QueuePolicy};
use std::collections::BTreeMap;

/// Dead letters of one queue that may be published at the same time.
pub const DEAD_LETTERS_MAX: usize = 64;

/// Offsets of dead letters stay open in the cursor until the dead letter is durable, so that a restart publishes it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct DeadLetters {
    /// To be read from the log and published.
    pub(super) unread: BTreeMap<Offset, DropReason>,
    publishing: BTreeMap<Offset, DropReason>,
    /// How often an open message was handed out, if more than once.
    hand_outs: BTreeMap<Offset, u16>,
    /// The failed deliveries of rejectable messages since an earlier message was last acknowledged.
    rejections: BTreeMap<Offset, u8>,
}

impl DeadLetters {
    pub(super) fn forget(&mut self, offset: Offset) {
        self.unread.remove(&offset);
        self.publishing.remove(&offset);
        self.hand_outs.remove(&offset);
        // The receiver may not have reached the later messages yet.
        self.rejections.retain(|rejected, _| *rejected < offset);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.unread.is_empty()
            && self.publishing.is_empty()
            && self.hand_outs.is_empty()
            && self.rejections.is_empty()
    }

    /// Those being read and those being published: a restart begins with all of them again.
    pub(super) fn all(&self) -> BTreeMap<Offset, DropReason> {
        self.unread.iter().chain(&self.publishing).map(|(offset, reason)| (*offset, *reason)).collect()
    }

    pub(super) fn first_unread(&self) -> Option<Offset> {
        self.unread.first_key_value().map(|(offset, _)| *offset)
    }
}

impl Progress {
    pub(super) fn dead_letters_mut(&mut self) -> &mut DeadLetters {
        self.dead_letters.get_or_insert_default()
    }

    /// Whether `offset` is becoming a dead letter; no receiver gets it then.
    #[must_use]
    pub fn is_dead(&self, offset: Offset) -> bool {
        let letters = self.dead_letters.as_ref();
        letters.is_some_and(|all| all.unread.contains_key(&offset) || all.publishing.contains_key(&offset))
    }

    /// Why the record at `offset` is to be read and published as a dead letter; `None` if it is not.
    #[must_use]
    pub fn dead_reason(&self, offset: Offset) -> Option<DropReason> {
        self.dead_letters.as_ref()?.unread.get(&offset).copied()
    }

    /// Whether fewer than [`DEAD_LETTERS_MAX`] are being published.
    #[must_use]
    pub fn can_add_dead_letter(&self) -> bool {
        self.dead_letters.as_ref().is_none_or(|letters| letters.publishing.len() < DEAD_LETTERS_MAX)
    }

    /// From where it needs records to make dead letters of them, whether or not a receiver is there.
    #[must_use]
    pub fn dead_from(&self, policy: QueuePolicy) -> Option<Offset> {
        if !self.can_add_dead_letter() {
            return None;
        }
        let dropped_now =
            policy == QueuePolicy::DeadLetter && self.mode == Mode::Behind && self.is_next_dropped();
        let next = dropped_now.then(|| self.cursor.head());
        self.dead_letters.as_ref().and_then(|letters| letters.first_unread()).into_iter().chain(next).min()
    }

    /// The record at `offset`, a new one behind the head or an open one, is being published as a dead letter. It stays
    /// open until [`Self::dead_letters_stored`].
    pub fn add_dead_letter(&mut self, offset: Offset, bytes: usize, reason: DropReason) {
        if self.is_new(offset) {
            self.cursor.hand_out(offset);
            self.pass(offset, bytes);
        }
        self.redeliver.remove(&offset);
        let letters = self.dead_letters_mut();
        letters.unread.remove(&offset);
        letters.publishing.insert(offset, reason);
    }

    /// The dead letter at `offset` is durable, or can never be published. Returns whether it was being published.
    pub fn dead_letters_stored(&mut self, offset: Offset) -> bool {
        let was_publishing =
            self.dead_letters.as_ref().is_some_and(|letters| letters.publishing.contains_key(&offset));
        if was_publishing {
            self.forget(offset);
        }
        was_publishing
    }

    /// Publishing the dead letter at `offset` failed: it is read and published again. Returns whether it was being
    /// published.
    pub fn exhume(&mut self, offset: Offset) -> bool {
        let Some(letters) = &mut self.dead_letters else { return false };
        let reason = letters.publishing.remove(&offset);
        letters.unread.extend(reason.map(|reason| (offset, reason)));
        reason.is_some()
    }

    /// Counts another hand-out of `offset`, which was handed out before. Returns how often it was handed out until now.
    pub fn count_delivery(&mut self, offset: Offset) -> u16 {
        let count = self.dead_letters_mut().hand_outs.entry(offset).or_insert(1);
        let before = *count;
        *count = before.saturating_add(1);
        before
    }

    /// Counts a failed delivery if the message is rejectable and is redelivered now. Returns true at the limit.
    pub fn count_rejection(&mut self, offset: Offset, message: &Message, is_v5: bool) -> bool {
        if !message.is_rejectable(is_v5) || self.receivers.has(offset) {
            return false;
        }
        let Some(receiver) = self.receivers.choose(self.receivers.key_of(message)) else { return false };
        let rejections = &mut self.dead_letters.get_or_insert_default().rejections;
        // A receiver disconnects on the first message that it rejects.
        if rejections.keys().any(|earlier| self.receivers.is_at(receiver, *earlier)) {
            return false;
        }
        let count = rejections.entry(offset).or_default();
        *count = count.saturating_add(1);
        *count >= REJECTIONS_MAX
    }

    /// The message to be handed out again at `offset` is dropped instead. Returns whether the cursor changed.
    pub fn drop_oldest(&mut self, offset: Offset) -> bool {
        self.redeliver.remove(&offset);
        self.forget(offset)
    }

    /// Number of dead letters that are not durable yet.
    #[must_use]
    pub fn dead_count(&self) -> usize {
        self.dead_letters.as_ref().map_or(0, |letters| letters.unread.len() + letters.publishing.len())
    }
}
