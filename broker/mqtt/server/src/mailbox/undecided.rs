//! Deliveries that wait until the authorization service has decided about the original topic of a dead letter.
//!
//! They have their packet ids already. If the connection ends, they are treated like any unacknowledged delivery.

use super::deliver::{Outgoing, encode_allowed, encode_pending, withhold};
use super::{Inner, Mailbox, WriteBatch};
use crate::access::{Decision, Guard};
use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Waker;
use tidemill_core::attach::DeliveriesDone;
use tidemill_core::message::Message;
use tidemill_core::packet::QoS;
use tidemill_core::session::delivery::Sending;

/// A dead letter and the deliveries after it. They count against the limits of the mailbox.
#[derive(Debug, Default)]
pub(super) struct Undecided {
    pub(super) deliveries: VecDeque<Waiting>,
    pub(super) bytes: usize,
}

#[derive(Debug)]
pub(super) struct Waiting {
    pub(super) message: Arc<Message>,
    retain: bool,
    pub(super) sending: Sending,
    identifiers: Box<[u32]>,
    is_replay: bool,
}

impl Inner {
    pub(super) fn push_undecided(&mut self, outgoing: &Outgoing<'_>) {
        if self.undecided.is_none() {
            self.waker.iter().for_each(Waker::wake_by_ref);
        }
        let Outgoing { message, retain, sending, identifiers, is_replay, key: _ } = *outgoing;
        let undecided = self.undecided.get_or_insert_default();
        undecided.bytes += message.held_bytes();
        undecided.deliveries.push_back(Waiting {
            message: Arc::clone(message),
            retain,
            sending,
            identifiers: identifiers.into(),
            is_replay,
        });
    }
}

impl Mailbox {
    /// The dead letter that needs an answer, and the QoS of its delivery.
    #[must_use]
    pub fn first_undecided(&self) -> Option<(Arc<Message>, QoS)> {
        let inner = self.inner.lock();
        let first = inner.undecided.as_ref()?.deliveries.front()?;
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
        let mut locked = self.inner.lock();
        let inner = &mut *locked;
        let Some(mut undecided) = inner.undecided.take_if(|_| inner.closing.is_none()) else { return };
        let mut answer = Some(is_allowed);
        while let Some(Waiting { message, retain, sending, identifiers, is_replay }) =
            undecided.deliveries.front()
            && let Some(guard) = &mut inner.guard
        {
            let decision = match answer.take().zip(Guard::origin_question(message, sending.qos)) {
                Some((is_allowed, question)) => {
                    guard.note_answer(question, is_allowed);
                    guard.decide_answered_origin(question)
                }
                None => guard.decide_origin(message, sending.qos),
            };
            let (key, is_replay) = (&self.context.key_of(message), *is_replay);
            let outgoing =
                Outgoing { message, key, is_replay, retain: *retain, sending: *sending, identifiers };
            match decision {
                Decision::Ask => break,
                // The rules may have changed while it waited.
                Decision::Allow if guard.may_receive(message, sending.qos) => {
                    encode_allowed(inner, &self.context, outgoing, batch, done);
                }
                Decision::Allow | Decision::Deny => withhold(inner, &self.context, message, *sending, done),
            }
            undecided.bytes -= message.held_bytes();
            undecided.deliveries.pop_front();
        }
        inner.undecided = (!undecided.deliveries.is_empty()).then_some(undecided);
        encode_pending(inner, &self.context, batch, done);
        self.mark_dirty(inner, batch);
        self.note_load(inner);
    }
}
