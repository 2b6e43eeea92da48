//! Decides whether the report of a PUBACK may wait. A report that waits wakes no thread and shares a write with others.

use super::Mailbox;
use tidemill_core::attach::DeliveriesDone;
use tidemill_core::queue::IN_FLIGHT_BYTES;

/// Reports that wait occupy less than a quarter of the owner's window, in messages and in bytes.
const WINDOW_PARTS: usize = 4;

/// The deliveries from the session's queue that the owner may still count as in flight. Both numbers saturate.
#[derive(Debug, Default)]
pub(super) struct Unreported {
    messages: u8,
    kib: u8,
}

const _: () =
    assert!((u8::MAX as usize) << 10 <= IN_FLIGHT_BYTES / WINDOW_PARTS, "`kib` saturates at its limit");

impl Unreported {
    pub(super) fn add(&mut self, bytes: usize) {
        self.messages = self.messages.saturating_add(1);
        // Each message adds at least 1, so `kib` saturates before `messages`.
        self.kib = self.kib.saturating_add(u8::try_from(bytes / 1_024 + 1).unwrap_or(u8::MAX));
    }

    /// For a client with nothing in flight. If the result is false, the caller must report at once.
    fn may_wait(&mut self, window: usize) -> bool {
        let may_wait = usize::from(self.messages) * WINDOW_PARTS < window && self.kib < u8::MAX;
        if !may_wait {
            *self = Self::default();
        }
        may_wait
    }
}

impl Mailbox {
    /// Whether no delivery and no QoS 2 exchange depends on the report of `done`.
    pub(crate) fn may_delay_report(&self, done: &DeliveriesDone) -> bool {
        let DeliveriesDone { finished: _, received, completed, retained, other_load: _ } = done;
        if !(received.is_empty() && completed.is_empty() && retained.is_empty()) {
            return false;
        }
        let mut inner = self.inner.lock();
        let window = inner.outbound.room();
        inner.outbound.in_use_count() == 0 && inner.unreported.may_wait(window)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_wait_only_while_the_owner_has_most_of_its_window() {
        for (window, bytes, delayed) in
            [(1, 0, 0), (4, 0, 0), (100, 0, 24), (65_535, 0, 254), (100, 100_000, 2), (100, 1 << 20, 0)]
        {
            let mut unreported = Unreported::default();
            for _ in 0..2 {
                let reports = (0..1_000).take_while(|_| {
                    unreported.add(bytes);
                    unreported.may_wait(window)
                });
                assert_eq!(reports.count(), delayed, "window {window}, {bytes} bytes");
            }
        }
    }
}
