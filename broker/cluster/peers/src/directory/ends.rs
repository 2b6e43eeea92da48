//! Repeats the ends of connections until their owner has stored them. The first report may be lost with a link or with the
//! owner, and the next owner would then publish the will of a client that has said DISCONNECT.

use super::Inner;
use super::clean_starts::CleanStarts;
use bytestring::ByteString;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tidemill_core::attach::{ConnectionEpoch, Detach, OwnerNotice, OwnerRequest, ReceiverId, WillOutcome};
use tidemill_core::partition::PartitionGroup;
use tokio::sync::Notify;
use tokio::time::sleep;

/// Ends that are kept for one group; further ones are reported only once.
const KEPT_MAX: usize = 16_384;
/// Ends in one request.
const REPEATED_MAX: usize = 1_024;
/// Each request costs a commit.
const PAUSE: Duration = Duration::from_secs(1);

/// The ends of one group.
#[derive(Default)]
pub(super) struct Ends {
    /// The last one of each client: an attach has ended those before.
    kept: Mutex<BTreeMap<ByteString, Detach>>,
    added: Notify,
    pub(super) clean_starts: CleanStarts,
}

impl Ends {
    /// Keeps an end if anything stored depends on it. Returns the first report of its connection.
    pub(super) fn keep(&self, detach: Detach) -> Detach {
        let mut kept = self.kept.lock();
        let former = kept.get(&detach.client_id);
        if let Some(first) = former.filter(|former| former.connection == detach.connection) {
            return first.clone();
        }
        let has_room = former.map_or(kept.len() < KEPT_MAX, |former| former.connection < detach.connection);
        if has_room
            && (detach.in_flight.is_some() || detach.reason.is_some() || detach.will != WillOutcome::Absent)
        {
            kept.insert(detach.client_id.clone(), detach.clone());
            self.added.notify_one();
        }
        detach
    }

    pub(super) fn client_ids(&self) -> Vec<ByteString> {
        self.kept.lock().keys().cloned().collect()
    }

    pub(super) fn due_wills(&self) -> Vec<(ReceiverId, Option<u32>)> {
        let due = |end: &Detach| {
            (
                ReceiverId { client_id: end.client_id.clone(), connection: end.connection },
                end.session_expiry_secs,
            )
        };
        self.kept.lock().values().filter(|end| end.will == WillOutcome::Due).map(due).collect()
    }

    /// The next ones to repeat. One that carries messages is the last.
    fn next(&self) -> Vec<Detach> {
        let mut next = Vec::new();
        for detach in self.kept.lock().values().take(REPEATED_MAX) {
            next.push(detach.clone());
            if detach.in_flight.as_ref().is_some_and(|in_flight| !in_flight.outgoing.live.is_empty()) {
                break;
            }
        }
        next
    }

    fn forget(&self, stored: Vec<(ByteString, ConnectionEpoch)>) {
        let mut kept = self.kept.lock();
        for (client_id, connection) in stored {
            if kept.get(&client_id).is_some_and(|detach| detach.connection == connection) {
                kept.remove(&client_id);
            }
        }
    }
}

impl Inner {
    /// Runs until it is dropped.
    pub(super) async fn repeat_ends(self: Arc<Self>, group: PartitionGroup) {
        let Some(ends) = self.ends.get(&group) else { return std::future::pending().await };
        loop {
            ends.added.notified().await;
            sleep(PAUSE).await;
            let mut left = ends.kept.lock().len();
            while left > 0 {
                let next = ends.next();
                let names: Vec<_> =
                    next.iter().map(|detach| (detach.client_id.clone(), detach.connection)).collect();
                let Some(target) = self.target(group) else { break };
                if self.ask_once(target, group, &OwnerRequest::Ends(next)).await.is_err() {
                    break;
                }
                left = left.saturating_sub(names.len().max(1));
                ends.forget(names);
            }
            if !ends.kept.lock().is_empty() {
                ends.added.notify_one();
            }
        }
    }

    /// An owner asks to close a connection: it has missed the end, if there was one.
    pub(super) fn repeat_end_of(&self, client_id: &str) {
        let group = self.partitioning.group_of_client(client_id);
        let kept = self.ends.get(&group).and_then(|ends| ends.kept.lock().get(client_id).cloned());
        if let Some(detach) = kept {
            self.tell(group, OwnerNotice::Detach(detach));
        }
    }
}
