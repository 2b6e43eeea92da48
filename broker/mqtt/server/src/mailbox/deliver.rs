//! Delivers messages: encodes them into the buffer, or keeps them until the client can take more.

use super::acks::encode_ack;
use super::publish::write_with_alias;
use super::{CloseReason, Inner, Mailbox, MailboxContext, WriteBatch};
use parking_lot::MutexGuard;
use std::sync::Arc;
use tidemill_auth::access::Decision;
use tidemill_codec::{EncodeError, PublishParts};
use tidemill_core::attach::{DeliveriesDone, Delivery};
use tidemill_core::message::Message;
use tidemill_core::packet::{Ack, AckKind, QoS, ReasonCode};
use tidemill_core::session::delivery::{Admission, OutgoingDelivery, Received, Sending, Source};
use tidemill_diagnostics::messages::{self, MessageKey, Outcome};
use tidemill_diagnostics::traces::Step;
use tidemill_metrics::DropReason;

/// How often to check whether another thread has written to the socket, which never blocks. After that the mailbox counts as
/// full.
const CHECKS_MAX: usize = 10_000;

/// A message from memory for one client.
#[derive(Debug, Clone, Copy)]
pub struct LiveDelivery<'a> {
    pub message: &'a Arc<Message>,
    pub qos: QoS,
    /// Retain flag of the outgoing PUBLISH.
    pub retain: bool,
    /// 5.0: the client's subscription identifiers that matched.
    pub identifiers: Option<&'a Arc<[u32]>>,
}

impl LiveDelivery<'_> {
    /// The form in which it is kept while it waits or is in flight.
    pub(super) fn to_outgoing(self, source: Source) -> OutgoingDelivery {
        OutgoingDelivery {
            message: Arc::clone(self.message),
            qos: self.qos,
            retain: self.retain,
            identifiers: self.identifiers.cloned(),
            source,
            sent_as: None,
            is_repeated: false,
        }
    }
}

/// The origin of a delivery from memory.
#[derive(Debug, Clone, Copy)]
pub(super) enum Taken {
    New(Source),
    /// A retained message for a new subscription.
    Retained,
}

impl MailboxContext {
    pub(super) fn key_of(&self, message: &Message) -> MessageKey {
        self.metrics.diagnostics().messages.key(message)
    }
}

impl Mailbox {
    /// Delivers one message from memory. If the mailbox is full, it is dropped and counted. At QoS 1 and 2, the client is also
    /// disconnected, so that it can detect the loss.
    pub fn deliver(self: &Arc<Self>, delivery: LiveDelivery<'_>, batch: &mut WriteBatch) {
        self.deliver_with_key(delivery, &self.context.key_of(delivery.message), batch);
    }

    /// As [`Self::deliver`], for a caller that has computed the key of the message.
    #[inline(always)]
    pub(crate) fn deliver_with_key(
        self: &Arc<Self>,
        delivery: LiveDelivery<'_>,
        key: &MessageKey,
        batch: &mut WriteBatch,
    ) {
        let (LiveDelivery { message, qos, .. }, metrics) = (delivery, &self.context.metrics);
        let (mut inner, has_room) = self.lock_with_room(message.held_bytes());
        if !inner.takes_deliveries() || inner.has_gap {
            return inner.record_drop(metrics, message, qos, DropReason::NoConnection);
        }
        if !inner.may_receive(message, qos) {
            return inner.report_drop(metrics, message, qos, DropReason::NotAuthorized);
        }
        if !has_room {
            return self.handle_full(inner, message, qos);
        }
        // QoS 0 has no session state. Only a message with properties can be a dead letter, which the guard must check.
        if qos == QoS::AtMostOnce
            && inner.undecided.is_none()
            && (inner.guard.is_none() || message.properties.is_none())
        {
            let sending = Sending { qos: QoS::AtMostOnce, packet_id: None, dup: false };
            write_publish(&mut inner, &self.context, Outgoing::live(&delivery, key, sending), batch);
            self.mark_dirty(&mut inner, batch);
            if !inner.is_blocked {
                return;
            }
        } else {
            self.take(&mut inner, delivery, key, Taken::New(Source::Live), batch);
            if !inner.is_blocked && inner.outbound.pending_count() == 0 {
                return;
            }
        }
        self.handle_growth(inner, qos, message.payload.len());
    }

    /// The client may have missed a message. [`Self::deliver`] drops all later ones, so the client never sees a gap within
    /// one connection. The caller must close the connection.
    pub fn note_gap(&self) {
        self.inner.lock().has_gap = true;
    }

    /// Locks the mailbox and tries to make room for `bytes`: if its buffer only waits for the end of a [`WriteBatch`], it is written now,
    /// by this thread or by the one that is writing already. So the mailbox is only full if the client reads too slowly.
    /// Also returns whether there is room.
    #[inline(always)]
    pub(super) fn lock_with_room(&self, bytes: usize) -> (MutexGuard<'_, Inner>, bool) {
        let inner = self.inner.lock();
        if self.context.limits.get().are_reached(&inner, bytes) {
            self.make_room(inner, bytes)
        } else {
            (inner, true)
        }
    }

    #[cold]
    fn make_room<'a>(
        &'a self,
        mut inner: MutexGuard<'a, Inner>,
        bytes: usize,
    ) -> (MutexGuard<'a, Inner>, bool) {
        for _ in 0..CHECKS_MAX {
            // Writing makes no room for messages that wait for acknowledgements.
            let can_be_written = !inner.is_blocked && inner.buffer.unsent_bytes() > 0;
            if !can_be_written || !self.context.limits.get().are_reached(&inner, bytes) {
                break;
            }
            if inner.is_writing {
                drop(inner);
                std::thread::yield_now();
            } else {
                self.write(inner);
            }
            inner = self.inner.lock();
        }
        let has_room = !self.context.limits.get().are_reached(&inner, bytes);
        (inner, has_room)
    }

    /// Delivers a message from memory after the limits were checked.
    pub(super) fn take(
        self: &Arc<Self>,
        inner: &mut Inner,
        delivery: LiveDelivery<'_>,
        key: &MessageKey,
        taken: Taken,
        batch: &mut WriteBatch,
    ) {
        let (source, is_replay) = match taken {
            Taken::New(source) => (source, false),
            Taken::Retained => (Source::Live, true),
        };
        match inner.outbound.admit(delivery.qos, None, source, || delivery.to_outgoing(source)) {
            Admission::Send(sending) => {
                let mut done = DeliveriesDone::default();
                let outgoing = Outgoing { is_replay, ..Outgoing::live(&delivery, key, sending) };
                encode(inner, &self.context, outgoing, batch, &mut done);
                debug_assert!(done.is_empty(), "a live message has no offset to report");
                self.mark_dirty(inner, batch);
            }
            Admission::Wait => {}
            Admission::InFlight | Admission::Done => {
                debug_assert!(false, "a live delivery has no offset");
            }
        }
        self.note_load(inner);
    }

    /// Delivers messages of the session's queue, in offset order. Those that are in flight or acknowledged are not sent again.
    ///
    /// Above QoS 0, the limits of the mailbox are not checked. The owner respects the client's receive maximum, and has at most
    /// [`IN_FLIGHT_BYTES`](tidemill_core::queue::IN_FLIGHT_BYTES) and one message in flight. Only a new owner may send that much
    /// again, because it does not know what is here already.
    ///
    /// Returns messages to report to the owner, because the client has acknowledged them before, they have expired, or they are
    /// larger than it accepts. Returns `None` and closes the connection if the log has reused an offset.
    pub fn deliver_queue(
        self: &Arc<Self>,
        deliveries: &[Delivery],
        batch: &mut WriteBatch,
    ) -> Option<DeliveriesDone> {
        let mut done = DeliveriesDone::default();
        if deliveries.first().is_some_and(|first| first.qos == QoS::AtMostOnce) {
            deliveries.iter().for_each(|delivery| self.deliver_at_qos_0(delivery, batch));
            return Some(done);
        }
        let mut inner = self.inner.lock();
        if !inner.takes_deliveries() {
            return Some(done);
        }
        for delivery in deliveries {
            inner.unreported.add(delivery.message.queue_bytes());
            if let Some(overtaken) = inner.overtaken.as_mut().filter(|_| delivery.message.retain) {
                overtaken.note(&delivery.message);
            }
            let source = Source::Queue(delivery.offset);
            let kept = || OutgoingDelivery {
                message: Arc::clone(&delivery.message),
                qos: delivery.qos,
                retain: delivery.retain,
                identifiers: (!delivery.identifiers.is_empty())
                    .then(|| delivery.identifiers.as_slice().into()),
                source,
                sent_as: None,
                is_repeated: false,
            };
            let stamp = delivery.message.stamp();
            match inner.outbound.admit_stamped(delivery.qos, delivery.packet_id, source, stamp, kept) {
                Admission::InFlight | Admission::Done if inner.outbound.is_reused(delivery.offset, stamp) => {
                    inner.closing = Some(CloseReason::Broker(ReasonCode::UNSPECIFIED_ERROR));
                    super::wake(inner);
                    return None;
                }
                Admission::Send(sending) if !inner.may_receive(&delivery.message, sending.qos) => {
                    withhold(&mut inner, &self.context, &delivery.message, sending, &mut done)
                }
                Admission::Send(sending) => {
                    let outgoing = Outgoing {
                        message: &delivery.message,
                        key: &self.context.key_of(&delivery.message),
                        is_replay: false,
                        retain: delivery.retain,
                        sending,
                        identifiers: &delivery.identifiers,
                    };
                    encode(&mut inner, &self.context, outgoing, batch, &mut done);
                }
                Admission::Wait => {}
                Admission::InFlight => {}
                Admission::Done
                    if delivery.packet_id.is_some()
                        && inner.outbound.received_offsets().contains(&delivery.offset) =>
                {
                    done.received.push(delivery.offset)
                }
                Admission::Done => done.finished.push(delivery.offset),
            }
        }
        self.mark_dirty(&mut inner, batch);
        self.note_load(&inner);
        Some(done)
    }

    /// No window applies, so the limits of the mailbox do.
    fn deliver_at_qos_0(self: &Arc<Self>, delivery: &Delivery, batch: &mut WriteBatch) {
        let Delivery { message, qos, retain, identifiers, .. } = delivery;
        if message.retain
            && let Some(overtaken) = &mut self.inner.lock().overtaken
        {
            overtaken.note(message);
        }
        let identifiers = (!identifiers.is_empty()).then(|| identifiers.as_slice().into());
        self.deliver(
            LiveDelivery { message, qos: *qos, retain: *retain, identifiers: identifiers.as_ref() },
            batch,
        );
    }

    /// Delivers a retained message if it can be sent now. Returns false if not: the connection's task is woken when the client has
    /// acknowledged or read something, and has to try again.
    ///
    /// Retained messages fill at most half of the mailbox, which leaves room for new messages, and they never cause a disconnect.
    pub fn deliver_retained(self: &Arc<Self>, delivery: LiveDelivery<'_>, batch: &mut WriteBatch) -> bool {
        let mut inner = self.inner.lock();
        if !inner.may_receive(delivery.message, delivery.qos) {
            inner.report_drop(
                &self.context.metrics,
                delivery.message,
                delivery.qos,
                DropReason::NotAuthorized,
            );
            return true;
        }
        inner.overtaken.as_ref().is_some_and(|overtaken| overtaken.has(delivery.message))
            || self.take_if_room(&mut inner, delivery, Taken::Retained, batch)
    }

    /// Delivers a message that can wait elsewhere, as [`Self::deliver_retained`] describes.
    pub(super) fn take_if_room(
        self: &Arc<Self>,
        inner: &mut Inner,
        delivery: LiveDelivery<'_>,
        taken: Taken,
        batch: &mut WriteBatch,
    ) -> bool {
        if !self.can_send_now(inner, delivery.qos, delivery.message.held_bytes()) {
            return false;
        }
        self.take(inner, delivery, &self.context.key_of(delivery.message), taken, batch);
        true
    }

    #[cold]
    fn handle_full(&self, mut inner: MutexGuard<'_, Inner>, message: &Arc<Message>, qos: QoS) {
        if qos == QoS::AtMostOnce {
            return inner.report_drop(&self.context.metrics, message, qos, DropReason::MailboxFull);
        }
        inner.report_drop(&self.context.metrics, message, qos, DropReason::SlowClientClosed);
        inner.closing = Some(CloseReason::Broker(ReasonCode::QUOTA_EXCEEDED));
        super::wake(inner);
    }
}

/// Encodes pending deliveries as far as the client's receive maximum allows. True if there was one.
pub(super) fn encode_pending(
    inner: &mut Inner,
    context: &MailboxContext,
    batch: &mut WriteBatch,
    done: &mut DeliveriesDone,
) -> bool {
    let mut is_any = false;
    while let Some((sending, pending)) = inner.outbound.poll_pending() {
        let outgoing = Outgoing {
            message: &pending.message,
            key: &context.key_of(&pending.message),
            is_replay: false,
            retain: pending.retain,
            sending,
            identifiers: pending.identifiers.as_deref().unwrap_or(&[]),
        };
        is_any = true;
        // The rules may have changed while it waited.
        let is_shared = matches!(pending.source, Source::Shared(_));
        if is_shared && !inner.may_receive_shared(&pending.message, sending.qos) {
            break;
        }
        if is_shared || inner.may_receive(&pending.message, sending.qos) {
            encode(inner, context, outgoing, batch, done);
        } else {
            withhold(inner, context, &pending.message, sending, done);
        }
    }
    is_any
}

pub(super) struct Outgoing<'a> {
    pub(super) message: &'a Arc<Message>,
    pub(super) key: &'a MessageKey,
    /// It comes from the retained messages or from a stream.
    pub(super) is_replay: bool,
    pub(super) retain: bool,
    pub(super) sending: Sending,
    pub(super) identifiers: &'a [u32],
}

impl<'a> Outgoing<'a> {
    pub(super) fn live(delivery: &LiveDelivery<'a>, key: &'a MessageKey, sending: Sending) -> Self {
        Self {
            message: delivery.message,
            key,
            is_replay: false,
            retain: delivery.retain,
            sending,
            identifiers: delivery.identifiers.map_or(&[], |identifiers| identifiers),
        }
    }
}

/// Encodes one PUBLISH, unless it must wait, or is a dead letter whose original topic is denied.
fn encode(
    inner: &mut Inner,
    context: &MailboxContext,
    outgoing: Outgoing<'_>,
    batch: &mut WriteBatch,
    done: &mut DeliveriesDone,
) {
    // Later messages wait too, which keeps the order.
    if inner.undecided.is_some() || inner.id_to_store(outgoing.sending).is_some() {
        return inner.push_undecided(&outgoing);
    }
    let decision = match &mut inner.guard {
        None => Decision::Allow,
        Some(guard) => guard.decide_origin(outgoing.message, outgoing.sending.qos),
    };
    match decision {
        Decision::Allow => encode_allowed(inner, context, outgoing, batch, done),
        Decision::Deny => withhold(inner, context, outgoing.message, outgoing.sending, done),
        Decision::Ask => inner.push_undecided(&outgoing),
    }
}

/// Encodes one PUBLISH. A message that has expired, or that is larger than the client accepts, is skipped. If it came from a
/// queue, `done` gets what to report to the owner. A message that is sent again does not expire, so that its delivery is
/// completed (MQTT 5.0 section 3.3.2.3.3).
pub(super) fn encode_allowed(
    inner: &mut Inner,
    context: &MailboxContext,
    outgoing: Outgoing<'_>,
    batch: &mut WriteBatch,
    done: &mut DeliveriesDone,
) {
    let sending = outgoing.sending;
    if !write_publish(inner, context, outgoing, batch) {
        not_written(inner, sending, done);
    }
}

/// Encodes one PUBLISH and records the delivery. False if the message was dropped.
#[inline(always)]
fn write_publish(
    inner: &mut Inner,
    context: &MailboxContext,
    outgoing: Outgoing<'_>,
    batch: &mut WriteBatch,
) -> bool {
    let Outgoing { message, key, sending, is_replay, .. } = outgoing;
    let (metrics, time_ms) = (&context.metrics, batch.now_ms());
    let mut remaining_secs = message.remaining_expiry_secs(time_ms);
    if sending.dup {
        remaining_secs = remaining_secs.map(|secs| secs.max(1));
    }
    if remaining_secs == Some(0) {
        inner.report_drop(metrics, message, sending.qos, DropReason::Expired);
        return false;
    }
    let stripped;
    let (topic, properties) = match inner.guard.as_ref().and_then(|guard| guard.tenant()) {
        None => (Some(message.topic.as_str()), message.properties.as_deref()),
        Some(tenant) => {
            stripped = tenant.strip_properties(message);
            (tenant.strip(message.topic.as_str()), stripped.as_deref().or(message.properties.as_deref()))
        }
    };
    let Some(topic) = topic else {
        inner.report_drop(metrics, message, sending.qos, DropReason::NotAuthorized);
        return false;
    };
    let parts = PublishParts {
        dup: sending.dup,
        retain: outgoing.retain,
        qos: sending.qos,
        packet_id: sending.packet_id,
        topic,
        topic_alias: None,
        payload: &message.payload,
        properties,
        message_expiry_secs: remaining_secs,
        subscription_identifiers: outgoing.identifiers,
    };
    let Sending { qos, packet_id, dup } = sending;
    if let Err(error) = write_with_alias(inner, &parts, &message.payload) {
        let reason = match error {
            EncodeError::TooLarge { .. } => DropReason::LargerThanClientAccepts,
            EncodeError::Unrepresentable(_) => DropReason::Unrepresentable,
        };
        inner.report_drop(metrics, message, qos, reason);
        return false;
    }
    batch.count_sent(qos, message.payload.len());
    if !is_replay && !dup {
        batch.time_delivery(key.id.publish_time_ms);
    }
    let outcome = if packet_id.is_some() { Outcome::InFlight } else { Outcome::Sent };
    let delivery = messages::Delivery { id: key.id, time_ms, qos: qos as u8, is_replay, outcome };
    inner.record_sent(metrics, packet_id, (key.topic, delivery));
    metrics.trace(message, || Step::Sent { client: &inner.client_id, qos, packet_id });
    true
}

/// Ends a delivery that the client has no right to.
pub(super) fn withhold(
    inner: &mut Inner,
    context: &MailboxContext,
    message: &Arc<Message>,
    sending: Sending,
    done: &mut DeliveriesDone,
) {
    inner.report_drop(&context.metrics, message, sending.qos, DropReason::NotAuthorized);
    not_written(inner, sending, done);
}

fn not_written(inner: &mut Inner, sending: Sending, done: &mut DeliveriesDone) {
    match (inner.outbound.handle_not_written(sending), sending.packet_id) {
        (Some(Received::Release), Some(packet_id)) => {
            encode_ack(inner, &Ack::new(AckKind::PubRel, packet_id, ReasonCode::SUCCESS));
        }
        (Some(Received::Store(offset)), _) => done.received.push(offset),
        (Some(Received::Refused(offset)), _) => done.finished.extend(offset),
        (Some(Received::Release | Received::Waiting) | None, _) => {}
    }
}
