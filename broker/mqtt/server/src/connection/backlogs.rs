//! Keeps the mailboxes of all connections within the memory budget.
//!
//! Mailboxes share large payloads, so the sum of their sizes can far exceed their memory. The resident memory of the process
//! therefore decides when to act, and the sizes only select the connections.

use crate::mailbox::{BacklogControl, LiveMailboxLimits};
use crate::registry::Registry;
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tidemill_cluster_api::flow::FlowControl;
use tidemill_core::packet::QoS;
use tidemill_core::topic::TopicFilter;
use tidemill_runtime::platform::resident_bytes;

#[derive(Debug)]
pub(super) struct Backlogs {
    registry: Arc<Registry>,
    flow: Arc<FlowControl>,
    /// 0 if there is no budget.
    budget: AtomicU64,
    /// The lowest usage since the last scan. The allocator reuses freed memory before the usage falls.
    scanned_at_bytes: Mutex<u64>,
}

impl Backlogs {
    pub(super) fn new(registry: &Arc<Registry>, flow: &Arc<FlowControl>) -> Arc<Self> {
        let (registry, flow) = (Arc::clone(registry), Arc::clone(flow));
        Arc::new(Self { registry, flow, budget: AtomicU64::new(0), scanned_at_bytes: Mutex::new(0) })
    }

    pub(super) fn set_budget(&self, budget: Option<u64>) {
        self.budget.store(budget.unwrap_or(0), Ordering::Relaxed);
        *self.scanned_at_bytes.lock() = 0;
    }

    /// Closes the largest mailboxes until `wanted` bytes are free, or until all others hold at most `kept` bytes.
    fn shed(&self, wanted: u64, kept: u64) {
        let sizes = self.registry.scan().map(|client| (client.mailbox.held_bytes(), client));
        let mut holders: Vec<_> = sizes.filter(|(bytes, _)| *bytes > 0).collect();
        holders.sort_unstable_by_key(|(bytes, _)| Reverse(*bytes));
        let mut excess = holders.iter().map(|(bytes, _)| bytes).sum::<u64>().saturating_sub(kept).min(wanted);
        for (bytes, client) in holders {
            if excess == 0 {
                return;
            }
            client.mailbox.shed();
            excess = excess.saturating_sub(bytes);
        }
    }
}

impl BacklogControl for Backlogs {
    fn flow(&self) -> &Arc<FlowControl> {
        &self.flow
    }

    fn filters(&self, client_id: &str) -> Vec<TopicFilter> {
        let Some(client) = self.registry.find(client_id) else { return Vec::new() };
        let subscriptions = client.subscriptions();
        let reliable = subscriptions.iter().filter(|(_, options)| options.qos != QoS::AtMostOnce);
        reliable.map(|(filter, _)| filter.clone()).collect()
    }

    fn check_memory(&self, limits: &LiveMailboxLimits) {
        let budget = self.budget.load(Ordering::Relaxed);
        let Some(used) = (budget > 0).then(resident_bytes).flatten() else { return limits.set_scarce(false) };
        limits.set_scarce(used > budget / 2);
        let Some(mut scanned) = self.scanned_at_bytes.try_lock() else { return };
        *scanned = used.min(*scanned);
        let excess = used.saturating_sub(budget / 4 * 3);
        if excess > 0 && used >= *scanned + budget / 64 {
            *scanned = used;
            // The wanted amount grows with the usage, so mailboxes are nearly empty before the budget is reached.
            self.shed(excess * 4, if used > budget / 8 * 7 { budget / 32 } else { budget / 8 });
        }
    }
}
