//! Decides how far the copy must read the shared retained log to have every acknowledged change.
//!
//! A previous Kafka leader can report an end offset that is too low. Each broker knows the end of its own appends, so the
//! brokers are asked too. If one of them does not respond, an append finds the end, because a previous leader cannot commit.

use futures::future::{BoxFuture, join, join_all};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::fmt::Display;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tidemill_core::fence::Fence;
use tidemill_core::member::Member;
use tidemill_core::partition::Offset;
use tidemill_runtime::clock::unix_ms;
use tidemill_store::retained::{CompactedLog, CompactionKey, RETAINED_PARTITION};
use tidemill_store::truncation::probe_end;
use tidemill_store::{AppendDone, BuildRecord, Sequence};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::debug;

/// After this time, an append runs beside the queries. A peer can be slow, or report an offset that the log has lost.
const PROBE_AFTER: Duration = Duration::from_millis(500);
pub(super) const RETRY: Duration = Duration::from_millis(200);

/// Requests [`Router::retained_append_end`](super::Router::retained_append_end) from a peer. `None` if it is unreachable.
pub type PeerAppendEnd = Box<dyn Fn(Member) -> BoxFuture<'static, Option<Offset>> + Send + Sync>;

pub(super) struct LogEnd {
    log: Arc<dyn CompactedLog>,
    /// The offset after the last append of this broker.
    appended: Arc<AtomicU64>,
    writers: Mutex<Writers>,
}

/// The other brokers that can have appended since the last probe.
#[derive(Default)]
struct Writers {
    peers: BTreeSet<Member>,
    /// Counts the changes in which a peer left.
    departures: u64,
    /// That count at the start of the last probe. Before the first probe, the earlier writers are unknown.
    probed_at: Option<u64>,
}

impl LogEnd {
    pub(super) fn new(log: Arc<dyn CompactedLog>) -> Self {
        Self { log, appended: Arc::default(), writers: Mutex::default() }
    }

    pub(super) fn append(&self, key: CompactionKey, build: BuildRecord<'_>, done: AppendDone) {
        let appended = Arc::clone(&self.appended);
        let done: AppendDone = Box::new(move |result| {
            if let Ok(offset) = result {
                appended.store(offset + 1, Ordering::Release);
            }
            done(result);
        });
        self.log.append_keyed(key, build, done);
    }

    pub(super) fn append_fence(&self, fence: &Fence, own: &Member, done: AppendDone) {
        let build = &mut |place: Sequence| fence.to_record(place.origin(own), unix_ms()).encode();
        self.append(CompactionKey::of_fences(), build, done);
    }

    pub(super) fn appended(&self) -> Offset {
        self.appended.load(Ordering::Acquire)
    }

    pub(super) fn set_peers(&self, peers: BTreeSet<Member>) {
        let mut writers = self.writers.lock();
        writers.departures += u64::from(!writers.peers.is_subset(&peers));
        writers.peers = peers;
    }

    /// The end that the store reports.
    pub(super) async fn reported(&self) -> Offset {
        retry(|| self.log.end_offset(RETAINED_PARTITION)).await
    }

    /// Completes when `read_to` is beyond every change that a broker has acknowledged before the call.
    pub(super) async fn catch_up(
        &self,
        read_to: &watch::Receiver<Offset>,
        own: &Member,
        ask: &PeerAppendEnd,
    ) {
        if !self.log.capabilities().reuses_offsets {
            return reach(read_to, self.reported().await).await;
        }
        let probe = async {
            let departures = self.writers.lock().departures;
            let end = retry(|| probe_end(|done| self.append_fence(&Fence::default(), own, done))).await;
            self.writers.lock().probed_at = Some(departures);
            // The last record is the probe itself.
            reach(read_to, end - 1).await;
        };
        let mut queries = pin!(self.reach_known_end(read_to, ask));
        match timeout(PROBE_AFTER, &mut queries).await {
            Ok(true) => {}
            Ok(false) => probe.await,
            Err(_) => tokio::select! {
                true = queries => {}
                () = probe => {}
            },
        }
    }

    fn known_writers(&self) -> Option<Vec<Member>> {
        let writers = self.writers.lock();
        (writers.probed_at == Some(writers.departures)).then(|| writers.peers.iter().cloned().collect())
    }

    /// Returns false if the end of a writer's appends is unknown.
    async fn reach_known_end(&self, read_to: &watch::Receiver<Offset>, ask: &PeerAppendEnd) -> bool {
        let (own_end, Some(peers)) = (self.appended(), self.known_writers()) else { return false };
        let (reported, ends) = join(self.reported(), join_all(peers.into_iter().map(ask))).await;
        let end = ends.into_iter().try_fold(reported.max(own_end), |end, other| Some(end.max(other?)));
        let Some(end) = end else { return false };
        reach(read_to, end).await;
        true
    }
}

pub(super) async fn reach(read_to: &watch::Receiver<Offset>, end: Offset) {
    drop(read_to.clone().wait_for(|read_to| *read_to >= end).await);
}

/// Repeats an offset query until it succeeds. The log reports its own unavailability.
pub(super) async fn retry<T, E: Display, F: Future<Output = Result<T, E>>>(query: impl Fn() -> F) -> T {
    loop {
        match query().await {
            Ok(offsets) => return offsets,
            Err(error) => debug!(%error, "cannot read the end offset of the retained message log"),
        }
        sleep(RETRY).await;
    }
}
