//! Closes the clean sessions that may have missed messages of a peer. The rate is limited, so that the clients do not all
//! reconnect at once.

use crate::mailbox::{CloseReason, Mailbox};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tidemill_core::packet::ReasonCode;
use tokio::sync::Notify;
use tokio::task::JoinSet;

/// 500 connections a second.
const BATCH: usize = 10;
const PAUSE: Duration = Duration::from_millis(20);

#[derive(Default)]
pub(super) struct GapCloser {
    /// By mailbox id, so a connection is in it at most once.
    waiting: Mutex<BTreeMap<u64, Weak<Mailbox>>>,
    added: Notify,
}

impl GapCloser {
    /// The closer works until `tasks` is dropped.
    pub(super) fn start(tasks: &mut JoinSet<()>) -> Arc<Self> {
        let closer = Arc::new(Self::default());
        tasks.spawn(Arc::clone(&closer).run());
        closer
    }

    pub(super) fn add(&self, mailboxes: &[Arc<Mailbox>]) {
        self.waiting.lock().extend(mailboxes.iter().map(|mailbox| (mailbox.id(), Arc::downgrade(mailbox))));
        self.added.notify_one();
    }

    async fn run(self: Arc<Self>) {
        loop {
            self.added.notified().await;
            while self.close_batch() > 0 {
                tokio::time::sleep(PAUSE).await;
            }
        }
    }

    fn close_batch(&self) -> usize {
        let next = || self.waiting.lock().pop_first();
        let open = std::iter::from_fn(next).filter_map(|(_, mailbox)| mailbox.upgrade());
        let reason = CloseReason::Broker(ReasonCode::IMPLEMENTATION_SPECIFIC_ERROR);
        open.take(BATCH).inspect(|mailbox| mailbox.close(reason)).count()
    }
}
