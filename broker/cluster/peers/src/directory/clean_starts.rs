//! Keeps the clean starts that an owner granted without its state, until an owner has stored them. Each re-attach lists
//! them, so the sessions that they ended do not return after a failover.

use super::Inner;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tidemill_core::attach::{AttachRequest, CleanStart, ConnectionEpoch, OwnerRequest};
use tidemill_core::member::OwnerEpoch;
use tidemill_core::owner::discards::Discards;
use tidemill_core::partition::PartitionGroup;
use tokio::sync::Notify;

/// The interval at which an owner is asked whether it has stored them.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The clean starts of one partition group.
#[derive(Default)]
pub(super) struct CleanStarts {
    unstored: Mutex<Discards>,
    /// The last owner that has accepted a re-attach.
    pub(super) reported_to: Mutex<Option<OwnerEpoch>>,
    added: Notify,
}

impl CleanStarts {
    pub(super) fn add(&self, request: &AttachRequest, connection: ConnectionEpoch) {
        self.unstored.lock().remember(&request.client_id, request.user.as_deref(), connection);
        self.added.notify_one();
    }

    pub(super) fn list(&self) -> Vec<CleanStart> {
        self.unstored.lock().iter().collect()
    }
}

impl Inner {
    /// Runs until it is dropped.
    pub(super) async fn forget_stored_clean_starts(self: Arc<Self>, group: PartitionGroup) {
        let Some(starts) = self.ends.get(&group).map(|ends| &ends.clean_starts) else {
            return std::future::pending().await;
        };
        loop {
            starts.added.notified().await;
            tokio::time::sleep(CHECK_INTERVAL).await;
            let reported_to = *starts.reported_to.lock();
            // An owner confirms this request after it has loaded the state and committed all changes.
            if let Some(target) = self.target(group)
                && self.ask_once(target, group, &OwnerRequest::Ends(Vec::new())).await.is_ok()
                && self.owner_of(group).is_some_and(|owner| Some(owner.epoch) == reported_to)
            {
                *starts.unstored.lock() = Discards::default();
            } else {
                starts.added.notify_one();
            }
        }
    }
}
