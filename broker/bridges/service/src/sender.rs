//! Sends one partition of a buffer to the target, while this broker owns the partition.

mod at_least_once;
mod blocker;
#[cfg(feature = "kafka")]
mod exactly_once;
mod history;
mod http;
mod queue;
mod routes;
#[cfg(feature = "kafka")]
mod transaction_size;
mod trial;

use crate::bridge::{Bridge, BridgeMap, Plan};
use crate::host::Host;
use crate::monitor::count_loss;
use crate::mqtt;
use crate::outlet::Outlet;
use crate::pending::BridgeContext;
use crate::service::close_all;
use crate::task::{Backlog, TaskStatus};
use at_least_once::Window;
use history::History;
use parking_lot::Mutex;
use queue::Queue;
use routes::Routes;
use std::sync::Arc;
use std::time::Duration;
use tidemill_metrics::Cause;
use tidemill_owner::release::ReleaseGuard;
use tidemill_runtime::clock::from_calendar_ms;
use tidemill_streams::owner::buffer::BufferPartition;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// The time in which a stopping session may finish its messages. The rest of the release delay is for the commit.
const FINISH_TIMEOUT: Duration = Duration::from_millis(1_500);
/// A buffer exceeds its size by the messages of this time.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The state is `failing` if the oldest message does not change for this time.
const STALL: Duration = Duration::from_secs(10);

/// The sending of a partition with one definition of the bridge.
pub(crate) struct Session<'a> {
    pub(crate) host: &'a Arc<Host>,
    pub(crate) context: &'a Arc<BridgeContext>,
    pub(crate) plan: &'a Arc<Plan>,
    pub(crate) partition: &'a BufferPartition,
    pub(crate) status: &'a TaskStatus,
    pub(crate) routes: Routes,
    queue: &'a Mutex<Queue>,
    /// The directory of the waiting messages.
    directory: &'a str,
    bridge: &'a Bridge,
    guard: &'a ReleaseGuard,
}

/// Runs until it is dropped.
pub(crate) async fn run(
    host: Arc<Host>,
    mut bridges: watch::Receiver<BridgeMap>,
    partition: BufferPartition,
) {
    loop {
        let bridge = bridges.borrow_and_update().get(&partition.bridge).cloned();
        partition
            .report_bridge(bridge.is_some(), host.router.kept().count(&queue::directory(&partition)) > 0);
        let Some(bridge) = bridge else {
            // Other brokers may have the bridge already.
            let dropped = partition.enforce_limit();
            count_loss(host.router.metrics(), &partition.bridge, Cause::BRIDGE_BUFFER_FULL, dropped);
            if dropped > 0 {
                tracing::warn!(
                    bridge = partition.bridge,
                    dropped,
                    "dropped messages from the buffer of an unknown bridge"
                );
            }
            sleep(CHECK_INTERVAL).await;
            continue;
        };
        let status = bridge.context.monitor.task(format!("buffer/{}", partition.number().0));
        tokio::select! {
            () = send(&host, &bridge, &partition, &status) => {}
            () = watch_backlog(&host, &bridge, &partition, &status) => {}
        }
    }
}

/// Returns when the bridge is removed.
async fn send(host: &Arc<Host>, bridge: &Bridge, partition: &BufferPartition, status: &TaskStatus) {
    host.router.catch_up_retained().await;
    let (mut history, queue) = (History::load(host, partition), &Mutex::<Queue>::default());
    let directory = &queue::directory(partition);
    let (guard, mut window) = (partition.guard(), None::<Window>);
    while !guard.is_requested() {
        let Some(plan) = bridge.plan() else { return };
        history.apply(&plan);
        queue.lock().scanned = None;
        let routes = Routes::new(host, &bridge.context, &plan, &history);
        let session = Session {
            host,
            routes,
            queue,
            directory,
            context: &bridge.context,
            plan: &plan,
            partition,
            status,
            bridge,
            guard: &guard,
        };
        let definition = &plan.definition;
        // Outlets keep their records when the definition changes.
        if window.is_none() || definition.kafka.is_none() || definition.exactly_once.is_some() {
            window = None;
            session.rewind();
        }
        let sending = async {
            match (&definition.mqtt, &definition.exactly_once) {
                (Some(settings), _) => Box::pin(mqtt::run(&session, settings)).await,
                #[cfg(feature = "kafka")]
                (None, Some(settings)) => Box::pin(exactly_once::run(&session, settings)).await,
                (None, _) if let Some(settings) = &definition.http => {
                    Box::pin(http::run(&session, settings)).await
                }
                (None, _) => window.get_or_insert_default().run(&session).await,
            }
            session.settle().await;
        };
        let request = tokio::select! {
            () = sending => None,
            request = session.wait_for_set_aside() => Some(request),
            never = history.maintain(&session) => match never {},
            () = async { session.stopping().await; sleep(FINISH_TIMEOUT).await } => {
                tracing::warn!(bridge = partition.bridge, "timed out finishing the messages in flight; duplicates are possible");
                None
            }
        };
        if let Some((blocker, reply)) = request {
            window = None;
            // The request may have timed out.
            let _ = reply.send(session.set_aside(blocker).await);
        }
    }
    partition.commit().await;
    drop(guard);
    std::future::pending().await
}

async fn watch_backlog(host: &Host, bridge: &Bridge, partition: &BufferPartition, status: &TaskStatus) {
    let (monitor, directory) = (&bridge.context.monitor, queue::directory(partition));
    let (mut oldest_ms, mut since) = (None, Instant::now());
    loop {
        let dropped = partition.enforce_limit();
        count_loss(&monitor.broker, &partition.bridge, Cause::BRIDGE_BUFFER_FULL, dropped);
        monitor.dropped.inc_by(dropped);
        let unsent = partition.unsent();
        let is_held = bridge.plan().is_some_and(|plan| plan.is_held());
        if is_held || unsent.oldest_ms.is_none() || unsent.oldest_ms != oldest_ms {
            (oldest_ms, since) = (unsent.oldest_ms, Instant::now());
        }
        let stall = (since.elapsed() > STALL).then(|| "no buffered message was sent for 10 s".to_owned());
        status.set_backlog(Backlog {
            messages: unsent.messages + host.router.kept().count(&directory) as u64,
            is_held,
            // The log uses the later of the two clocks.
            oldest_ms: oldest_ms.map(|time| time.min(from_calendar_ms(time))),
            stall: partition.trouble().or(stall),
        });
        sleep(CHECK_INTERVAL).await;
    }
}

impl Session<'_> {
    /// Completes when the definition has changed or the partition is about to move. The session must then take no more
    /// messages, finish the others and return. It is dropped after 1.5 s.
    pub(crate) async fn stopping(&self) {
        let mut plans = self.bridge.plan.subscribe();
        tokio::select! {
            () = self.guard.requested() => {}
            _ = plans.wait_for(|plan| !plan.as_ref().is_some_and(|plan| Arc::ptr_eq(plan, self.plan))) => {}
        }
    }

    /// The outlets that only removed routes use.
    fn previous_outlets(&self) -> Vec<Arc<Outlet>> {
        self.routes.outlets[self.plan.outlets.len()..].to_vec()
    }

    fn close_previous_outlets(&self) {
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(close_all(self.previous_outlets()));
        }
    }
}

impl Drop for Session<'_> {
    fn drop(&mut self) {
        self.close_previous_outlets();
    }
}
