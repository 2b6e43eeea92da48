//! The rights of a client are under the lock of its mailbox, because every message for it passes here, whatever its source.

use super::{CloseReason, Inner, Mailbox};
use tidemill_auth::access::Guard;
use tidemill_core::message::Message;
use tidemill_core::packet::{QoS, ReasonCode};

impl Mailbox {
    /// Call it before anything can be delivered.
    pub fn set_guard(&self, guard: Option<Box<Guard>>) {
        self.inner.lock().guard = guard;
    }

    /// `None` if the client has no guard.
    pub fn with_guard<T>(&self, act: impl FnOnce(&mut Guard) -> T) -> Option<T> {
        self.inner.lock().guard.as_deref_mut().map(act)
    }
}

impl Inner {
    /// As a call, it costs 27 instructions for each delivery, also without a guard.
    #[inline(always)]
    pub(super) fn may_receive(&mut self, message: &Message, qos: QoS) -> bool {
        self.guard.as_mut().is_none_or(|guard| guard.may_receive(message, qos))
    }

    /// The same for a message of a group. A member that has lost the right is closed, so that the others get what it has.
    pub(super) fn may_receive_shared(&mut self, message: &Message, qos: QoS) -> bool {
        let may = self.may_receive(message, qos);
        if !may {
            self.closing.get_or_insert(CloseReason::Broker(ReasonCode::NOT_AUTHORIZED));
            self.waker.iter().for_each(std::task::Waker::wake_by_ref);
        }
        may
    }
}
