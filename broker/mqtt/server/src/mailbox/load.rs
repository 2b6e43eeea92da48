//! The outgoing messages of a connection, for the admin API.

use super::Mailbox;

#[derive(Debug, Clone, Copy)]
pub struct MailboxBacklog {
    pub in_flight: usize,
    /// Messages that wait for the client's receive maximum.
    pub queued: usize,
    /// Encoded messages that wait for the socket.
    pub unwritten: usize,
    /// The size of the queued and unwritten messages.
    pub bytes: usize,
    pub is_blocked: bool,
}

impl Mailbox {
    #[must_use]
    pub fn backlog(&self) -> MailboxBacklog {
        let inner = self.inner.lock();
        MailboxBacklog {
            in_flight: inner.outbound.in_use_count(),
            queued: inner.outbound.pending_count(),
            unwritten: if inner.is_blocked { inner.buffer.unsent_messages() } else { 0 },
            bytes: inner.outbound.pending_bytes() + inner.buffer.unsent_bytes(),
            is_blocked: inner.is_blocked,
        }
    }
}
