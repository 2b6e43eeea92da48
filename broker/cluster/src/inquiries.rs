//! Questions to peers and from peers that no client waits for: those of the admin API and of `$SYS`. They give way to all
//! other traffic: one that meets a crowded link or a busy peer is dropped, and its asker runs into its deadline.

use super::peer::lane::Crowding;
use super::peer::link::Link;
use super::wire::Body;
use super::wire::inquiry::Document;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::poll_fn;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{mpsc, oneshot};

/// Inquiries of peers that are answered at the same time, and as many more that wait.
const INCOMING_MAX: usize = 256;

type Incoming = (Arc<Link>, Document);

/// Inquiries in both directions.
#[derive(Debug)]
pub struct Inquiries {
    last_number: AtomicU64,
    /// By the numbers of link and inquiry. Bounded by the connections of the admin port.
    waiting: Mutex<BTreeMap<(u64, u64), oneshot::Sender<Bytes>>>,
    incoming: mpsc::Sender<Incoming>,
    unanswered: Mutex<Option<mpsc::Receiver<Incoming>>>,
}

impl Default for Inquiries {
    fn default() -> Self {
        let (incoming, unanswered) = mpsc::channel(INCOMING_MAX);
        let unanswered = Mutex::new(Some(unanswered));
        Self { last_number: AtomicU64::new(0), waiting: Mutex::default(), incoming, unanswered }
    }
}

impl Inquiries {
    /// The report of the peer; `None` if the link is crowded or ends. The caller sets the deadline.
    pub async fn ask(&self, link: &Link, content: Bytes) -> Option<Bytes> {
        let number = self.last_number.fetch_add(1, Ordering::Relaxed);
        let (sender, report) = oneshot::channel();
        {
            let mut waiting = self.waiting.lock();
            waiting.retain(|_, asker| !asker.is_closed());
            waiting.insert((link.number(), number), sender);
        }
        link.send(Body::Inquiry(Document { number, content }), Crowding::Shed).ok()?;
        tokio::select! {
            biased;
            report = report => report.ok(),
            () = link.ended() => None,
        }
    }

    /// Answers the inquiries of peers until it is dropped. A second call returns at once.
    pub async fn serve<F: Future<Output = Bytes>>(&self, answer: impl Fn(Bytes) -> F) {
        let Some(mut unanswered) = self.unanswered.lock().take() else { return };
        let report = |(link, Document { number, content }): Incoming| {
            let answering = answer(content);
            async move {
                let content = answering.await;
                let _ = link.send(Body::Report(Document { number, content }), Crowding::Shed);
            }
        };
        poll_fn(|context| unanswered.poll_recv(context)).for_each_concurrent(INCOMING_MAX, report).await;
    }

    pub(super) fn handle_inquiry(&self, link: &Arc<Link>, inquiry: Document) {
        if self.incoming.try_send((Arc::clone(link), inquiry)).is_err() {
            tracing::debug!(peer = %link.peer().id, "dropped an admin API or $SYS request from a peer");
        }
    }

    pub(super) fn handle_report(&self, link: &Link, report: Document) {
        if let Some(asker) = self.waiting.lock().remove(&(link.number(), report.number)) {
            drop(asker.send(report.content));
        }
    }
}
