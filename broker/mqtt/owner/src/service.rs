//! The interface of the owner. It passes each request to the task of its partition group, and returns the reply.

use super::fence_search::FenceSearch;
use super::group::{self, GroupHandle, ReplySender, Request};
use super::inspect::{Inspection, SEARCHES_MAX, Search};
use super::intent_search::IntentSearch;
use super::parts::OwnerParts;
use super::preparation::Preparations;
use super::refused::{Acceptance, RefusedPartition};
use futures::future::{BoxFuture, join_all, try_join_all};
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::hash::RandomState;
use std::sync::Arc;
use std::time::Duration;
use tidemill_cluster_api::GroupCommand;
use tidemill_cluster_api::OwnerSide;
use tidemill_core::attach::{OwnerError, OwnerNotice, OwnerReply, OwnerRequest, QueueId};
use tidemill_core::member::{MemberId, OwnerEpoch};
use tidemill_core::owner::Owner;
use tidemill_core::owner::status::{GroupStatus, SessionDetail, SessionQuery, SessionStatus};
use tidemill_core::partition::{Partition, PartitionGroup, QueueKind};
use tidemill_core::queue::partition::waiting::QueueStatus;
use tidemill_core::time::Now;
use tidemill_core::timeouts::OWNER_RESPONSE;
use tidemill_core::topic::TopicName;
use tidemill_store::state::{OpenError, StateEntry};
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tracing::{info, warn};

/// A slower partition group is omitted from the largest backlogs.
const BACKLOGS_WAIT: Duration = Duration::from_secs(1);
/// How long a handover waits for the next owner to prepare.
const PREPARE_WAIT: Duration = Duration::from_secs(10);
/// Requests to prepare that wait for [`OwnerService::run`]. Further requests wait at their senders.
const PREPARE_REQUESTS_MAX: usize = 64;

/// Asks to prepare a group. The sender is dropped when the group is prepared, or cannot be.
type PrepareRequest = (PartitionGroup, oneshot::Sender<()>);

/// Serves the partition groups that this broker owns. Cheap to share.
pub struct OwnerService {
    parts: Arc<OwnerParts>,
    intent_search: Arc<IntentSearch>,
    fence_search: Arc<FenceSearch>,
    groups: RwLock<BTreeMap<PartitionGroup, GroupHandle>>,
    preparations: Preparations,
    searches: Semaphore,
    prepare_sender: mpsc::Sender<PrepareRequest>,
    prepare_requests: tokio::sync::Mutex<mpsc::Receiver<PrepareRequest>>,
}

impl OwnerService {
    /// Starts without any group.
    #[must_use]
    pub fn new(parts: OwnerParts) -> Arc<Self> {
        let intent_search = Arc::new(IntentSearch::new(Arc::clone(&parts.log), parts.partitioning));
        let parts = Arc::new(parts);
        let (prepare_sender, prepare_requests) = mpsc::channel(PREPARE_REQUESTS_MAX);
        Arc::new(Self {
            preparations: Preparations::new(Arc::clone(&parts)),
            searches: Semaphore::new(SEARCHES_MAX),
            prepare_sender,
            prepare_requests: prepare_requests.into(),
            parts,
            intent_search,
            fence_search: Arc::default(),
            groups: RwLock::default(),
        })
    }

    /// Starts and stops groups as told, until `commands` closes; then stops all. A group that ended by itself (fenced,
    /// or this broker's membership is over) is gone until the next start.
    ///
    /// # Panics
    ///
    /// When the task of a group panicked: the process must end.
    pub async fn run(self: Arc<Self>, mut commands: mpsc::Receiver<GroupCommand>) {
        let mut tasks: JoinSet<PartitionGroup> = JoinSet::new();
        let mut preparing = JoinSet::new();
        let mut prepare_requests = self.prepare_requests.lock().await;
        let mut searching = std::pin::pin!(self.fence_search.run(&self.parts));
        loop {
            tokio::select! {
                () = &mut searching => break,
                command = commands.recv() => match command {
                    Some(GroupCommand::Start { group, epoch }) => self.start(group, epoch, &mut tasks),
                    Some(GroupCommand::Prepare { group, successor, ended }) => {
                        preparing.spawn(Arc::clone(&self).prepare_successor(group, successor, ended));
                    }
                    Some(GroupCommand::Stop { group, stopped }) => match self.handle(group) {
                        Some(handle) if handle.release.request() => {
                            preparing.spawn(Arc::clone(&self).stop_after_bridges(group, handle, stopped));
                        }
                        Some(_) | None => self.stop(group, stopped),
                    },
                    None => break,
                },
                Some(ended) = tasks.join_next() => self.end(ended),
                Some((group, ready)) = prepare_requests.recv() => {
                    let service = Arc::clone(&self);
                    preparing.spawn(async move { service.preparations.run(group, ready).await });
                }
                Some(ended) = preparing.join_next() => {
                    if let Some(panic) = ended.err().and_then(|error| error.try_into_panic().ok()) {
                        std::panic::resume_unwind(panic);
                    }
                }
            }
        }
        for handle in std::mem::take(&mut *self.groups.write()).into_values() {
            handle.stop(oneshot::channel().0);
        }
        while let Some(ended) = tasks.join_next().await {
            self.end(ended);
        }
    }

    /// Reads the state of `group` in advance, because its owner intends to hand it over to this broker. Completes when the
    /// group is prepared, or cannot be. It has no effect on the present owner.
    pub async fn prepare(self: Arc<Self>, group: PartitionGroup) {
        if !self.parts.partitioning.groups().any(|known| known == group) || self.handle(group).is_some() {
            return;
        }
        let (ready, is_ready) = oneshot::channel();
        if self.prepare_sender.send((group, ready)).await.is_ok() {
            // The sender is only ever dropped.
            let _ = is_ready.await;
        }
    }

    async fn prepare_successor(
        self: Arc<Self>,
        group: PartitionGroup,
        successor: MemberId,
        ended: oneshot::Sender<()>,
    ) {
        let preparing = self.parts.context.prepare_successor(successor.clone(), group);
        let responded = timeout(PREPARE_WAIT, preparing).await;
        drop(ended);
        let reason = match responded {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no response within {PREPARE_WAIT:?}"),
        };
        info!(group = group.0, %successor, reason, "the next owner did not prepare the handover");
    }

    fn start(&self, group: PartitionGroup, epoch: OwnerEpoch, tasks: &mut JoinSet<PartitionGroup>) {
        let (handle, runner) = group::prepare(
            Arc::clone(&self.parts),
            Arc::clone(&self.intent_search),
            Arc::clone(&self.fence_search),
            group,
            epoch,
        );
        // A group that is started again while it runs continues only under the new claim; fencing keeps the two apart.
        let former = self.groups.write().insert(group, handle);
        if let Some(former) = former {
            former.stop(oneshot::channel().0);
        }
        let prepared = self.preparations.take(group);
        tasks.spawn(async move {
            runner.run(prepared).await;
            group
        });
    }

    async fn stop_after_bridges(
        self: Arc<Self>,
        group: PartitionGroup,
        handle: GroupHandle,
        stopped: oneshot::Sender<()>,
    ) {
        if !handle.release.wait_for_guards().await {
            warn!(group = group.0, "timed out storing the positions of bridges; duplicates are possible");
        }
        // The group may have been started again.
        self.groups
            .write()
            .retain(|other, current| *other != group || !current.release.is_same(&handle.release));
        handle.stop(stopped);
    }

    fn stop(&self, group: PartitionGroup, stopped: oneshot::Sender<()>) {
        let handle = self.groups.write().remove(&group);
        match handle {
            Some(handle) => handle.stop(stopped),
            // Not served, so there is nothing to stop. The receiver may have been dropped.
            None => drop(stopped.send(())),
        }
    }

    fn end(&self, ended: Result<PartitionGroup, tokio::task::JoinError>) {
        match ended {
            Ok(group) => {
                let mut groups = self.groups.write();
                if groups.get(&group).is_some_and(GroupHandle::has_ended) {
                    groups.remove(&group);
                }
            }
            Err(error) => {
                if let Ok(panic) = error.try_into_panic() {
                    std::panic::resume_unwind(panic);
                }
            }
        }
    }

    /// The first persistent sessions that match `query`, of all groups that this broker owns, in the order of their
    /// client ids.
    ///
    /// # Errors
    ///
    /// [`OwnerError::Unavailable`] when a group does not serve its queues now, or not within 10 s.
    pub async fn list_sessions(&self, query: SessionQuery) -> Result<Vec<SessionStatus>, OwnerError> {
        self.list(query, Request::ListSessions, |session| &session.client_id).await
    }

    /// The same for shared subscriptions, in the order of their names.
    ///
    /// # Errors
    ///
    /// As [`Self::list_sessions`].
    pub async fn list_groups(&self, query: SessionQuery) -> Result<Vec<GroupStatus>, OwnerError> {
        self.list(query, Request::ListGroups, |group| &group.name).await
    }

    async fn list<T: Send + 'static>(
        &self,
        query: SessionQuery,
        request: fn(SessionQuery, ReplySender<Vec<T>>) -> Request,
        name: fn(&T) -> &str,
    ) -> Result<Vec<T>, OwnerError> {
        let handles: Vec<GroupHandle> = self.groups.read().values().cloned().collect();
        let ask =
            |handle| Self::ask_group(Some(handle), OWNER_RESPONSE, |answer| request(query.clone(), answer));
        let mut listed: Vec<T> =
            try_join_all(handles.into_iter().map(ask)).await?.into_iter().flatten().collect();
        listed.sort_unstable_by(|one, other| name(one).cmp(name(other)));
        listed.truncate(query.limit);
        Ok(listed)
    }

    /// The persistent session of `client_id`; `None` when it has none, or another broker owns it.
    ///
    /// # Errors
    ///
    /// [`OwnerError::Unavailable`] when its group does not serve its queues now, or not within 10 s.
    pub async fn show_session(&self, client_id: &str) -> Result<Option<SessionDetail>, OwnerError> {
        let group = self.parts.partitioning.group_of_client(client_id);
        let Some(handle) = self.handle(group) else { return Ok(None) };
        let client_id = client_id.to_owned();
        Self::ask_group(Some(handle), OWNER_RESPONSE, |answer| Request::ShowSession(client_id, answer)).await
    }

    /// Finds the last message on `topic` in a queue. It can skip messages that were published before `from_ms`. Returns
    /// `None` if the queue does not exist.
    ///
    /// # Errors
    ///
    /// [`OwnerError::Unavailable`] if this broker does not serve the partition.
    pub async fn inspect(
        &self,
        partition: Partition,
        kind: QueueKind,
        name: &str,
        topic: &TopicName,
        from_ms: u64,
    ) -> Result<Option<Inspection>, OwnerError> {
        let handle = self.handle(self.parts.partitioning.group_of(partition));
        let request = |answer| Request::Snapshot(partition, kind, name.to_owned(), answer);
        let Some((queue, log)) = Self::ask_group(handle, OWNER_RESPONSE, request).await? else {
            return Ok(None);
        };
        let now_ms = self.parts.context.now_ms();
        let search = Search { log, permits: &self.searches, topic, now_ms };
        Ok(Some(search.run(queue, from_ms).await))
    }

    /// The `count` queues of each kind with the most waiting messages, largest first. Omits unavailable groups.
    pub async fn largest_backlogs(&self, count: usize) -> Vec<(QueueId, QueueStatus)> {
        let handles: Vec<GroupHandle> = self.groups.read().values().cloned().collect();
        let ask = |handle| {
            Self::ask_group(Some(handle), BACKLOGS_WAIT, |answer| Request::LargestBacklogs(count, answer))
        };
        let mut largest: Vec<_> =
            join_all(handles.into_iter().map(ask)).await.into_iter().flatten().flatten().collect();
        largest.sort_by_key(|(_, queue)| std::cmp::Reverse(queue.waiting.messages));
        let mut taken = BTreeMap::new();
        largest.retain(|(id, _)| *taken.entry(id.kind).and_modify(|taken| *taken += 1).or_insert(1) <= count);
        largest
    }

    /// Calls `visit` in the task of each group. A group that is loading or does not answer within `wait` gives an error.
    pub async fn visit<T: Send + 'static>(
        &self,
        wait: Duration,
        visit: impl FnOnce(&mut Owner<RandomState>, Now) -> T + Clone + Send + 'static,
    ) -> Vec<Result<T, OwnerError>> {
        let handles: Vec<GroupHandle> = self.groups.read().values().cloned().collect();
        let ask = move |handle| {
            let visit = visit.clone();
            Self::ask_group(Some(handle), wait, |answer| {
                Request::Visit(Box::new(move |owner, now| {
                    let is_loaded = owner.partitions().next().is_some();
                    drop(answer.send(is_loaded.then(|| visit(owner, now)).ok_or(OwnerError::Unavailable)));
                }))
            })
        };
        join_all(handles.into_iter().map(ask)).await
    }

    /// The number of waiting messages in the queues of this broker. Omits groups that do not answer within `wait`.
    pub async fn backlog(&self, wait: Duration) -> u64 {
        let handles: Vec<GroupHandle> = self.groups.read().values().cloned().collect();
        let ask = |handle| Self::ask_group(Some(handle), wait, Request::Backlog);
        join_all(handles.into_iter().map(ask)).await.into_iter().flatten().sum()
    }

    /// The partitions of this broker's groups whose queues are not served. Groups that do not answer now are left out.
    pub async fn refused_partitions(&self) -> Vec<RefusedPartition> {
        let handles: Vec<GroupHandle> = self.groups.read().values().cloned().collect();
        let asked = handles
            .into_iter()
            .map(|handle| Self::ask_group(Some(handle), OWNER_RESPONSE, Request::ListRefused));
        let mut refused: Vec<_> = join_all(asked).await.into_iter().flatten().flatten().collect();
        refused.sort_unstable_by_key(|refused| refused.partition);
        refused
    }

    /// Serves a refused partition again, without what it lost.
    ///
    /// # Errors
    ///
    /// [`OwnerError::Unavailable`] when this broker does not own its group, or the group is not open now.
    pub async fn accept_loss(&self, partition: Partition) -> Result<Acceptance, OwnerError> {
        let handle = self.handle(self.parts.partitioning.group_of(partition));
        Self::ask_group(handle, OWNER_RESPONSE, |answer| Request::AcceptLoss(partition, answer)).await
    }

    /// The state of `group` after one commit that started after this call. The caller sets the timeout.
    ///
    /// # Errors
    ///
    /// [`OpenError`] if this broker does not own the group, or the store is unavailable.
    pub async fn snapshot(&self, group: PartitionGroup) -> Result<Vec<StateEntry>, OpenError> {
        crate::backup::snapshot(self.handle(group), group.0).await
    }

    #[must_use]
    pub fn parts(&self) -> &OwnerParts {
        &self.parts
    }

    /// The groups that have been started and not stopped.
    #[must_use]
    pub fn started_groups(&self) -> Vec<PartitionGroup> {
        self.groups.read().keys().copied().collect()
    }

    fn handle(&self, group: PartitionGroup) -> Option<GroupHandle> {
        self.groups.read().get(&group).cloned()
    }

    fn wait_for(&self, request: &OwnerRequest) -> Duration {
        let gate = request.waits_for_routes().then(|| self.parts.route_exchange.durable_gate());
        gate.unwrap_or_default() + OWNER_RESPONSE
    }

    fn ask_group<T: Send + 'static>(
        handle: Option<GroupHandle>,
        wait: Duration,
        request: impl FnOnce(oneshot::Sender<Result<T, OwnerError>>) -> Request,
    ) -> BoxFuture<'static, Result<T, OwnerError>> {
        let (answer, answered) = oneshot::channel();
        let request = request(answer);
        Box::pin(async move {
            let handle = handle.ok_or(OwnerError::Unavailable)?;
            let asked = async {
                handle.ask(request).await.map_err(|()| OwnerError::Unavailable)?;
                answered.await.unwrap_or(Err(OwnerError::Unavailable))
            };
            timeout(wait, asked).await.unwrap_or(Err(OwnerError::Unavailable))
        })
    }
}

impl OwnerSide for OwnerService {
    fn ask(
        &self,
        group: PartitionGroup,
        request: OwnerRequest,
    ) -> BoxFuture<'static, Result<OwnerReply, OwnerError>> {
        let wait = self.wait_for(&request);
        Self::ask_group(self.handle(group), wait, |answer| Request::OfHost(request, answer))
    }

    fn tell(&self, group: PartitionGroup, notice: OwnerNotice) {
        if let Some(handle) = self.handle(group) {
            handle.tell(notice);
        }
    }

    fn tell_later(&self, group: PartitionGroup, notice: OwnerNotice) {
        if let Some(handle) = self.handle(group) {
            handle.tell_later(notice);
        }
    }
}
