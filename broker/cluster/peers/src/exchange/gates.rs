//! SUBACKs that wait for their routes, in the order of the routes' sequence numbers.

use std::collections::BTreeMap;
use tokio::sync::oneshot;

/// The sequence number that a gate waits for, and a number that makes the key unique.
pub(super) type GateKey = (u64, u64);

/// Holds one entry for each waiting request. A request that stops waiting removes its entry.
#[derive(Debug, Default)]
pub(super) struct Gates {
    waiting: BTreeMap<GateKey, oneshot::Sender<()>>,
    added: u64,
}

impl Gates {
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn add(&mut self, sequence: u64) -> (GateKey, oneshot::Receiver<()>) {
        let (open, opened) = oneshot::channel();
        self.added += 1;
        let key = (sequence, self.added);
        self.waiting.insert(key, open);
        (key, opened)
    }

    pub(super) fn remove(&mut self, key: GateKey) {
        self.waiting.remove(&key);
    }

    /// Opens the gates that wait for `sequence` or a lower one. The other gates are not woken.
    pub(super) fn open_up_to(&mut self, sequence: u64) {
        while let Some(first) = self.waiting.first_entry().filter(|first| first.key().0 <= sequence) {
            // The request may have timed out just now.
            let _ = first.remove().send(());
        }
    }
}
