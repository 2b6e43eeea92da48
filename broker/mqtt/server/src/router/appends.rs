//! Waits until the appends that were routed before a route change have ended, on this broker and on its peers.
//!
//! Each append holds the generation in which it began. A flush starts a new generation and waits for the previous one.
//! A forward above QoS 0 counts as an append until the peer has acknowledged it.

use futures::future::{BoxFuture, OptionFuture, join};
use parking_lot::RwLock;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::time::{sleep, timeout};

const POLL_INTERVAL: Duration = Duration::from_millis(1);
const FLUSH_TIMEOUT: Duration = Duration::from_secs(10);

/// The future returns whether the appends of all linked peers have ended.
type FlushPeers = Box<dyn Fn() -> BoxFuture<'static, bool> + Send + Sync>;

/// The appends of publishes that are in progress.
#[derive(Default)]
pub struct PendingAppends {
    current: RwLock<Arc<Generation>>,
    /// All generations before this one have ended. Only one flush at a time polls it.
    previous: tokio::sync::Mutex<Weak<Generation>>,
    flush_peers: OnceLock<FlushPeers>,
}

#[derive(Default)]
pub(super) struct Generation(u64);

impl PendingAppends {
    /// Sets the function that calls [`Self::flush_local`] on the peers. Call it once.
    pub fn connect(&self, flush_peers: impl Fn() -> BoxFuture<'static, bool> + Send + Sync + 'static) {
        let _ = self.flush_peers.set(Box::new(flush_peers));
    }

    /// A later flush waits until the result and its clones are dropped.
    pub(super) fn begin(&self) -> Arc<Generation> {
        Arc::clone(&self.current.read())
    }

    /// Completes when the earlier appends of this broker are committed or have failed. Cancel-safe.
    pub async fn flush_local(&self) {
        let awaited = self.current.read().0;
        let mut previous = self.previous.lock().await;
        loop {
            let current = self.current.read().0;
            if current > awaited + 1 || current > awaited && previous.strong_count() == 0 {
                return;
            }
            if previous.strong_count() > 0 {
                sleep(POLL_INTERVAL).await;
            } else {
                let next = Arc::new(Generation(current + 1));
                *previous = Arc::downgrade(&std::mem::replace(&mut *self.current.write(), next));
            }
        }
    }

    /// Returns whether the earlier appends of all brokers have ended in time.
    pub(crate) async fn flush(&self) -> bool {
        let peers = OptionFuture::from(self.flush_peers.get().map(|flush| flush()));
        let all = timeout(FLUSH_TIMEOUT, join(self.flush_local(), peers));
        matches!(all.await, Ok(((), None | Some(true))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_flush_waits_for_all_earlier_appends_and_for_no_later_one() {
        let appends = PendingAppends::default();
        let first = appends.begin();
        assert!(!appends.flush().await);
        let second = appends.begin();
        assert!(!appends.flush().await, "the first flush was canceled");
        drop(first);
        assert!(!appends.flush().await);
        drop(second);

        let last = appends.begin();
        let mut flush = std::pin::pin!(appends.flush());
        assert!(futures::poll!(&mut flush).is_pending());
        let _later = appends.begin();
        drop(last);
        assert!(flush.await);
    }
}
