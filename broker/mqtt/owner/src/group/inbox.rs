//! The channels for requests and reports to the task of a partition group.

use crate::partition_log::PartitionLog;
use crate::refused::{Acceptance, RefusedPartition};
use crate::release::Release;
use parking_lot::Mutex;
use std::hash::RandomState;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tidemill_core::attach::{OwnerError, OwnerNotice, OwnerReply, OwnerRequest, QueueId};
use tidemill_core::owner::Owner;
use tidemill_core::owner::status::{GroupStatus, SessionDetail, SessionQuery, SessionStatus};
use tidemill_core::partition::{Partition, QueueKind};
use tidemill_core::queue::partition::inspect::QueueSnapshot;
use tidemill_core::queue::partition::waiting::QueueStatus;
use tidemill_core::time::Now;
use tokio::sync::{Notify, mpsc, oneshot};
use tracing::error;

/// Requests that wait for the task; further ones wait at the sender.
const REQUESTS_MAX: usize = 1_024;
/// Reports that wait for the task. Acknowledgements are bounded by what was delivered, detaches by what is attached;
/// only a faulty host reaches this bound.
const NOTICES_MAX: usize = 1 << 20;

/// Where the reply to a request goes. Its receiver may have given up.
pub(crate) type ReplySender<T = OwnerReply> = oneshot::Sender<Result<T, OwnerError>>;

type Visitor = Box<dyn FnOnce(&mut Owner<RandomState>, Now) + Send>;

pub(crate) enum Request {
    /// Runs in the task of the group.
    Visit(Visitor),
    OfHost(OwnerRequest, ReplySender),
    ListSessions(SessionQuery, ReplySender<Vec<SessionStatus>>),
    ListGroups(SessionQuery, ReplySender<Vec<GroupStatus>>),
    /// Asks for the session of a client id; `None` when it has none.
    ShowSession(String, ReplySender<Option<SessionDetail>>),
    Snapshot(Partition, QueueKind, String, ReplySender<Option<(QueueSnapshot, Arc<PartitionLog>)>>),
    /// Asks for this many queues of each kind and partition.
    LargestBacklogs(usize, ReplySender<Vec<(QueueId, QueueStatus)>>),
    Backlog(ReplySender<u64>),
    /// Starts a commit, and confirms it.
    Commit(Option<crate::backup::ScanRequest>, oneshot::Sender<()>),
    ListRefused(ReplySender<Vec<RefusedPartition>>),
    /// Serves a refused partition again, without what it lost.
    AcceptLoss(Partition, ReplySender<Acceptance>),
}

/// Reports in the order they came.
#[derive(Default)]
pub(super) struct Notices {
    waiting: Mutex<Vec<OwnerNotice>>,
    arrived: Notify,
    /// The task will take the reports before a commit that it has scheduled. Cleared before it takes them.
    is_commit_scheduled: AtomicBool,
}

impl Notices {
    fn push(&self, notice: OwnerNotice) {
        let mut waiting = self.waiting.lock();
        if waiting.len() >= NOTICES_MAX {
            error!("dropped a connection report from a broker: the report queue is full");
            return;
        }
        waiting.push(notice);
    }

    /// While this is set, [`GroupHandle::tell_later`] does not wake the task.
    pub(super) fn set_commit_scheduled(&self, is_scheduled: bool) {
        self.is_commit_scheduled.store(is_scheduled, Ordering::SeqCst);
    }

    /// All reports that wait.
    pub(super) fn take_now(&self) -> Vec<OwnerNotice> {
        std::mem::take(&mut *self.waiting.lock())
    }

    /// All reports that wait, at least one. Cancel-safe.
    pub(super) async fn take(&self) -> Vec<OwnerNotice> {
        loop {
            let waiting = self.take_now();
            if !waiting.is_empty() {
                return waiting;
            }
            self.arrived.notified().await;
        }
    }
}

/// The receiving end, for the task.
pub(super) struct Inbox {
    pub(super) release: Release,
    pub(super) requests: mpsc::Receiver<Request>,
    pub(super) notices: Arc<Notices>,
    /// Completes when the group is to stop; an error means that its handle is gone.
    pub(super) stop: oneshot::Receiver<oneshot::Sender<()>>,
    has_ended: Arc<AtomicBool>,
}

impl Drop for Inbox {
    fn drop(&mut self) {
        self.has_ended.store(true, Ordering::Release);
    }
}

/// The sending end. The task stops when the last copy is dropped.
#[derive(Clone)]
pub(crate) struct GroupHandle {
    pub(crate) release: Release,
    requests: mpsc::Sender<Request>,
    notices: Arc<Notices>,
    stop: Arc<Mutex<Option<oneshot::Sender<oneshot::Sender<()>>>>>,
    has_ended: Arc<AtomicBool>,
}

pub(super) fn open() -> (GroupHandle, Inbox) {
    let (requests, requests_here) = mpsc::channel(REQUESTS_MAX);
    let (stop, stop_here) = oneshot::channel();
    let notices = Arc::new(Notices::default());
    let has_ended = Arc::new(AtomicBool::new(false));
    let release = Release::default();
    let inbox = Inbox {
        release: release.clone(),
        requests: requests_here,
        notices: Arc::clone(&notices),
        stop: stop_here,
        has_ended: Arc::clone(&has_ended),
    };
    (GroupHandle { release, requests, notices, stop: Arc::new(Mutex::new(Some(stop))), has_ended }, inbox)
}

impl GroupHandle {
    /// Sends a request to the task; waits for room. `Err` when the task has ended.
    pub(crate) async fn ask(&self, request: Request) -> Result<(), ()> {
        self.requests.send(request).await.map_err(drop)
    }

    /// Reports to the task, in order with everything that was reported here.
    pub(crate) fn tell(&self, notice: OwnerNotice) {
        self.notices.push(notice);
        self.notices.arrived.notify_one();
    }

    /// As [`Self::tell`], but the report may wait until the task has other work.
    pub(crate) fn tell_later(&self, notice: OwnerNotice) {
        self.notices.push(notice);
        if !self.notices.is_commit_scheduled.load(Ordering::SeqCst) {
            self.notices.arrived.notify_one();
        }
    }

    /// Stops the task. It answers when it has stopped, or at once if it had ended before.
    pub(crate) fn stop(&self, stopped: oneshot::Sender<()>) {
        let stop = self.stop.lock().take();
        let unsent = match stop {
            Some(stop) => stop.send(stopped).err(),
            None => Some(stopped),
        };
        // The receiver may have been dropped.
        unsent.map(|stopped| stopped.send(()));
    }

    /// Whether the task is over.
    pub(crate) fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Acquire)
    }
}
