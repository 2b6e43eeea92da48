//! Deliveries of streams. They wait in the stream, never here.

use super::deliver::{Outgoing, encode_allowed};
use super::{Inner, LiveDelivery, Mailbox, WriteBatch};
use std::sync::Arc;
use tidemill_core::attach::DeliveriesDone;
use tidemill_core::packet::{PacketId, QoS};
use tidemill_core::session::delivery::{Admission, Source};
use tidemill_metrics::DropReason;

/// What has become of a message of a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pushed {
    /// The connection's task is woken when there is room.
    NotYet,
    /// It waits for this PUBACK.
    InFlight(PacketId),
    /// It was sent at QoS 0, has expired, or is larger than the client accepts.
    Done,
    /// An ACL rule denies its topic.
    Denied,
}

impl Mailbox {
    /// How many small messages could be sent now. If none, the connection's task is woken when that changes.
    #[must_use]
    pub fn room_for_stream(&self, qos: QoS) -> usize {
        let mut inner = self.inner.lock();
        match (self.can_send_now(&mut inner, qos, 0), qos) {
            (false, _) => 0,
            (true, QoS::AtMostOnce) => self.context.limits.get().for_replay().messages,
            (true, QoS::AtLeastOnce | QoS::ExactlyOnce) => inner.outbound.room(),
        }
    }

    /// Sends a message if that is possible now. The caller has checked the permission for `stream`.
    pub fn push(
        self: &Arc<Self>,
        stream: &str,
        delivery: LiveDelivery<'_>,
        batch: &mut WriteBatch,
    ) -> Pushed {
        let mut inner = self.inner.lock();
        if !self.can_send_now(&mut inner, delivery.qos, delivery.message.held_bytes()) {
            return Pushed::NotYet;
        }
        let LiveDelivery { message, qos, .. } = delivery;
        if inner.guard.as_mut().is_some_and(|guard| !guard.may_receive_from(stream, message, qos)) {
            inner.report_drop(&self.context.metrics, message, qos, DropReason::NotAuthorized);
            return Pushed::Denied;
        }
        let kept = || delivery.to_outgoing(Source::Stream);
        let Admission::Send(sending) = inner.outbound.admit(delivery.qos, None, Source::Stream, kept) else {
            debug_assert!(false, "there is room");
            return Pushed::NotYet;
        };
        let key = self.context.key_of(delivery.message);
        encode_allowed(
            &mut inner,
            &self.context,
            Outgoing { is_replay: true, ..Outgoing::live(&delivery, &key, sending) },
            batch,
            &mut DeliveriesDone::default(),
        );
        self.mark_dirty(&mut inner, batch);
        self.note_load(&inner);
        sending.packet_id.filter(|id| inner.outbound.is_in_use(*id)).map_or(Pushed::Done, Pushed::InFlight)
    }

    /// Whether a message that can wait elsewhere fits the receive maximum and its part of the mailbox.
    pub(super) fn can_send_now(&self, inner: &mut Inner, qos: QoS, bytes: usize) -> bool {
        if !inner.takes_deliveries() {
            return false;
        }
        if self.context.limits.get().for_replay().are_reached(inner, bytes) {
            inner.is_room_awaited = true;
            return false;
        }
        // An acknowledgement wakes the task anyway.
        inner.outbound.takes_at_once(qos)
    }
}
