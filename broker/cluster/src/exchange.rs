//! Routes between brokers: announces this broker's, applies those of the peers, and has each SUBACK wait until its
//! routes are known (its gate).
//!
//! A peer gets a snapshot when its link comes up and deltas after it. It acknowledges each, verifies the digest that
//! each carries, and asks for a snapshot if something does not match. Durable routes belong to their partition: they
//! stay when the peer goes, and an owner with a higher epoch replaces them.

mod mirror;
mod own;
mod peers;
#[cfg(test)]
mod tests;

use super::peer::link::Link;
use super::wire::WireError;
use super::wire::routes::{RouteAck, RouteDelta, RouteSnapshot};
use futures::future::BoxFuture;
use own::Delta;
use parking_lot::Mutex;
use peers::{Heard, Peers};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tidemill_cluster_api::{ClusterView, DurableGate, GateClosed, GroupOwner, LocalBroker, RouteExchange};
use tidemill_core::member::{Member, MemberId, OwnerEpoch};
use tidemill_core::partition::{Partition, PartitionGroup, Partitioning};
use tidemill_core::routes::{LiveChanges, LiveRoute};
use tidemill_core::topic::TopicFilter;
use tokio::sync::watch;
use tokio::time::timeout;

/// The gate of a live route waits this long for reachable peers.
pub const LIVE_GATE: Duration = Duration::from_millis(200);

/// How often gates were not passed and routes did not match; for metrics.
#[derive(Debug, Default)]
pub struct GateCounts {
    /// Live gates that were given up after 200 ms.
    pub live_timeouts: AtomicU64,
    /// Durable gates that were not passed.
    pub durable_closed: AtomicU64,
    /// Snapshots that were requested because routes did not match.
    pub divergences: AtomicU64,
}

struct State {
    own: own::OwnRoutes,
    peers: Peers,
    heard: Heard,
    broker: Option<Arc<dyn LocalBroker>>,
}

/// The routes of all brokers, as announced by this one and received from the others. Cheap to clone.
#[derive(Clone)]
pub struct Exchange {
    inner: Arc<Inner>,
}

struct Inner {
    state: Mutex<State>,
    view: watch::Receiver<Arc<ClusterView>>,
    /// Changes whenever a gate may have become passable.
    progress: watch::Sender<u64>,
    ready: watch::Sender<bool>,
    durable_gate: DurableGate,
    /// Whether an acknowledgement may wait for a data frame. Lets the message path skip the lock.
    acks_wait: AtomicBool,
    counts: GateCounts,
}

impl Exchange {
    #[must_use]
    pub fn new(
        partitioning: Partitioning,
        view: watch::Receiver<Arc<ClusterView>>,
        durable_gate: DurableGate,
    ) -> Self {
        let state = State {
            own: own::OwnRoutes::default(),
            peers: Peers::default(),
            heard: Heard::new(partitioning),
            broker: None,
        };
        let inner = Inner {
            state: Mutex::new(state),
            view,
            progress: watch::Sender::new(0),
            ready: watch::Sender::new(false),
            durable_gate,
            acks_wait: AtomicBool::new(false),
            counts: GateCounts::default(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Sets the broker that applies the routes. Must come before every other call.
    pub fn start(&self, broker: Arc<dyn LocalBroker>) {
        self.inner.state.lock().broker = Some(broker);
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

    /// Whether all routes of this incarnation have arrived once.
    #[must_use]
    pub fn has_routes_of(&self, member: &Member) -> bool {
        self.inner.state.lock().peers.is_complete(member)
    }

    /// For each peer that `view` omits: the live routes of this broker that it has not acknowledged, if there are any.
    #[must_use]
    pub fn routes_unknown_to_former_members(&self, view: &ClusterView) -> BTreeMap<Member, Vec<LiveRoute>> {
        let state = self.inner.state.lock();
        let unknown = |member: Member| {
            let routes = state.own.live_since(state.peers.acknowledged(&member));
            (!routes.is_empty()).then_some((member, routes))
        };
        state.peers.gone(view).into_iter().filter_map(unknown).collect()
    }

    /// A link is up: the peer gets a snapshot.
    pub fn link_up(&self, link: &Arc<Link>) {
        let mut state = self.inner.state.lock();
        let state = &mut *state;
        // While the link was down, SUBACK did not wait for this peer.
        let was_linked = state.peers.was_linked(link.peer());
        let missed = was_linked.then(|| state.own.live_since(state.peers.acknowledged(link.peer())));
        state.peers.start(link);
        peers::send_snapshot(&state.own, link);
        if let (Some(missed), Some(broker)) = (missed.filter(|missed| !missed.is_empty()), &state.broker) {
            broker.handle_late_routes(&link.peer().id, &missed);
        }
    }

    /// A link is down: live gates do not wait for its peer any more.
    pub fn link_down(&self, link: &Arc<Link>) {
        self.inner.state.lock().peers.stop(link);
        self.inner.advance();
    }

    /// Removes the live routes of members that are gone from the view. Returns those members.
    pub fn follow(&self, view: &ClusterView) -> Vec<Member> {
        let mut state = self.inner.state.lock();
        let gone = state.peers.retain(view);
        if let Some(broker) = &state.broker {
            gone.iter().for_each(|member| broker.set_live_routes(&member.id, &[]));
            state.forget_routes_of_strangers(view, &**broker);
        }
        self.inner.judge_readiness(&state, view);
        drop(state);
        self.inner.advance();
        gone
    }

    /// Handles a part of a peer's snapshot.
    ///
    /// # Errors
    ///
    /// [`WireError`]; the link must be broken.
    pub fn handle_snapshot(&self, link: &Arc<Link>, part: RouteSnapshot) -> Result<(), WireError> {
        self.handle_routes(link, |mirror| mirror.handle_snapshot(part))
    }

    /// Handles a part of a peer's delta.
    ///
    /// # Errors
    ///
    /// [`WireError`]; the link must be broken.
    pub fn handle_delta(&self, link: &Arc<Link>, part: RouteDelta) -> Result<(), WireError> {
        self.handle_routes(link, |mirror| mirror.handle_delta(part))
    }

    fn handle_routes(
        &self,
        link: &Arc<Link>,
        handle: impl FnOnce(&mut mirror::Mirror) -> Result<mirror::Outcome, WireError>,
    ) -> Result<(), WireError> {
        let mut state = self.inner.state.lock();
        let state = &mut *state;
        let Some(peer) = state.peers.over(link) else { return Ok(()) };
        let outcome = handle(&mut peer.mirror)?;
        let sequence = match outcome {
            mirror::Outcome::Nothing => return Ok(()),
            mirror::Outcome::Diverged => {
                self.inner.counts.divergences.fetch_add(1, Ordering::Relaxed);
                tracing::warn!(
                    member = %link.peer().id,
                    "route digest mismatch for a peer; requesting a snapshot"
                );
                None
            }
            mirror::Outcome::Replaced(all) => {
                state.heard.replace(&link.peer().id, &all, state.broker.as_deref());
                peer.mirror.sequence()
            }
            mirror::Outcome::Changed(delta) => {
                state.heard.change(&link.peer().id, &delta, state.broker.as_deref());
                peer.mirror.sequence()
            }
        };
        peers::send_ack(link, sequence);
        let view = self.inner.view.borrow().clone();
        self.inner.judge_readiness(state, &view);
        Ok(())
    }

    /// Handles a peer's acknowledgement of this broker's routes, or its request for all of them.
    pub fn handle_ack(&self, link: &Arc<Link>, ack: RouteAck) {
        let mut state = self.inner.state.lock();
        let state = &mut *state;
        let Some(peer) = state.peers.over(link) else { return };
        if ack.wants_snapshot {
            peers::send_snapshot(&state.own, link);
            return;
        }
        // Set before checking which frames were handled: whoever handles the next one then sees it.
        self.inner.acks_wait.store(true, Ordering::SeqCst);
        if peer.acknowledge(ack, link.data_received()) {
            self.inner.advance();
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
        drop(state);
        if advanced {
            self.inner.advance();
        }
    }

    /// Sends a change to all linked peers.
    fn tell(state: &mut State, delta: &Delta) {
        if delta.is_empty() {
            return;
        }
        state.heard.change_own(delta, state.broker.as_deref());
        for link in state.peers.links() {
            peers::send_delta(&state.own, delta, &link);
        }
    }
}

impl State {
    /// An owner to which this broker was never linked may have granted subscriptions without telling it: until its routes
    /// arrive, its partitions get every publish above QoS 0.
    fn forget_routes_of_strangers(&self, view: &ClusterView, broker: &dyn LocalBroker) {
        for (group, owner) in (0..).map(PartitionGroup).zip(&view.owners) {
            let is_stranger = |owner: &GroupOwner| {
                let info = view.members.get(&owner.member.id);
                info.is_some_and(|info| info.member == owner.member)
                    && owner.member != view.own
                    && !self.peers.is_complete(&owner.member)
            };
            if owner.as_ref().is_some_and(is_stranger) {
                self.heard
                    .partitions_of(group)
                    .for_each(|partition| broker.forget_partition_routes(partition));
            }
        }
    }
}

impl Inner {
    fn advance(&self) {
        self.progress.send_modify(|count| *count += 1);
    }

    fn judge_readiness(&self, state: &State, view: &ClusterView) {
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

    /// Waits until `missing` is empty.
    async fn wait(&self, missing: impl Fn(&Self) -> Vec<MemberId>) {
        let mut progress = self.progress.subscribe();
        loop {
            progress.borrow_and_update();
            if missing(self).is_empty() || progress.changed().await.is_err() {
                return;
            }
        }
    }

    /// Those of `members` that are linked and have not acknowledged `sequence`.
    fn reachable_without(&self, members: &[Member], sequence: u64) -> Vec<MemberId> {
        let state = self.state.lock();
        let waits =
            |member: &&Member| state.peers.is_linked(member) && state.peers.acknowledged(member) < sequence;
        members.iter().filter(waits).map(|member| member.id.clone()).collect()
    }

    /// Those of `members` that are still members and have not acknowledged `sequence`. Who has joined and was never linked
    /// does not serve, and appends to every partition of this broker; so a broker that cannot be linked holds up nobody.
    fn members_without(&self, members: &[Member], sequence: u64) -> Vec<MemberId> {
        let view = self.view.borrow().clone();
        let state = self.state.lock();
        let waits = |member: &&Member| {
            let info = view.members.get(&member.id).filter(|info| info.member == **member);
            info.is_some_and(|info| info.serving || state.peers.was_linked(member))
                && state.peers.acknowledged(member) < sequence
        };
        members.iter().filter(waits).map(|member| member.id.clone()).collect()
    }
}

impl RouteExchange for Exchange {
    fn announce_live(&self, changes: LiveChanges) -> BoxFuture<'static, ()> {
        let mut state = self.inner.state.lock();
        let announcement = state.own.change_live(changes);
        Self::tell(&mut state, &announcement.delta);
        let linked: Vec<Member> = state.peers.links().iter().map(|link| link.peer().clone()).collect();
        drop(state);
        let inner = Arc::clone(&self.inner);
        let sequence = announcement.known_at;
        Box::pin(async move {
            let passed = inner.wait(|inner| inner.reachable_without(&linked, sequence));
            if timeout(LIVE_GATE, passed).await.is_err() {
                inner.counts.live_timeouts.fetch_add(1, Ordering::Relaxed);
            }
        })
    }

    fn announce_durable(
        &self,
        partition: Partition,
        filters: Vec<TopicFilter>,
    ) -> BoxFuture<'static, Result<(), GateClosed>> {
        let mut state = self.inner.state.lock();
        let announcement = state.own.add_durable(partition, filters);
        let view = self.inner.view.borrow().clone();
        let Some(announcement) = announcement else {
            // The group was released in the meantime: this broker no longer speaks for the partition.
            let closed = GateClosed { missing: vec![view.own.id.clone()] };
            return Box::pin(async move { Err(closed) });
        };
        Self::tell(&mut state, &announcement.delta);
        drop(state);
        let members: Vec<Member> = view
            .members
            .values()
            .filter(|info| info.member.id != view.own.id)
            .map(|info| info.member.clone())
            .collect();
        let inner = Arc::clone(&self.inner);
        let sequence = announcement.known_at;
        let bound = (inner.durable_gate)(&view);
        Box::pin(async move {
            let passed = inner.wait(|inner| inner.members_without(&members, sequence));
            if timeout(bound, passed).await.is_ok() {
                return Ok(());
            }
            inner.counts.durable_closed.fetch_add(1, Ordering::Relaxed);
            Err(GateClosed { missing: inner.members_without(&members, sequence) })
        })
    }

    fn withdraw_durable(&self, partition: Partition, filters: Vec<TopicFilter>) {
        let mut state = self.inner.state.lock();
        let delta = state.own.remove_durable(partition, filters);
        Self::tell(&mut state, &delta);
    }

    fn durable_gate(&self) -> Duration {
        (self.inner.durable_gate)(&self.inner.view.borrow())
    }

    fn set_partition_routes(&self, partition: Partition, epoch: OwnerEpoch, filters: Vec<TopicFilter>) {
        let mut state = self.inner.state.lock();
        let delta = state.own.set_partition(partition, epoch, filters);
        Self::tell(&mut state, &delta);
    }

    fn release_partition(&self, partition: Partition) {
        let mut state = self.inner.state.lock();
        if let Some(delta) = state.own.release_partition(partition) {
            Self::tell(&mut state, &delta);
        }
    }
}
