//! Deliveries of shared subscriptions. A full mailbox refuses them, and a closed one returns those that are not acknowledged, so
//! that other members get them.

use super::deliver::Taken;
use super::{Inner, LiveDelivery, Mailbox, MailboxLimits, WriteBatch};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tidemill_core::packet::QoS;
use tidemill_core::partition::Offset;
use tidemill_core::session::delivery::Source;
use tidemill_core::session::outbound::Lost;
use tidemill_core::shared::{LostDelivery, ShareId};
use tidemill_metrics::DropReason;

/// Whether a mailbox has accepted a message of a shared subscription.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Offer {
    Taken,
    Full,
    Closed,
}

impl Mailbox {
    #[must_use]
    pub fn limits(&self) -> MailboxLimits {
        self.context.limits.get()
    }

    /// Number of deliveries above QoS 0 that are in flight or wait. Does not take the lock.
    #[must_use]
    pub fn load(&self) -> usize {
        self.load.load(Ordering::Relaxed)
    }

    /// Whether there is room for a small message.
    #[must_use]
    pub fn has_room(&self) -> bool {
        let inner = self.inner.lock();
        inner.takes_deliveries() && !self.context.limits.get().are_reached(&inner, 0)
    }

    /// Whether a message would be sent without waiting for an acknowledgment or for the socket. Both events wake the
    /// connection's task.
    #[must_use]
    pub fn is_ready_for(&self, qos: QoS) -> bool {
        let inner = self.inner.lock();
        !inner.is_blocked && inner.outbound.takes_at_once(qos)
    }

    /// Delivers one message of the shared subscription `share`, unless the mailbox is full or the connection is closing.
    pub fn offer(
        self: &Arc<Self>,
        delivery: LiveDelivery<'_>,
        share: ShareId,
        batch: &mut WriteBatch,
    ) -> Offer {
        let (mut inner, has_room) = self.lock_with_room(delivery.message.held_bytes());
        if !inner.takes_deliveries() || !inner.may_receive_shared(delivery.message, delivery.qos) {
            return Offer::Closed;
        }
        if !has_room {
            return Offer::Full;
        }
        let key = self.context.key_of(delivery.message);
        self.take(&mut inner, delivery, &key, Taken::New(Source::Shared(share)), batch);
        if inner.is_blocked && delivery.message.qos == QoS::AtMostOnce {
            self.handle_growth(inner, QoS::AtMostOnce, delivery.message.payload.len());
        }
        Offer::Taken
    }

    /// Delivers a message from the queue of a group if it can be sent now; else the connection's task is woken when it can.
    pub fn deliver_of_group(
        self: &Arc<Self>,
        delivery: LiveDelivery<'_>,
        share: ShareId,
        offset: Offset,
        batch: &mut WriteBatch,
    ) -> bool {
        let mut inner = self.inner.lock();
        inner.may_receive_shared(delivery.message, delivery.qos)
            && self.take_if_room(&mut inner, delivery, Taken::New(Source::Group(share, offset)), batch)
    }

    /// Those of them above QoS 0 that have ended since the last call.
    pub fn take_done_of_groups(&self) -> Vec<(ShareId, Offset)> {
        self.inner.lock().outbound.take_done_of_groups()
    }

    /// Takes the unacknowledged deliveries of shared subscriptions from a closed connection, in order, for other members.
    /// Deliveries that nobody may get are counted as dropped. Call it before [`Mailbox::take_in_flight`].
    pub fn take_lost(&self) -> Vec<LostDelivery> {
        let mut inner = self.inner.lock();
        debug_assert!(inner.closing.is_some(), "the mailbox accepts nothing more");
        let Lost { deliveries, dropped } = inner.outbound.take_lost();
        if dropped > 0 {
            let (metrics, reason) = (&self.context.metrics, DropReason::SharedMemberLost);
            metrics.count_drops(reason, dropped);
            metrics.report_loss(&inner.client_id, reason.into(), dropped as u64);
        }
        self.note_load(&inner);
        deliveries
    }

    /// Updates [`Self::load`]. Call it after each change of the outgoing deliveries.
    pub(super) fn note_load(&self, inner: &Inner) {
        let load = inner.outbound.in_use_count() + inner.outbound.pending_count();
        self.load.store(load, Ordering::Relaxed);
    }
}

impl Inner {
    /// Whether packets can still be sent on this connection.
    pub(super) fn takes_messages(&self) -> bool {
        self.closing.is_none() && self.flush.is_some()
    }
}
