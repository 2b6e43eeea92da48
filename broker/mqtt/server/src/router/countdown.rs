//! Counts the unfinished parts of a publish, and notifies the publisher when all are complete.

use super::Router;
use super::unsettled::Unsettled;
use crate::mailbox::{CloseReason, Mailbox, WriteBatch};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicUsize, Ordering};
use tidemill_core::packet::ReasonCode;
use tidemill_core::session::ack_window::Ticket;
use tidemill_core::session::in_flight::IncomingPublish;
use tidemill_store::AppendError;
use tidemill_store::retained::StoreDone;

/// Who is notified when a publish is done.
#[derive(Debug, Clone, Copy)]
pub enum PublishDone<'a> {
    /// Nobody: QoS 0.
    Nobody,
    /// A client: its acknowledgement window completes the ticket.
    Ticket(&'a Arc<Mailbox>, Ticket),
    /// A client with a persistent session, whose owner has stored this QoS 2 publish.
    Stored(&'a Arc<Mailbox>, Ticket, &'a IncomingPublish),
    /// The broker itself, perhaps with the attempt that it has stored.
    Internal(&'a Arc<dyn PublishEnd>, Option<&'a IncomingPublish>),
}

/// Is notified of the outcome of a publish by the broker itself.
pub trait PublishEnd: fmt::Debug + Send + Sync + 'static {
    /// Called when every append is committed and every peer has the message, or when an append has failed. After a failure it
    /// may be called more than once. Must not block.
    fn ended(&self, outcome: Result<(), AppendError>);
}

impl<'a> PublishDone<'a> {
    /// The mailbox and ticket of a client that waits.
    pub(super) fn ticket(self) -> Option<(&'a Arc<Mailbox>, Ticket)> {
        match self {
            Self::Nobody | Self::Internal(..) => None,
            Self::Ticket(mailbox, ticket) | Self::Stored(mailbox, ticket, _) => Some((mailbox, ticket)),
        }
    }

    /// What the owner has stored of the publish.
    pub(super) fn stored(self) -> Option<&'a IncomingPublish> {
        match self {
            Self::Nobody | Self::Ticket(..) => None,
            Self::Internal(_, stored) => stored,
            Self::Stored(_, _, stored) => Some(stored),
        }
    }

    pub(super) fn is_internal(self) -> bool {
        matches!(self, Self::Internal(..))
    }
}

/// Who is notified, in a form that outlives the call.
enum Waiter {
    Ticket {
        mailbox: Arc<Mailbox>,
        ticket: Ticket,
        /// Set if a later connection of the client may wait for the same outcome.
        stored: Option<(u128, Arc<Unsettled>)>,
    },
    Internal(Arc<dyn PublishEnd>),
}

/// Counts the parts of one publish that are not done: appends, forwards, storing a retained message, and the publishing thread
/// itself. Whoever finishes last completes the ticket.
pub(super) struct Countdown {
    remaining: AtomicUsize,
    waits: Waiter,
    /// Reason code for the acknowledgement. Set before the publishing thread releases its part.
    reason: AtomicU8,
}

impl Countdown {
    /// Starts with one part, held by the caller; [`Countdown::end_here`] releases it. So the publish cannot be complete before
    /// all its parts were added. `None` if nobody waits.
    pub(super) fn begin(done: PublishDone<'_>, router: &Router) -> Option<Arc<Self>> {
        let waits = if let PublishDone::Internal(end, _) = done {
            Waiter::Internal(Arc::clone(end))
        } else {
            let (mailbox, ticket) = done.ticket()?;
            let stored = done.stored().filter(|_| !router.is_in_cluster()).map(|stored| {
                router.unsettled.begin(stored.unique_id, mailbox, ticket);
                (stored.unique_id, Arc::clone(&router.unsettled))
            });
            Waiter::Ticket { mailbox: Arc::clone(mailbox), ticket, stored }
        };
        let reason = AtomicU8::new(ReasonCode::SUCCESS.0);
        Some(Arc::new(Self { remaining: AtomicUsize::new(1), waits, reason }))
    }

    /// Adds `parts` outstanding operations.
    pub(super) fn add(&self, parts: usize) {
        self.remaining.fetch_add(parts, Ordering::AcqRel);
    }

    /// Adds storing a retained message as a part, and returns the callback that releases it.
    pub(super) fn store_done(self: &Arc<Self>) -> StoreDone {
        self.add(1);
        let countdown = Arc::clone(self);
        Box::new(move |outcome| match outcome {
            Ok(_) => countdown.release_elsewhere(),
            Err(error) => countdown.fail(&error),
        })
    }

    /// Releases the part of the publishing thread.
    pub(super) fn end_here(&self, reason: ReasonCode, batch: &mut WriteBatch) {
        // An error from a sink has a higher code than any success.
        self.reason.fetch_max(reason.0, Ordering::AcqRel);
        if !self.release() {
            return;
        }
        self.forget_unsettled();
        let reason = ReasonCode(self.reason.load(Ordering::Acquire));
        match &self.waits {
            Waiter::Ticket { mailbox, ticket, .. } => mailbox.complete(*ticket, reason, batch),
            Waiter::Internal(end) => end.ended(Ok(())),
        }
    }

    /// The publishing thread completes the ticket itself, so no later connection has to wait for the outcome.
    pub(super) fn forget_unsettled(&self) {
        if let Waiter::Ticket { stored: Some((unique_id, unsettled)), .. } = &self.waits {
            unsettled.forget(*unique_id);
        }
    }

    /// Releases one part; true if it was the last.
    fn release(&self) -> bool {
        self.remaining.fetch_sub(1, Ordering::AcqRel) == 1
    }

    /// Releases one part that was completed asynchronously, on any thread.
    pub(super) fn release_elsewhere(&self) {
        if self.release() {
            self.end(ReasonCode(self.reason.load(Ordering::Acquire)));
        }
    }

    /// Releases the part of a sink that rejected the message. MQTT 3 has no reason codes.
    pub(super) fn reject(&self) {
        if matches!(&self.waits, Waiter::Ticket { mailbox, .. } if mailbox.version().is_v5()) {
            self.reason.fetch_max(ReasonCode::IMPLEMENTATION_SPECIFIC_ERROR.0, Ordering::AcqRel);
        }
        self.release_elsewhere();
    }

    fn end(&self, reason: ReasonCode) {
        match &self.waits {
            Waiter::Ticket { stored: Some((unique_id, unsettled)), .. } => unsettled.end(*unique_id, reason),
            Waiter::Ticket { mailbox, ticket, stored: None } => {
                mailbox.complete_elsewhere(*ticket, reason);
            }
            Waiter::Internal(end) => end.ended(Ok(())),
        }
    }

    /// An append or store failed. The publisher is disconnected without an acknowledgement.
    pub(super) fn fail(&self, error: &AppendError) {
        let mailbox = match &self.waits {
            Waiter::Ticket { mailbox, .. } => mailbox,
            Waiter::Internal(end) => return end.ended(Err(error.clone())),
        };
        let reason = match error {
            AppendError::Refused { .. } => ReasonCode::QUOTA_EXCEEDED,
            AppendError::ProducerFailed { .. } => ReasonCode::UNSPECIFIED_ERROR,
            AppendError::Closed => ReasonCode::SERVER_SHUTTING_DOWN,
        };
        tracing::warn!(client_id = %mailbox.client_id(), %error, "append failed; disconnecting the publisher");
        mailbox.close(CloseReason::Broker(reason));
        // The closed connection sends nothing. But the outcome must be recorded, so that a persistent session does not take the
        // publish for complete.
        self.end(reason);
    }
}
