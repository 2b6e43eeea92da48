//! The state of a mailbox before a graceful close: it takes no new deliveries, and acknowledgements continue.

use super::{Inner, Mailbox, wake};
use tidemill_core::packet::ReasonCode;

impl Mailbox {
    /// Asks the connection to close with `reason` as soon as both directions are acknowledged. Returns false if it is
    /// draining or closing already.
    pub fn drain(&self, reason: ReasonCode) -> bool {
        let mut inner = self.inner.lock();
        if inner.draining.is_some() || inner.closing.is_some() {
            return false;
        }
        inner.draining = Some(reason);
        wake(inner);
        true
    }

    /// Whether the client has acknowledged every delivery, and the broker has acknowledged every publish.
    #[must_use]
    pub fn is_acknowledged(&self) -> bool {
        let inner = self.inner.lock();
        inner.window.is_empty() && inner.outbound.in_use_count() + inner.outbound.pending_count() == 0
    }
}

impl Inner {
    /// Whether a new delivery can begin.
    pub(super) fn takes_deliveries(&self) -> bool {
        self.takes_messages() && self.draining.is_none()
    }
}
