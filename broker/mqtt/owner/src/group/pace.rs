//! Limits the delivery rate of a partition's lagging queues.

use crate::parts::QueueRules;
use std::collections::BTreeMap;
use tidemill_core::queue::partition::QueueSlot;
use tidemill_core::session::pace;

/// Limits the rate of each queue that is behind. Empty without a limit.
#[derive(Default)]
pub(super) struct Pace {
    by_slot: BTreeMap<QueueSlot, pace::Pace>,
}

impl Pace {
    /// How many messages a queue may get at the moment.
    pub(super) fn allowed(&mut self, rules: &QueueRules, slot: QueueSlot, now_ms: u64) -> u64 {
        let mut allowed = u64::MAX;
        if let Some(per_second) = rules.replay_per_queue {
            allowed = self.by_slot.entry(slot).or_default().available(per_second, now_ms * 1_000);
        }
        if let Some((per_second, total)) = rules.replay_total.as_ref().filter(|_| allowed > 0) {
            allowed = allowed.min(total.lock().available(*per_second, now_ms * 1_000));
        }
        allowed
    }

    /// Counts `messages` that a queue got.
    pub(super) fn take(&mut self, rules: &QueueRules, slot: QueueSlot, messages: usize, now_ms: u64) {
        if let Some(own) = self.by_slot.get_mut(&slot) {
            own.charge(pace::Pace::cost_ns(messages, rules.replay_per_queue), now_ms * 1_000);
        }
        if let Some((per_second, total)) = rules.replay_total.as_ref().filter(|_| messages > 0) {
            total.lock().charge(pace::Pace::cost_ns(messages, Some(*per_second)), now_ms * 1_000);
        }
    }

    /// The queue has a new receiver, or is gone.
    pub(super) fn forget(&mut self, slot: QueueSlot) {
        self.by_slot.remove(&slot);
    }
}
