//! The limits that all mailboxes of a broker share. They change with the config file.

use super::MailboxLimits;
use std::sync::atomic::{AtomicUsize, Ordering};
use tidemill_contract::config::Config;

/// [`MailboxLimits`] that are read without a lock.
#[derive(Debug)]
pub struct LiveMailboxLimits {
    messages: AtomicUsize,
    bytes: AtomicUsize,
}

impl LiveMailboxLimits {
    #[must_use]
    pub fn get(&self) -> MailboxLimits {
        MailboxLimits {
            messages: self.messages.load(Ordering::Relaxed),
            bytes: self.bytes.load(Ordering::Relaxed),
        }
    }

    /// Messages that are in a mailbox already stay there.
    pub fn set(&self, limits: MailboxLimits) {
        self.messages.store(limits.messages, Ordering::Relaxed);
        self.bytes.store(limits.bytes, Ordering::Relaxed);
    }
}

impl From<MailboxLimits> for LiveMailboxLimits {
    fn from(limits: MailboxLimits) -> Self {
        Self { messages: limits.messages.into(), bytes: limits.bytes.into() }
    }
}

impl MailboxLimits {
    #[must_use]
    pub fn of(config: &Config) -> Self {
        Self {
            messages: usize::try_from(config.limits.mailbox_messages).unwrap_or(usize::MAX),
            bytes: usize::try_from(config.mailbox_bytes()).unwrap_or(usize::MAX),
        }
    }
}
