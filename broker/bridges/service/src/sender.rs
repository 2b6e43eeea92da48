//! Sends one partition of a buffer to the target, while this broker owns the partition.

mod at_least_once;
#[cfg(feature = "kafka")]
mod exactly_once;
#[cfg(feature = "kafka")]
mod transaction_size;

use crate::bridge::{Bridge, BridgeMap, Plan};
use crate::host::Host;
use crate::monitor::count_loss;
use crate::mqtt;
use crate::pending::BridgeContext;
use crate::task::{Backlog, TaskStatus};
use at_least_once::Window;
use std::sync::Arc;
use std::time::Duration;
use tidemill_mapping::{KafkaRecord, Source, Unmappable};
use tidemill_owner::release::ReleaseGuard;
use tidemill_runtime::clock::{from_calendar_ms, unix_ms};
use tidemill_server::metrics::Cause;
use tidemill_streams::owner::buffer::{BufferPartition, Buffered};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// The time in which a stopping session may finish its messages. The rest of the release delay is for the commit.
const FINISH_TIMEOUT: Duration = Duration::from_millis(1_500);
/// A buffer exceeds its size by the messages of this time.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The state is `failing` if the oldest message does not change for this time.
const STALL: Duration = Duration::from_secs(10);
/// Another broker can get a new route this much earlier, because each kubelet updates the config file on its own.
const ROUTE_DELAY_MS: u64 = 180_000;

/// The sending of a partition with one definition of the bridge.
pub(crate) struct Session<'a> {
    pub(crate) host: &'a Arc<Host>,
    pub(crate) context: &'a Arc<BridgeContext>,
    pub(crate) plan: &'a Arc<Plan>,
    pub(crate) partition: &'a BufferPartition,
    pub(crate) status: &'a TaskStatus,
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
        partition.report_bridge(bridge.is_some());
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
            () = watch_backlog(&bridge.context, &partition, &status) => {}
        }
    }
}

/// Returns when the bridge is removed.
async fn send(host: &Arc<Host>, bridge: &Bridge, partition: &BufferPartition, status: &TaskStatus) {
    host.wait_for_format().await;
    let (guard, mut window) = (partition.guard(), None::<Window>);
    while !guard.is_requested() {
        let Some(plan) = bridge.plan() else { return };
        let session =
            Session { host, context: &bridge.context, plan: &plan, partition, status, bridge, guard: &guard };
        let definition = &plan.definition;
        // Outlets keep their records when the definition changes.
        if window.is_none() || definition.mqtt.is_some() || definition.exactly_once.is_some() {
            window = None;
            partition.rewind();
        }
        let sending = async {
            match (&definition.mqtt, &definition.exactly_once) {
                (Some(settings), _) => Box::pin(mqtt::run(&session, settings)).await,
                #[cfg(feature = "kafka")]
                (None, Some(settings)) => Box::pin(exactly_once::run(&session, settings)).await,
                (None, _) => window.get_or_insert_default().run(&session).await,
            }
        };
        tokio::select! {
            () = sending => {}
            () = async { session.stopping().await; sleep(FINISH_TIMEOUT).await } => {
                tracing::warn!(bridge = partition.bridge, "timed out finishing the messages in flight; duplicates are possible");
            }
        }
    }
    partition.commit().await;
    drop(guard);
    std::future::pending().await
}

async fn watch_backlog(bridge: &BridgeContext, partition: &BufferPartition, status: &TaskStatus) {
    let (mut oldest_ms, mut since) = (None, Instant::now());
    loop {
        let dropped = partition.enforce_limit();
        count_loss(&bridge.monitor.broker, &partition.bridge, Cause::BRIDGE_BUFFER_FULL, dropped);
        bridge.monitor.dropped.inc_by(dropped);
        let unsent = partition.unsent();
        if unsent.oldest_ms.is_none() || unsent.oldest_ms != oldest_ms {
            (oldest_ms, since) = (unsent.oldest_ms, Instant::now());
        }
        let stall = (since.elapsed() > STALL).then(|| "no buffered message was sent for 10 s".to_owned());
        status.set_backlog(Backlog {
            messages: unsent.messages,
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

    /// As [`BufferPartition::take`], but only while the membership is valid.
    pub(crate) async fn take(&self, most: usize, bytes: usize) -> Vec<Buffered> {
        loop {
            let mut messages = self.partition.take(most, bytes).await;
            let is_valid = self.host.validity.is_valid();
            let Some(ready) = messages.iter().position(|buffered| !is_valid || self.expects_route(buffered))
            else {
                return messages;
            };
            self.partition.put_back(messages.drain(ready..).len());
            if ready > 0 {
                return messages;
            }
            if is_valid {
                self.status
                    .note_delay("a message has no route on this broker and waits up to 3 minutes for one");
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Whether the message may belong to a route that this broker does not have yet.
    fn expects_route(&self, buffered: &Buffered) -> bool {
        let mut known =
            self.plan.mapping.filters().map(|(filter, _)| filter).chain(&self.plan.previous_filters);
        self.host.router.is_in_cluster()
            && !known.any(|filter| filter.matches(&buffered.message.topic))
            && unix_ms().abs_diff(buffered.message.publish_time_ms) < ROUTE_DELAY_MS
    }

    fn map_to_kafka(
        &self,
        Buffered { message, username, timestamp }: &Buffered,
    ) -> Result<KafkaRecord, Unmappable> {
        let route = self.plan.mapping.route(&message.topic).ok_or(Unmappable::NoRoute)?;
        route.map(&Source::new(message, username.as_ref(), Some(timestamp.0)))
    }
}
