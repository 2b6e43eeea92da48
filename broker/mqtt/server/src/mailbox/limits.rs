//! The limits that all mailboxes of a broker share. They change with the config file.

use super::{Inner, MailboxLimits};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use tidemill_contract::config::Config;
use tidemill_core::queue::backlog::Tally;
use tidemill_runtime::memory::budget;

/// An estimate of the fixed memory of a message that is not encoded yet.
pub(super) const MESSAGE_OVERHEAD_BYTES: usize = 256;
/// The fixed size of this many messages is not counted, so a small `limits.mailboxBytes` counts only their content.
const FREE_MESSAGES: usize = 1_000;
/// Retained messages and streams can wait elsewhere, so they use little of a mailbox.
const REPLAY: MailboxLimits = MailboxLimits { messages: 500, bytes: 1 << 20 };

/// [`MailboxLimits`] that are read without a lock.
#[derive(Debug)]
pub struct LiveMailboxLimits {
    messages: AtomicUsize,
    bytes: AtomicUsize,
    /// The process uses more than half of its memory budget.
    is_scarce: AtomicBool,
}

impl LiveMailboxLimits {
    #[must_use]
    pub fn get(&self) -> MailboxLimits {
        MailboxLimits {
            messages: self.messages.load(Ordering::Relaxed),
            bytes: self.bytes.load(Ordering::Relaxed),
        }
    }

    pub(crate) fn set_scarce(&self, is_scarce: bool) {
        self.is_scarce.store(is_scarce, Ordering::Relaxed);
    }

    /// The limits that flow control aims at. With scarce memory, it starts earlier.
    pub(super) fn for_pacing(&self) -> Tally {
        let (limits, parts) = (self.get(), if self.is_scarce.load(Ordering::Relaxed) { 8 } else { 1 });
        Tally { messages: limits.messages as u64, bytes: limits.bytes as u64 / parts }
    }

    /// Messages that are in a mailbox already stay there.
    pub fn set(&self, limits: MailboxLimits) {
        self.messages.store(limits.messages, Ordering::Relaxed);
        self.bytes.store(limits.bytes, Ordering::Relaxed);
    }
}

impl From<MailboxLimits> for LiveMailboxLimits {
    fn from(limits: MailboxLimits) -> Self {
        Self { messages: limits.messages.into(), bytes: limits.bytes.into(), is_scarce: false.into() }
    }
}

impl MailboxLimits {
    #[must_use]
    pub fn of(config: &Config) -> Self {
        let limits = &config.limits;
        Self {
            messages: limits
                .mailbox_messages
                .filter(|count| *count < u32::MAX)
                .map_or(usize::MAX, |count| count as usize),
            bytes: limits.mailbox_bytes_within(budget(limits.memory_bytes)) as usize,
        }
    }

    /// For a buffer that does not count the fixed size of its messages.
    pub(crate) fn with_message_limit(self) -> Self {
        let fitting = self.bytes / MESSAGE_OVERHEAD_BYTES + FREE_MESSAGES;
        Self { messages: if self.messages == usize::MAX { fitting } else { self.messages }, ..self }
    }

    pub(super) fn for_replay(self) -> Self {
        Self {
            messages: if self.messages == usize::MAX { REPLAY.messages } else { self.messages.div_ceil(2) },
            bytes: (self.bytes / 2).min(REPLAY.bytes),
        }
    }

    /// The messages that count against these limits.
    #[inline(always)]
    pub(super) fn backlog(self, inner: &Inner) -> Tally {
        let mut bytes = inner.buffer.unsent_bytes() + inner.outbound.pending_bytes();
        let mut kept = inner.outbound.pending_count();
        if let Some(undecided) = &inner.undecided {
            bytes += undecided.bytes;
            kept += undecided.deliveries.len();
        }
        if kept > FREE_MESSAGES && self.messages == usize::MAX {
            bytes += (kept - FREE_MESSAGES) * MESSAGE_OVERHEAD_BYTES;
        }
        Tally { messages: (kept + inner.buffer.unsent_messages()) as u64, bytes: bytes as u64 }
    }

    /// Whether there is no room for another message of `bytes`. An empty mailbox accepts a message of any size.
    #[inline]
    pub(super) fn are_reached(self, inner: &Inner, bytes: usize) -> bool {
        let backlog = self.backlog(inner);
        backlog.messages >= self.messages as u64
            || (backlog.bytes > 0 && backlog.bytes + bytes as u64 > self.bytes as u64)
    }
}
