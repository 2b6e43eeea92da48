//! Moves clients to other brokers: all of them before a shutdown, or the surplus after the members have changed.

mod rebalance;

use super::DataPath;
use prometheus::{IntCounter, IntCounterVec, Opts};
use std::sync::Arc;
use std::time::Duration;
use tidemill_cluster::node::ClusterNode;
use tidemill_cluster::peer::ClientLoad;
use tidemill_cluster_api::{ClusterView, Coordination};
use tidemill_contract::config::Drain;
use tidemill_core::drain::ClosePace;
use tidemill_core::member::Member;
use tidemill_core::packet::ReasonCode;
use tidemill_runtime::lifecycle::Phase;
use tidemill_server::connection::{ACKNOWLEDGE_WAIT, ConnectionLimiter};
use tidemill_server::registry::Registered;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// The pause between two batches of closed connections.
const STEP: Duration = Duration::from_millis(10);
/// How often a drain checks the conditions that it waits for.
const CHECK_EVERY: Duration = Duration::from_millis(50);
/// The longest wait for the hand-over of the partition groups after the delay. It takes at most half of the timeout.
const HAND_OVER_WAIT: Duration = Duration::from_secs(10);
/// A drain continues for this long without a link to a serving member, because a broken link is dialed again.
const UNLINKED_WAIT: Duration = Duration::from_secs(3);

/// Drains and rebalances the connections of a broker that has peers.
pub struct Drainer {
    data_path: DataPath,
    coordination: Arc<dyn Coordination>,
    node: Arc<ClusterNode>,
    closed_by_shutdown: IntCounter,
    closed_by_rebalance: IntCounter,
}

impl Drainer {
    pub(super) fn new(
        data_path: &DataPath,
        coordination: &Arc<dyn Coordination>,
        node: &Arc<ClusterNode>,
    ) -> Result<Arc<Self>, prometheus::Error> {
        let help = "Connections that the broker closed to move their clients to other brokers.";
        let closed = IntCounterVec::new(Opts::new("tidemill_connections_drained_total", help), &["cause"])?;
        data_path.metrics.registry().register(Box::new(closed.clone()))?;
        Ok(Arc::new(Self {
            data_path: data_path.clone(),
            coordination: Arc::clone(coordination),
            node: Arc::clone(node),
            closed_by_shutdown: closed.with_label_values(&["shutdown"]),
            closed_by_rebalance: closed.with_label_values(&["rebalance"]),
        }))
    }

    /// Hands the partition groups over, closes the listeners after the delay, and closes the connections at the
    /// configured rate. Takes at most the delay plus the timeout. Ends as soon as no other member serves.
    pub(super) async fn drain(&self, sockets: &ConnectionLimiter) {
        let (serving, own) = (self.serving_members(), &self.data_path.own);
        // A member that is still joining must not announce `Draining`, because the others would wait for it.
        if !serving.contains(own) || serving.len() == 1 {
            return;
        }
        self.data_path.lifecycle.advance(Phase::Unready);
        self.coordination.drain();
        self.report_load();
        let (started, delay, limit) = (Instant::now(), self.settings().delay(), self.settings().timeout());
        let connections = || self.data_path.metrics.connections();
        tracing::info!(
            connections = connections(),
            delay_secs = delay.as_secs(),
            timeout_secs = limit.as_secs(),
            "drain started"
        );
        let deadline = started + delay + limit;
        let steps = async {
            sleep(delay).await;
            self.data_path.lifecycle.advance(Phase::Draining);
            let _ = timeout(HAND_OVER_WAIT.min(limit / 2), self.until_handed_over()).await;
            self.close_all(sockets, deadline - ACKNOWLEDGE_WAIT.min(limit / 4)).await;
        };
        let outcome = tokio::select! {
            closed = timeout_at(deadline, steps) => if closed.is_ok() { "complete" } else { "timed out" },
            () = self.until_alone() => "no other broker is serving",
        };
        tracing::info!(
            outcome,
            closed = self.closed_by_shutdown.get(),
            remaining = connections(),
            secs = started.elapsed().as_secs_f64(),
            "drain finished"
        );
    }

    fn settings(&self) -> Drain {
        self.data_path.config.subscribe().borrow().drain
    }

    /// Reads the rate, once for each drain and each rebalancing round.
    fn pace(&self) -> ClosePace {
        ClosePace::new(self.settings().rate())
    }

    /// Closes the last connection by `deadline`. Clients that were still logging in get a further pass.
    async fn close_all(&self, sockets: &ConnectionLimiter, deadline: Instant) {
        let mut pace = self.pace();
        while sockets.count() > 0 {
            let mut open = self.connections_by_age();
            let mut last = Instant::now();
            loop {
                let step = next_step(&mut last).await;
                let due = pace.due(step, open.len(), Some(deadline.saturating_duration_since(last)));
                let closed = close_oldest(&mut open, due, ReasonCode::SERVER_SHUTTING_DOWN);
                self.closed_by_shutdown.inc_by(closed.len() as u64);
                if open.is_empty() {
                    break;
                }
            }
        }
    }

    /// All connections. The oldest is the last.
    fn connections_by_age(&self) -> Vec<Arc<Registered>> {
        let mut all = self.data_path.registry.all();
        all.sort_by_cached_key(|one| std::cmp::Reverse(one.mailbox.id()));
        all
    }

    /// Completes when this broker owns no group, and each connection is attached to an owner on another broker. If a
    /// connection closes while its group has no owner, its last acknowledgements are lost and the messages are repeated.
    async fn until_handed_over(&self) {
        let mut waiting = self.data_path.registry.all();
        until(|| {
            let view = self.view();
            let is_done = |one: &mut Arc<Registered>| {
                let owner = view.owners.get(usize::from(one.group.0)).and_then(Option::as_ref);
                let other = owner.filter(|owner| owner.member != view.own);
                one.is_closed() || other.is_some_and(|owner| one.connection.lock().owner >= owner.epoch)
            };
            while waiting.pop_if(is_done).is_some() {}
            waiting.is_empty() && view.owners.iter().flatten().all(|owner| owner.member != view.own)
        })
        .await;
    }

    /// Completes when no other member can take clients. Pings show that while the leases cannot be written.
    async fn until_alone(&self) {
        let mut last_linked = Instant::now();
        until(|| {
            let peers = self.serving_peers();
            if peers.iter().flatten().any(|load| !load.is_draining) {
                last_linked = Instant::now();
                return false;
            }
            peers.iter().all(Option::is_some) || last_linked.elapsed() >= UNLINKED_WAIT
        })
        .await;
    }

    /// The members whose lease has the state `Serving`.
    fn serving_members(&self) -> Vec<Member> {
        let view = self.view();
        let serving = view.members.values().filter(|info| info.serving && !info.leaving);
        serving.map(|info| info.member.clone()).collect()
    }

    /// The last reported load of each other serving member; `None` for a member without a link.
    #[must_use]
    pub fn serving_peers(&self) -> Vec<Option<ClientLoad>> {
        let peers = self.serving_members().into_iter().filter(|member| *member != self.data_path.own);
        peers.map(|peer| Some(self.node.links().to(&peer)?.peer_load())).collect()
    }

    fn report_load(&self) {
        let connections = Some(self.data_path.metrics.connections());
        self.node.set_client_load(ClientLoad { connections, is_draining: self.is_draining() });
    }

    fn is_draining(&self) -> bool {
        self.data_path.lifecycle.phase() >= Phase::Unready
    }

    fn view(&self) -> Arc<ClusterView> {
        self.coordination.view().borrow().clone()
    }
}

/// Begins the graceful close of the last `count` connections of `open`, and returns them. Connections that have ended
/// do not count.
fn close_oldest(open: &mut Vec<Arc<Registered>>, count: usize, reason: ReasonCode) -> Vec<Arc<Registered>> {
    std::iter::from_fn(|| open.pop()).filter(|one| one.mailbox.drain(reason)).take(count).collect()
}

/// Waits for the next step, and returns the time since the `last` one.
async fn next_step(last: &mut Instant) -> Duration {
    sleep(STEP).await;
    let before = std::mem::replace(last, Instant::now());
    *last - before
}

async fn until(mut is_true: impl FnMut() -> bool) {
    while !is_true() {
        sleep(CHECK_EVERY).await;
    }
}
