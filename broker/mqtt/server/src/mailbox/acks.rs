//! Sends and receives acknowledgements.

use super::{CloseReason, Inner, Mailbox, WriteBatch, deliver, monotonic_us, wake};
use std::cell::Cell;
use std::sync::Arc;
use std::task::{Context, Poll};
use tidemill_core::attach::DeliveriesDone;
use tidemill_core::packet::{Ack, AckKind, Answer, PacketId, QoS, ReasonCode, reason_string};
use tidemill_core::partition::Offset;
use tidemill_core::session::ack_window::{Opened, Ticket};
use tidemill_core::session::delivery::{AckError, Received};
use tidemill_runtime::clock::unix_us;

/// The PUBACKs that a thread writes itself in one millisecond. More would delay the next commit of a log's thread.
const DIRECT_WRITES_MAX: u32 = 4;

thread_local! {
    /// A millisecond, and the attempts in it.
    static DIRECT_WRITES: Cell<(u64, u32)> = const { Cell::new((0, 0)) };
}

fn take_direct_write(now_us: u64) -> bool {
    let (now_ms, (last_ms, count)) = (now_us / 1_000, DIRECT_WRITES.get());
    let count = if now_ms == last_ms { count + 1 } else { 1 };
    DIRECT_WRITES.set((now_ms, count));
    count <= DIRECT_WRITES_MAX
}

impl Mailbox {
    /// Opens a ticket in the acknowledgement window for a PUBLISH with a `qos` above 0. For a repeated one this queues PUBREC, if
    /// all earlier acknowledgements were sent.
    pub fn open_ticket(self: &Arc<Self>, packet_id: PacketId, qos: QoS, batch: &mut WriteBatch) -> Opened {
        let mut inner = self.inner.lock();
        let opened = inner.window.open(packet_id, qos, batch.now_us());
        if opened == Opened::Repeated && self.encode_acks(&mut inner, batch.now_us()) {
            self.mark_dirty(&mut inner, batch);
        }
        opened
    }

    /// Sets the outcome of a publish and queues the acknowledgements that can be sent in order. If this broker may not
    /// acknowledge any more, nothing is sent and the connection is closed.
    pub fn complete(self: &Arc<Self>, ticket: Ticket, reason: ReasonCode, batch: &mut WriteBatch) {
        let mut inner = self.inner.lock();
        inner.window.complete(ticket, reason);
        if self.encode_acks(&mut inner, batch.now_us()) {
            self.mark_dirty(&mut inner, batch);
        }
    }

    /// As [`Self::complete`], for callers without a [`WriteBatch`]. The caller writes a single PUBACK, because that costs
    /// less than a wake-up. Otherwise the connection's task writes the acknowledgments together.
    ///
    /// False if the in-flight state was handed to the owner already, so that a later connection of the client needs the outcome.
    pub fn complete_elsewhere(&self, ticket: Ticket, reason: ReasonCode) -> bool {
        let mut inner = self.inner.lock();
        if inner.is_handed_over {
            return false;
        }
        inner.window.complete(ticket, reason);
        let now_us = monotonic_us();
        if self.encode_acks(&mut inner, now_us) {
            let needs_task = std::mem::take(&mut inner.is_window_awaited)
                || !inner.window.is_idle()
                || inner.is_left_to_task
                || inner.is_blocked
                || !inner.takes_deliveries()
                || reason.is_failure();
            if needs_task || !take_direct_write(now_us) {
                inner.is_left_to_task = true;
                wake(inner);
            } else {
                self.write(inner);
            }
        } else if inner.closing.is_some() {
            // The task may be waiting in `poll_settled`.
            wake(inner);
        }
        true
    }

    /// Whether [`Self::acknowledge`] may be used. Only [`Self::open_ticket`] ends this state.
    pub(crate) fn is_window_idle(&self) -> bool {
        self.inner.lock().window.is_idle()
    }

    /// As [`Self::complete`], for QoS 1 publishes without tickets that succeeded within `batch`.
    pub(crate) fn acknowledge(self: &Arc<Self>, packet_ids: &[PacketId], batch: &mut WriteBatch) {
        let mut inner = self.inner.lock();
        debug_assert!(inner.window.is_idle(), "earlier publishes are acknowledged first");
        if !inner.takes_messages() {
            return;
        }
        if (self.context.may_acknowledge)() {
            for packet_id in packet_ids {
                encode_ack(&mut inner, &Ack::new(AckKind::PubAck, *packet_id, ReasonCode::SUCCESS));
            }
            self.context.metrics.observe_publishes(0, packet_ids.len() as u64);
        } else {
            inner.closing = Some(CloseReason::Broker(ReasonCode::SERVER_SHUTTING_DOWN));
        }
        self.mark_dirty(&mut inner, batch);
    }

    /// As [`Self::handle_ack`], for many PUBACKs under one lock. Stops before the first one that is an error. Returns
    /// the number of handled packets.
    pub(crate) fn handle_pubacks(
        self: &Arc<Self>,
        packet_ids: impl Iterator<Item = PacketId>,
        batch: &mut WriteBatch,
        done: &mut DeliveriesDone,
    ) -> usize {
        let (metrics, mut count) = (&self.context.metrics, 0);
        if metrics.diagnostics().traces.is_active() {
            return 0;
        }
        let mut inner = self.inner.lock();
        for packet_id in packet_ids {
            let Ok(offset) = inner.outbound.handle_puback(packet_id) else { break };
            if let Some(offset) = offset {
                done.finished.push(offset);
            }
            inner.record_ack(metrics, &Ack::new(AckKind::PubAck, packet_id, ReasonCode::SUCCESS));
            count += 1;
        }
        if deliver::encode_pending(&mut inner, &self.context, batch, done) {
            self.mark_dirty(&mut inner, batch);
        }
        self.note_load(&inner);
        count
    }

    /// Ready when the outcome of each QoS 2 publish is known. For the task of a connection that is closing.
    pub fn poll_settled(&self, context: &mut Context<'_>) -> Poll<()> {
        let mut inner = self.inner.lock();
        if !inner.window.is_unsettled() {
            return Poll::Ready(());
        }
        inner.waker = Some(context.waker().clone());
        Poll::Pending
    }

    /// Handles PUBACK, PUBREC, PUBREL or PUBCOMP: queues the answer, and deliveries for which there is room then. `done` gets
    /// what the caller has to report to the owner of the queue.
    ///
    /// # Errors
    ///
    /// [`AckError`]: it belongs to no delivery or publish. Count it; for [`AckError::OutOfStep`] close the connection with 0x82.
    pub fn handle_ack(
        self: &Arc<Self>,
        ack: &Ack,
        batch: &mut WriteBatch,
        done: &mut DeliveriesDone,
    ) -> Result<(), AckError> {
        let mut inner = self.inner.lock();
        let (packet_id, metrics) = (ack.packet_id, &self.context.metrics);
        let traces = &metrics.diagnostics().traces;
        if traces.is_active() {
            traces.acknowledged(&inner.client_id, ack, unix_us);
        }
        match ack.kind {
            AckKind::PubAck => {
                done.finished.extend(inner.outbound.handle_puback(packet_id)?);
                inner.record_ack(metrics, ack);
            }
            // The packet id stays in use until PUBCOMP, so only a refusal makes room for another delivery.
            AckKind::PubRec => match inner
                .outbound
                .handle_pubrec(packet_id, ack.reason.is_failure())
                .inspect(|_| inner.record_ack(metrics, ack))
            {
                Ok(Received::Release) => {
                    self.answer(
                        &mut inner,
                        &Ack::new(AckKind::PubRel, packet_id, ReasonCode::SUCCESS),
                        batch,
                    );
                    return Ok(());
                }
                Ok(Received::Store(offset)) => {
                    done.received.push(offset);
                    return Ok(());
                }
                Ok(Received::Waiting) => return Ok(()),
                Ok(Received::Refused(offset)) => {
                    done.finished.extend(offset);
                    done.completed.extend(inner.outbound.is_host_id(packet_id).then_some(packet_id));
                }
                Err(error @ AckError::Unknown(_)) => {
                    let not_found = ReasonCode::PACKET_IDENTIFIER_NOT_FOUND;
                    self.answer(&mut inner, &Ack::new(AckKind::PubRel, packet_id, not_found), batch);
                    return Err(error);
                }
                Err(error @ AckError::OutOfStep(_)) => return Err(error),
            },
            AckKind::PubComp => {
                inner.outbound.handle_pubcomp(packet_id)?;
                done.completed.extend(inner.outbound.is_persistent().then_some(packet_id));
            }
            AckKind::PubRel => {
                let is_known = inner.window.release(packet_id);
                let reason =
                    if is_known { ReasonCode::SUCCESS } else { ReasonCode::PACKET_IDENTIFIER_NOT_FOUND };
                self.answer(&mut inner, &Ack::new(AckKind::PubComp, packet_id, reason), batch);
                return if is_known { Ok(()) } else { Err(AckError::Unknown(packet_id)) };
            }
        }
        if deliver::encode_pending(&mut inner, &self.context, batch, done) {
            self.mark_dirty(&mut inner, batch);
        }
        self.note_load(&inner);
        Ok(())
    }

    /// Sends PUBREL after the owner has stored that PUBREC was received. Returns the packet ids whose PUBCOMP the
    /// owner has missed.
    pub fn release_stored(
        self: &Arc<Self>,
        packet_ids: &[PacketId],
        batch: &mut WriteBatch,
    ) -> Vec<PacketId> {
        let mut inner = self.inner.lock();
        if !inner.takes_messages() {
            return Vec::new();
        }
        for packet_id in packet_ids {
            for due in inner.outbound.release_stored(*packet_id) {
                self.answer(&mut inner, &Ack::new(AckKind::PubRel, due, ReasonCode::SUCCESS), batch);
            }
        }
        packet_ids.iter().copied().filter(|packet_id| !inner.outbound.is_in_use(*packet_id)).collect()
    }

    /// What a new owner may have missed since it was told that `told` were in flight.
    #[must_use]
    pub fn done_since(&self, told: &[Offset]) -> DeliveriesDone {
        let inner = self.inner.lock();
        if inner.is_handed_over {
            return DeliveriesDone::default();
        }
        let (in_flight, received) = (inner.outbound.in_flight_offsets(), inner.outbound.received_offsets());
        let is_over = |offset: &Offset| {
            in_flight.binary_search(offset).is_err() && received.binary_search(offset).is_err()
        };
        DeliveriesDone {
            finished: told.iter().copied().filter(is_over).collect(),
            received,
            ..DeliveriesDone::default()
        }
    }

    /// Ends an incoming QoS 2 exchange without a PUBCOMP.
    pub(crate) fn free_packet_id(&self, packet_id: PacketId) {
        self.inner.lock().window.release(packet_id);
    }

    /// Whether PUBREL may complete a publish: see [`AckWindow::is_releasable`](tidemill_core::session::ack_window::AckWindow::is_releasable).
    #[must_use]
    pub fn is_releasable(&self, packet_id: PacketId) -> bool {
        self.inner.lock().window.is_releasable(packet_id)
    }

    fn answer(self: &Arc<Self>, inner: &mut Inner, ack: &Ack, batch: &mut WriteBatch) {
        encode_ack(inner, ack);
        self.mark_dirty(inner, batch);
    }

    /// Encodes all acknowledgements that can be sent in order. True if there was one.
    fn encode_acks(&self, inner: &mut Inner, now_us: u64) -> bool {
        if !inner.takes_messages() {
            return false;
        }
        let mut is_any = false;
        while let Some(ready) = inner.window.poll_ack() {
            if !(self.context.may_acknowledge)() {
                inner.closing = Some(CloseReason::Broker(ReasonCode::SERVER_SHUTTING_DOWN));
                return true;
            }
            is_any = true;
            let ack = Ack {
                reason_string: reason_string(Answer::Publish, ready.reason),
                ..Ack::new(ready.kind, ready.packet_id, ready.reason)
            };
            encode_ack(inner, &ack);
            self.context.metrics.observe_publishes(now_us.saturating_sub(ready.opened_at), 1);
        }
        is_any
    }
}

/// Encodes an acknowledgement. If it is larger than the client accepts, the connection is closed.
pub(super) fn encode_ack(inner: &mut Inner, ack: &Ack) {
    let encoder = inner.encoder;
    if encoder.encode_ack(ack, inner.buffer.back().encode_into(0)).is_err() {
        inner.closing.get_or_insert(CloseReason::Broker(ReasonCode::PACKET_TOO_LARGE));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mailbox::{Flush, MailboxContext, MailboxLimits, Probe};
    use tidemill_metrics::Metrics;

    #[test]
    fn the_task_writes_an_acknowledgment_only_if_it_may_wait_for_it() {
        type Check = fn(&Mailbox) -> bool;
        let cases: [(QoS, Check, bool); 4] = [
            (QoS::AtLeastOnce, |_| true, false),
            (QoS::AtLeastOnce, Mailbox::is_window_full, true),
            (QoS::AtLeastOnce, Mailbox::has_open_publishes, true),
            (QoS::ExactlyOnce, |_| true, true),
        ];
        for (qos, check, needs_task) in cases {
            let (metrics, socket) = (Metrics::new().unwrap(), Arc::<Probe>::default());
            let mut batch = WriteBatch::begin(&metrics);
            let limits = MailboxLimits { messages: 1, bytes: usize::MAX }.into();
            let context =
                MailboxContext { limits, metrics, control: None, may_acknowledge: Box::new(|| true) };
            let mailbox = Mailbox::new(Arc::new(context), Flush::Probe(Arc::clone(&socket)));
            let Opened::New(ticket) = mailbox.open_ticket(PacketId::MIN, qos, &mut batch) else {
                panic!("no ticket")
            };
            assert!(check(&mailbox));

            mailbox.complete_elsewhere(ticket, ReasonCode::SUCCESS);

            let state = mailbox.poll_state(&mut Context::from_waker(std::task::Waker::noop()));
            assert_eq!((state.must_flush, socket.arrived()), (needs_task, u64::from(!needs_task)));
        }
    }

    #[test]
    fn direct_writes_are_limited_in_each_millisecond() {
        assert_eq!(
            (1_000..3_000).filter(|now_us| take_direct_write(*now_us)).count(),
            2 * DIRECT_WRITES_MAX as usize
        );
    }
}
