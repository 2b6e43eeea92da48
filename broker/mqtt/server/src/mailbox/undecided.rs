//! Deliveries that wait for another service. The authorization service decides about the original topic of a dead letter.
//! The owner stores the packet ID of a QoS 2 delivery from memory to a persistent session.
//!
//! They have their packet ids already. If the connection ends, they are treated like any unacknowledged delivery.

use super::deliver::{Outgoing, encode_allowed, encode_pending, withhold};
use super::{Inner, Mailbox, WriteBatch};
use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Waker;
use tidemill_auth::access::{Decision, Guard};
use tidemill_core::attach::DeliveriesDone;
use tidemill_core::message::Message;
use tidemill_core::packet::{PacketId, QoS};
use tidemill_core::session::delivery::Sending;

/// A waiting delivery and the deliveries after it. They count against the limits of the mailbox.
#[derive(Debug, Default)]
pub(super) struct Undecided {
    pub(super) deliveries: VecDeque<Waiting>,
    pub(super) bytes: usize,
    /// The packet IDs that the owner was not asked to store yet, in the order of `deliveries`.
    unrequested: Vec<PacketId>,
}

#[derive(Debug)]
pub(super) struct Waiting {
    pub(super) message: Arc<Message>,
    retain: bool,
    pub(super) sending: Sending,
    identifiers: Box<[u32]>,
    is_replay: bool,
    awaits_owner: bool,
}

impl Inner {
    #[inline]
    pub(super) fn id_to_store(&self, sending: Sending) -> Option<PacketId> {
        sending.packet_id.filter(|id| sending.qos == QoS::ExactlyOnce && self.outbound.is_host_id(*id))
    }

    pub(super) fn push_undecided(&mut self, outgoing: &Outgoing<'_>) {
        let id_to_store = self.id_to_store(outgoing.sending);
        if self.undecided.is_none() || id_to_store.is_some() {
            self.waker.iter().for_each(Waker::wake_by_ref);
        }
        let Outgoing { message, retain, sending, identifiers, is_replay, key: _ } = *outgoing;
        let undecided = self.undecided.get_or_insert_default();
        undecided.unrequested.extend(id_to_store);
        undecided.bytes += message.held_bytes();
        undecided.deliveries.push_back(Waiting {
            message: Arc::clone(message),
            retain,
            sending,
            identifiers: identifiers.into(),
            is_replay,
            awaits_owner: id_to_store.is_some(),
        });
    }
}

impl Mailbox {
    /// The dead letter that needs an answer, and the QoS of its delivery.
    #[must_use]
    pub fn first_undecided(&self) -> Option<(Arc<Message>, QoS)> {
        let inner = self.inner.lock();
        let first = inner.undecided.as_ref()?.deliveries.front().filter(|first| !first.awaits_owner)?;
        Some((Arc::clone(&first.message), first.sending.qos))
    }

    /// Handles the answer about [`Self::first_undecided`], and sends deliveries until another answer is needed. `done` gets
    /// what the caller has to report to the owner.
    pub fn handle_origin_answer(
        self: &Arc<Self>,
        is_allowed: bool,
        batch: &mut WriteBatch,
        done: &mut DeliveriesDone,
    ) {
        self.send_decided(&mut self.inner.lock(), Some(is_allowed), batch, done);
    }

    /// The packet IDs that the owner must store. Each is returned once.
    pub(crate) fn take_ids_to_store(&self) -> Vec<PacketId> {
        let mut inner = self.inner.lock();
        inner
            .undecided
            .as_mut()
            .map(|undecided| std::mem::take(&mut undecided.unrequested))
            .unwrap_or_default()
    }

    /// The owner has stored the next `count` IDs of [`Self::take_ids_to_store`].
    pub(crate) fn handle_ids_stored(
        self: &Arc<Self>,
        count: usize,
        batch: &mut WriteBatch,
        done: &mut DeliveriesDone,
    ) {
        let mut inner = self.inner.lock();
        let is_open = inner.closing.is_none();
        let Some(undecided) = inner.undecided.as_mut().filter(|_| is_open) else { return };
        // Otherwise the first delivery waits for the authorization service, and must still be the first at its answer.
        let can_continue = undecided.deliveries.front().is_some_and(|first| first.awaits_owner);
        for waiting in undecided.deliveries.iter_mut().filter(|waiting| waiting.awaits_owner).take(count) {
            waiting.awaits_owner = false;
        }
        if can_continue {
            self.send_decided(&mut inner, None, batch, done);
        }
        super::wake(inner);
    }

    fn send_decided(
        self: &Arc<Self>,
        inner: &mut Inner,
        mut answer: Option<bool>,
        batch: &mut WriteBatch,
        done: &mut DeliveriesDone,
    ) {
        let Some(mut undecided) = inner.undecided.take_if(|_| inner.closing.is_none()) else { return };
        while let Some(Waiting { message, retain, sending, identifiers, is_replay, awaits_owner: false }) =
            undecided.deliveries.front()
        {
            let answered = answer.take().zip(Guard::origin_question(message, sending.qos));
            let decision = match (&mut inner.guard, answered) {
                (None, _) => Decision::Allow,
                (Some(guard), Some((is_allowed, question))) => {
                    guard.note_answer(question, is_allowed);
                    guard.decide_answered_origin(question)
                }
                (Some(guard), None) => guard.decide_origin(message, sending.qos),
            };
            let (key, is_replay) = (&self.context.key_of(message), *is_replay);
            let outgoing =
                Outgoing { message, key, is_replay, retain: *retain, sending: *sending, identifiers };
            match decision {
                Decision::Ask => break,
                // The rules may have changed while it waited.
                Decision::Allow if inner.may_receive(message, sending.qos) => {
                    encode_allowed(inner, &self.context, outgoing, batch, done);
                }
                Decision::Allow | Decision::Deny => withhold(inner, &self.context, message, *sending, done),
            }
            // A dropped message has no PUBCOMP that would delete its stored ID.
            done.completed.extend(inner.id_to_store(*sending).filter(|id| !inner.outbound.is_in_use(*id)));
            undecided.bytes -= message.held_bytes();
            undecided.deliveries.pop_front();
        }
        inner.undecided = (!undecided.deliveries.is_empty()).then_some(undecided);
        encode_pending(inner, &self.context, batch, done);
        self.mark_dirty(inner, batch);
        self.note_load(inner);
    }
}
