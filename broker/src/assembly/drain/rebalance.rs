//! Closes the surplus connections of a broker after the serving members have changed.

use super::{Drainer, close_oldest, next_step, until};
use std::sync::Arc;
use std::time::Duration;
use tidemill_core::drain::{RebalanceSchedule, rebalance_target};
use tidemill_core::packet::ReasonCode;
use tidemill_core::time::BootTime;
use tidemill_runtime::clock::boot_time_nanos;
use tidemill_runtime::tick::every;
use tidemill_server::registry::Registered;
use tokio::time::Instant;

/// How often the broker counts its connections for its pings, and checks whether a round is due.
const COUNT_EVERY: Duration = Duration::from_secs(1);
/// A round ends after this long without a surplus. Until then, clients that it closed may return to this broker.
const RETURN_WAIT: Duration = Duration::from_secs(30);

impl Drainer {
    /// Reports the load to the peers and runs the rebalancing rounds, until it is dropped.
    pub(in crate::assembly) async fn run(self: Arc<Self>) {
        let reports = async {
            let mut ticks = every(COUNT_EVERY);
            loop {
                self.report_load();
                ticks.tick().await;
            }
        };
        tokio::join!(reports, self.run_rounds());
    }

    async fn run_rounds(&self) {
        let (mut schedule, mut ticks) = (RebalanceSchedule::default(), every(COUNT_EVERY));
        loop {
            ticks.tick().await;
            let (members, now) = (self.serving_members(), BootTime(boot_time_nanos()));
            schedule.handle_members(&members, now);
            if let Some(peers) = self.peer_connections()
                && schedule.poll_round(now)
                && self.settings().rebalances()
                && let Some(target) = rebalance_target(self.data_path.metrics.connections(), &peers)
            {
                let before = self.closed_by_rebalance.get();
                tracing::info!(
                    connections = self.data_path.metrics.connections(),
                    target,
                    "rebalancing started"
                );
                tokio::select! {
                    () = self.reduce_to(target) => {}
                    () = until(|| self.is_draining() || !self.settings().rebalances() || self.serving_members() != members) => {}
                }
                tracing::info!(
                    closed = self.closed_by_rebalance.get() - before,
                    remaining = self.data_path.metrics.connections(),
                    "rebalancing finished"
                );
            }
        }
    }

    /// The connections of each other serving member. `None` while a number is unknown or any member drains.
    fn peer_connections(&self) -> Option<Vec<u64>> {
        if self.is_draining() || self.view().members.values().any(|info| info.leaving) {
            return None;
        }
        let loads = self.serving_peers().into_iter();
        loads.map(|load| load.filter(|load| !load.is_draining)?.connections).collect()
    }

    /// One round: closes the oldest connections with 0x9C while the broker has more than `target`. It closes no
    /// connection that began after the call.
    pub async fn reduce_to(&self, target: u64) {
        let (mut pace, mut open) = (self.pace(), self.connections_by_age());
        let mut closing: Vec<Arc<Registered>> = Vec::new();
        let (mut last, mut last_surplus) = (Instant::now(), Instant::now());
        while !open.is_empty() && last_surplus.elapsed() < RETURN_WAIT {
            let step = next_step(&mut last).await;
            // Before the count is read, so that a connection that ends in between does not count as a surplus.
            closing.retain(|one| !one.is_closed());
            let surplus = self.data_path.metrics.connections().saturating_sub(target + closing.len() as u64);
            if surplus > 0 {
                last_surplus = last;
                let due = pace.due(step, usize::try_from(surplus).unwrap_or(usize::MAX), None);
                let closed = close_oldest(&mut open, due, ReasonCode::USE_ANOTHER_SERVER);
                self.closed_by_rebalance.inc_by(closed.len() as u64);
                closing.extend(closed);
            }
        }
    }
}
