//! Routes between brokers: announces this broker's, applies those of the peers, and has each SUBACK wait until its
//! routes are known (its gate).
//!
//! A peer gets a snapshot when its link comes up and deltas after it. It acknowledges each, verifies the digest that
//! each carries, and asks for a snapshot if something does not match. Durable routes belong to their partition: they
//! stay when the peer goes, and an owner with a higher epoch replaces them.
//!
//! The work that grows with the number of routes runs in tasks of its own, in slices: [`sender`] for each link,
//! [`receiver`] for each member, and one task for this broker's own durable routes. The lock of the state is held for at
//! most one slice, or for the routes of one client.

mod apply;
mod frames;
mod gates;
mod joining;
mod mirror;
mod own;
mod peers;
mod receiver;
mod sender;
mod slices;
mod snapshot;
#[cfg(test)]
mod tests;

use super::peer::link::Link;
use super::wire::WireError;
use super::wire::routes::{RouteAck, RouteDelta, RouteSnapshot};
use apply::DurableRoutes;
use futures::FutureExt;
use futures::future::BoxFuture;
use gates::{GateKey, Gates};
use own::{Change, Delta, OwnRoutes, Replacement};
use parking_lot::Mutex;
use peers::Peers;
use receiver::{Inbox, Input, Receiver};
use sender::Sender;
use slices::Slices;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tidemill_cluster_api::{ClusterView, DurableGate, GateClosed, GroupOwner, LocalBroker, RouteExchange};
use tidemill_core::member::{Member, MemberId, OwnerEpoch};
use tidemill_core::partition::{Partition, PartitionGroup, Partitioning};
use tidemill_core::routes::AwaitedBrokers;
use tidemill_core::routes::{LiveChanges, LiveRoute};
use tidemill_core::topic::TopicFilter;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// A live gate that takes longer is counted.
const SLOW_GATE: Duration = Duration::from_millis(200);

/// How often gates were not passed and routes did not match; for metrics.
#[derive(Debug, Default)]
pub struct GateCounts {
    /// Live gates that took more than 200 ms.
    pub slow_live: AtomicU64,
    /// Durable gates that were not passed.
    pub durable_closed: AtomicU64,
    /// Snapshots that were requested because routes did not match.
    pub divergences: AtomicU64,
}

#[derive(Default)]
struct State {
    own: OwnRoutes,
    /// Changes of this broker's durable routes that are not completely in its routing table. Each addition belongs to a
    /// waiting request and each removal to an existing route, which limits their number.
    unapplied: VecDeque<Arc<Change>>,
    peers: Peers,
    /// One for each running [`Receiver`].
    inboxes: BTreeMap<MemberId, Arc<Inbox>>,
    /// One for each [`GateKind`].
    gates: [Gates; 3],
    /// Tasks that [`Exchange::run`] has yet to start: at most two for each link.
    new_senders: Vec<Sender>,
    new_receivers: Vec<Receiver>,
}

#[derive(Debug, Clone, Copy)]
enum GateKind {
    Live,
    /// For durable routes that only the linked peers must have.
    Linked,
    Durable,
}

/// The routes of all brokers, as announced by this one and received from the others. Cheap to clone.
#[derive(Clone)]
pub struct Exchange {
    inner: Arc<Inner>,
}

struct Inner {
    state: Mutex<State>,
    view: watch::Receiver<Arc<ClusterView>>,
    partitioning: Partitioning,
    broker: OnceLock<Arc<dyn LocalBroker>>,
    durable: DurableRoutes,
    has_new_tasks: Notify,
    has_unapplied: Notify,
    ready: watch::Sender<bool>,
    durable_gate: DurableGate,
    /// Whether an acknowledgement may wait for a data frame. Lets the message path skip the lock.
    acks_wait: AtomicBool,
    is_standalone: AtomicBool,
    counts: GateCounts,
}

impl Exchange {
    #[must_use]
    pub fn new(
        partitioning: Partitioning,
        view: watch::Receiver<Arc<ClusterView>>,
        durable_gate: DurableGate,
    ) -> Self {
        let inner = Inner {
            state: Mutex::default(),
            view,
            partitioning,
            broker: OnceLock::new(),
            durable: DurableRoutes::new(partitioning),
            has_new_tasks: Notify::new(),
            has_unapplied: Notify::new(),
            ready: watch::Sender::new(false),
            durable_gate,
            acks_wait: AtomicBool::new(false),
            is_standalone: AtomicBool::new(false),
            counts: GateCounts::default(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Sets the broker that applies the routes. Must come before every other call.
    pub fn start(&self, broker: Arc<dyn LocalBroker>) {
        self.inner.broker.get_or_init(|| broker);
    }

    /// Applies this broker's durable routes before the announcing call returns. A standalone broker needs that, because
    /// a shared subscription switches from memory to its queue directly after the announcement. Only for a broker that
    /// never has a link, and before the first announcement.
    pub fn set_standalone(&self) {
        self.inner.is_standalone.store(true, Ordering::Release);
    }

    /// Sends and applies routes until `stop`.
    pub async fn run(self, stop: CancellationToken) {
        let mut tasks = JoinSet::new();
        tasks.spawn(Arc::clone(&self.inner).apply_own());
        loop {
            tokio::select! {
                () = stop.cancelled() => return tasks.shutdown().await,
                () = self.inner.has_new_tasks.notified() => {
                    let mut state = self.inner.state.lock();
                    for sender in state.new_senders.drain(..) {
                        tasks.spawn(sender.run(Arc::clone(&self.inner)));
                    }
                    for receiver in state.new_receivers.drain(..) {
                        tasks.spawn(receiver.run(Arc::clone(&self.inner)));
                    }
                }
                Some(ended) = tasks.join_next() => if let Err(error) = ended && error.is_panic() {
                    std::panic::resume_unwind(error.into_panic());
                },
            }
        }
    }

    /// Whether this incarnation and this broker have each had all routes of the other once.
    #[must_use]
    pub fn has_exchanged_with(&self, member: &Member) -> bool {
        self.inner.state.lock().peers.has_exchanged(member)
    }

    /// For each peer that `view` omits and that may have had clients: the live routes of this broker that it has not
    /// acknowledged.
    #[must_use]
    pub fn routes_unknown_to_former_members(&self, view: &ClusterView) -> BTreeMap<Member, Vec<LiveRoute>> {
        let gone = self.inner.state.lock().peers.gone(view);
        let unknown = |member: Member| {
            let state = self.inner.state.lock();
            let acknowledged =
                state.peers.may_have_clients(&member).then(|| state.peers.acknowledged(&member));
            drop(state);
            Some((member, self.inner.live_since(acknowledged?)))
        };
        gone.into_iter().filter_map(unknown).collect()
    }

    /// Whether the routes of all members that serve or own a group have arrived. Until then the broker is not ready. It
    /// stays so: a link that breaks later, or a slow peer, makes nobody unready.
    #[must_use]
    pub fn has_all_routes(&self) -> watch::Receiver<bool> {
        self.inner.ready.subscribe()
    }

    #[must_use]
    pub fn digest(&self) -> u128 {
        self.inner.state.lock().own.digest()
    }

    #[must_use]
    pub fn counts(&self) -> &GateCounts {
        &self.inner.counts
    }

    /// A link is up: the peer gets a snapshot.
    pub fn link_up(&self, link: &Arc<Link>) {
        let mut state = self.inner.state.lock();
        let sender = state.peers.start(link, &self.inner.view.borrow());
        state.new_senders.push(sender);
        self.inner.has_new_tasks.notify_one();
    }

    /// A link is down: live gates do not wait for its peer any more.
    pub fn link_down(&self, link: &Arc<Link>) {
        let mut state = self.inner.state.lock();
        state.peers.stop(link);
        self.inner.open_gates(&mut state);
    }

    /// Starts to remove the live routes of members that are gone from the view. Returns those members.
    pub fn follow(&self, view: &ClusterView) -> Vec<Member> {
        let mut state = self.inner.state.lock();
        let gone = state.peers.retain(view);
        for inbox in gone.iter().filter_map(|member| state.inboxes.get(&member.id)) {
            // Only frames can exceed the limit of the inbox.
            let _ = inbox.push(Input::Left);
        }
        self.inner.forget_routes_of_strangers(&state, view);
        self.inner.update_readiness(&state, view);
        self.inner.open_gates(&mut state);
        gone
    }

    /// Queues a part of a peer's snapshot.
    ///
    /// # Errors
    ///
    /// [`WireError`]; the link must be broken.
    pub fn handle_snapshot(&self, link: &Arc<Link>, part: RouteSnapshot) -> Result<(), WireError> {
        self.queue(link, Input::Snapshot(Arc::clone(link), part))
    }

    /// Queues a part of a peer's delta.
    ///
    /// # Errors
    ///
    /// [`WireError`]; the link must be broken.
    pub fn handle_delta(&self, link: &Arc<Link>, part: RouteDelta) -> Result<(), WireError> {
        self.queue(link, Input::Delta(Arc::clone(link), part))
    }

    fn queue(&self, link: &Arc<Link>, input: Input) -> Result<(), WireError> {
        let mut state = self.inner.state.lock();
        if state.peers.over(link).is_none() {
            return Ok(());
        }
        let State { inboxes, new_receivers, .. } = &mut *state;
        let inbox = inboxes.entry(link.peer().id.clone()).or_insert_with_key(|member| {
            let inbox = Arc::<Inbox>::default();
            new_receivers.push(Receiver::new(member.clone(), Arc::clone(&inbox)));
            self.inner.has_new_tasks.notify_one();
            inbox
        });
        inbox.push(input)
    }

    /// Handles a peer's acknowledgement of this broker's routes, or its request for all of them.
    pub fn handle_ack(&self, link: &Arc<Link>, ack: RouteAck) {
        let mut state = self.inner.state.lock();
        let state = &mut *state;
        let Some(peer) = state.peers.over(link) else { return };
        if ack.wants_snapshot {
            return peer.request_snapshot();
        }
        // Set before checking which frames were handled: whoever handles the next one then sees it.
        self.inner.acks_wait.store(true, Ordering::SeqCst);
        if peer.acknowledge(ack, link.data_received()) {
            self.inner.open_gates(state);
        }
        self.inner.acks_wait.store(state.peers.acks_wait(), Ordering::SeqCst);
    }

    /// The peer's data frames up to `data_sequence` were handled: acknowledgements that name them count now.
    pub fn data_processed(&self, link: &Arc<Link>, data_sequence: u64) {
        if !self.inner.acks_wait.load(Ordering::SeqCst) {
            return;
        }
        let mut state = self.inner.state.lock();
        let advanced = state.peers.over(link).is_some_and(|peer| peer.count_acks(data_sequence));
        self.inner.acks_wait.store(state.peers.acks_wait(), Ordering::SeqCst);
        if advanced {
            self.inner.open_gates(&mut state);
        }
    }

    /// Queues the last change for all linked peers. Durable routes also go to this broker's own routing table; the
    /// router itself keeps its live ones.
    fn announce(&self, state: &mut State, delta: Delta) {
        if delta.is_empty() {
            return;
        }
        let change = Arc::new(state.own.stamp(delta));
        state.peers.send(&change);
        if self.inner.is_standalone.load(Ordering::Acquire) {
            let (inner, slices) = (&self.inner, &mut Slices::unlimited());
            let applying = inner.durable.apply(&change.delta.partitions, inner.broker(), slices);
            let replaced = tokio::task::unconstrained(applying).now_or_never();
            inner.mark_known(&replaced.expect("no other task locks a partition of a standalone broker"));
        } else if !change.delta.partitions.is_empty() {
            state.unapplied.push_back(change);
            self.inner.has_unapplied.notify_one();
        }
    }
}

impl State {
    fn gates(&mut self, kind: GateKind) -> &mut Gates {
        &mut self.gates[kind as usize]
    }

    /// The peers that durable gates wait for, each with the sequence that it has acknowledged. A member that does not
    /// serve is left out until it has this broker's routes, so a broker that cannot join delays no SUBACK.
    fn awaited<'a>(&'a self, view: &'a ClusterView) -> impl Iterator<Item = (&'a MemberId, u64)> {
        let peers = view.members.values().filter(|info| info.member.id != view.own.id);
        let awaited = peers.filter(|info| info.serving || self.peers.may_have_clients(&info.member));
        awaited.map(|info| (&info.member.id, self.peers.acknowledged(&info.member)))
    }
}

impl snapshot::Source for Inner {
    fn read<T>(&self, read: impl FnOnce(&OwnRoutes) -> T) -> T {
        read(&self.state.lock().own)
    }
}

impl Inner {
    fn broker(&self) -> &dyn LocalBroker {
        &**self.broker.get().expect("the exchange is started before every other call")
    }

    /// Applies this broker's durable routes to its routing table, in order.
    async fn apply_own(self: Arc<Self>) {
        let mut slices = Slices::default();
        loop {
            let next = self.state.lock().unapplied.front().cloned();
            let Some(change) = next else {
                self.has_unapplied.notified().await;
                continue;
            };
            self.mark_known(&self.durable.apply(&change.delta.partitions, self.broker(), &mut slices).await);
            let mut state = self.state.lock();
            state.unapplied.pop_front();
            self.open_gates(&mut state);
        }
    }

    /// The live routes that were announced after `sequence`. Takes the lock once for each slice.
    fn live_since(&self, sequence: u64) -> Vec<LiveRoute> {
        let (mut routes, mut last) = (Vec::new(), None);
        if self.state.lock().own.sequence() <= sequence {
            return routes;
        }
        loop {
            let slice = self.state.lock().own.live_after(last.as_ref());
            let Some((route, _)) = slice.last() else { return routes };
            last = Some(route.clone());
            routes.extend(
                slice.into_iter().filter(|(_, known_at)| *known_at > sequence).map(|(route, _)| route),
            );
        }
    }

    fn mark_known(&self, partitions: &[Partition]) {
        partitions.iter().for_each(|partition| self.broker().mark_partition_known(*partition));
    }

    /// The last slice of a snapshot from `link` is applied.
    fn handle_snapshot_applied(&self, link: &Arc<Link>, partitions: &[Partition]) {
        // Both happen under the lock. Until the peer is complete, `forget_routes_of_strangers` would undo the mark.
        let mut state = self.state.lock();
        self.mark_known(partitions);
        state.peers.complete(link);
        let view = self.view.borrow().clone();
        self.update_readiness(&state, &view);
    }

    /// An owner to which this broker was never linked may have granted subscriptions without telling it: until its routes
    /// arrive, its partitions get every publish above QoS 0.
    fn forget_routes_of_strangers(&self, state: &State, view: &ClusterView) {
        for (group, owner) in (0..).map(PartitionGroup).zip(&view.owners) {
            let is_stranger = |owner: &GroupOwner| {
                let info = view.members.get(&owner.member.id);
                info.is_some_and(|info| info.member == owner.member)
                    && owner.member != view.own
                    && !state.peers.is_complete(&owner.member)
            };
            if owner.as_ref().is_some_and(is_stranger) {
                self.partitioning
                    .partitions_of(group)
                    .for_each(|partition| self.broker().forget_partition_routes(partition));
            }
        }
    }

    fn update_readiness(&self, state: &State, view: &ClusterView) {
        let owners: BTreeSet<&Member> = view.owners.iter().flatten().map(|owner| &owner.member).collect();
        let is_ready = view.own_epoch.0 > 0
            && view.members.contains_key(&view.own.id)
            && view
                .members
                .values()
                .filter(|info| info.member != view.own && (info.serving || owners.contains(&info.member)))
                .all(|info| state.peers.is_complete(&info.member));
        self.ready.send_if_modified(|ready| is_ready && !std::mem::replace(ready, true));
    }

    /// The highest sequence whose gates are open.
    fn confirmed(&self, state: &State, kind: GateKind) -> u64 {
        let applied = state.unapplied.front().map_or(u64::MAX, |change| change.sequence - 1);
        match kind {
            GateKind::Live => state.peers.acknowledged_by_linked(),
            GateKind::Linked => state.peers.acknowledged_by_linked().min(applied),
            GateKind::Durable => {
                let view = self.view.borrow().clone();
                state.awaited(&view).map(|(_, acknowledged)| acknowledged).fold(applied, u64::min)
            }
        }
    }

    fn open_gates(&self, state: &mut State) {
        for kind in [GateKind::Live, GateKind::Linked, GateKind::Durable] {
            if !state.gates(kind).is_empty() {
                let confirmed = self.confirmed(state, kind);
                state.gates(kind).open_up_to(confirmed);
            }
        }
    }

    /// Waits until the routes up to `sequence` are confirmed. Cancel-safe.
    async fn pass_gate(&self, kind: GateKind, sequence: u64) {
        let (key, opened) = {
            let mut state = self.state.lock();
            if self.confirmed(&state, kind) >= sequence {
                return;
            }
            state.gates(kind).add(sequence)
        };
        let _waiting = WaitingGate { inner: self, kind, key };
        // The sender stays in the state until it has sent.
        let _ = opened.await;
    }

    /// The brokers that a durable gate for `sequence` waits for. This broker is listed if no peer is missing.
    fn missing(&self, sequence: u64) -> Vec<MemberId> {
        let view = self.view.borrow().clone();
        let state = self.state.lock();
        let behind = state.awaited(&view).filter(|(_, acknowledged)| *acknowledged < sequence);
        let missing: Vec<_> = behind.map(|(member, _)| member.clone()).collect();
        if missing.is_empty() { vec![view.own.id.clone()] } else { missing }
    }
}

/// Removes a gate when its request stops waiting.
struct WaitingGate<'a> {
    inner: &'a Inner,
    kind: GateKind,
    key: GateKey,
}

impl Drop for WaitingGate<'_> {
    fn drop(&mut self) {
        self.inner.state.lock().gates(self.kind).remove(self.key);
    }
}

impl RouteExchange for Exchange {
    fn announce_live(&self, changes: LiveChanges) -> BoxFuture<'static, ()> {
        let mut state = self.inner.state.lock();
        let announcement = state.own.change_live(changes);
        self.announce(&mut state, announcement.delta);
        drop(state);
        let (inner, sequence) = (Arc::clone(&self.inner), announcement.known_at);
        Box::pin(async move {
            let mut gate = std::pin::pin!(inner.pass_gate(GateKind::Live, sequence));
            if timeout(SLOW_GATE, &mut gate).await.is_err() {
                inner.counts.slow_live.fetch_add(1, Ordering::Relaxed);
                gate.await;
            }
        })
    }

    fn announce_durable(
        &self,
        partition: Partition,
        filters: Vec<TopicFilter>,
        awaited: AwaitedBrokers,
    ) -> BoxFuture<'static, Result<(), GateClosed>> {
        let mut state = self.inner.state.lock();
        let announcement = state.own.add_durable(partition, filters);
        let view = self.inner.view.borrow().clone();
        let Some(announcement) = announcement else {
            // The group was released in the meantime: this broker no longer speaks for the partition.
            let closed = GateClosed { missing: vec![view.own.id.clone()] };
            return Box::pin(async move { Err(closed) });
        };
        self.announce(&mut state, announcement.delta);
        drop(state);
        let (inner, sequence) = (Arc::clone(&self.inner), announcement.known_at);
        let bound = (inner.durable_gate)(&view);
        let kind = if awaited == AwaitedBrokers::All { GateKind::Durable } else { GateKind::Linked };
        Box::pin(async move {
            if timeout(bound, inner.pass_gate(kind, sequence)).await.is_ok() {
                return Ok(());
            }
            inner.counts.durable_closed.fetch_add(1, Ordering::Relaxed);
            Err(GateClosed { missing: inner.missing(sequence) })
        })
    }

    fn withdraw_durable(&self, partition: Partition, filters: Vec<TopicFilter>) {
        let mut state = self.inner.state.lock();
        let delta = state.own.remove_durable(partition, filters);
        self.announce(&mut state, delta);
    }

    fn durable_gate(&self) -> Duration {
        (self.inner.durable_gate)(&self.inner.view.borrow())
    }

    fn set_partition_routes(&self, partition: Partition, epoch: OwnerEpoch, filters: Vec<TopicFilter>) {
        let routes = Replacement::new(partition, epoch, filters);
        let mut state = self.inner.state.lock();
        let (delta, former) = state.own.set_partition(routes);
        self.announce(&mut state, delta);
        drop(state);
        drop(former);
    }

    fn release_partition(&self, partition: Partition) {
        let mut state = self.inner.state.lock();
        let (delta, former) = state.own.release_partition(partition);
        self.announce(&mut state, delta);
        drop(state);
        drop(former);
    }
}
