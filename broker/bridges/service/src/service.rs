//! Applies the `bridges` of the config, and reports their health.

use crate::bridge::{Bridge, BridgeMap, Plan, RouteConditions};
use crate::dead_letter::{self, DeadLetter};
use crate::host::Host;
use crate::monitor::BridgeMetrics;
use crate::outlet::{Mode, Outlet};
use crate::pending::BridgeContext;
use crate::success::RouteSuccesses;
#[cfg(feature = "kafka")]
use crate::{inbound, supervisor};
use crate::{registry, sender};
use futures::future::join_all;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tidemill_contract::admin::bridges::{BridgeState, BridgeStatus};
use tidemill_contract::bridges as contract;
use tidemill_contract::config::Config;
use tidemill_core::tenant::Tenant;
use tidemill_mapping::{Mapping, MetadataUse};
use tidemill_owner::stream_state::Home;
use tidemill_runtime::clock::{to_calendar_ms, unix_ms};
use tidemill_runtime::health::{Affected, HealthIssue, HealthIssues};
use tidemill_server::router::{Router, Sink};
use tidemill_streams::buffer_sink::BufferSink;
use tidemill_streams::owner::buffer::BufferSender;
use tidemill_streams::service::Streams;
use tokio::sync::{mpsc, watch};

const REPORT_INTERVAL: Duration = Duration::from_millis(500);

/// The bridges of one broker.
pub struct Bridges {
    pub(crate) router: Arc<Router>,
    troubles: Arc<HealthIssues>,
    metrics: BridgeMetrics,
    streams: Arc<Streams>,
    pub(crate) host: OnceLock<Arc<Host>>,
    /// Two requests must not resend the same dead letter.
    pub(crate) resending: tokio::sync::Mutex<()>,
    pub(crate) bridges: watch::Sender<BridgeMap>,
    dead_letters: mpsc::Sender<DeadLetter>,
    dead_letter_queue: tokio::sync::Mutex<mpsc::Receiver<DeadLetter>>,
}

impl Bridges {
    /// # Errors
    ///
    /// If a metric is registered twice.
    pub fn new(
        router: Arc<Router>,
        streams: Arc<Streams>,
        troubles: Arc<HealthIssues>,
    ) -> prometheus::Result<Arc<Self>> {
        let metrics = BridgeMetrics::register(router.metrics())?;
        let (dead_letters, queue) = mpsc::channel(dead_letter::QUEUE_MAX);
        let (bridges, host) = Default::default();
        Ok(Arc::new(Self {
            router,
            troubles,
            metrics,
            bridges,
            streams,
            host,
            dead_letters,
            dead_letter_queue: queue.into(),
            resending: tokio::sync::Mutex::default(),
        }))
    }

    /// Adds, changes and removes bridges. The new routes apply when it returns. It does not wait for a target.
    ///
    /// # Panics
    ///
    /// If `config` was not checked, or outside a Tokio runtime.
    pub fn configure(&self, config: &Config) {
        self.bridges.send_modify(|bridges| {
            config.bridges.iter().for_each(|definition| self.apply(bridges, definition, config));
            // Last, so that a renamed bridge misses no message.
            for (name, bridge) in
                bridges.extract_if(.., |name, _| config.bridges.iter().all(|kept| kept.name != *name))
            {
                self.replace_plan(&bridge, None);
                self.metrics.remove(&name);
                tracing::info!(bridge = name, "bridge removed");
            }
        });
    }

    /// Returns the function that sends buffers, and the task that reads Kafka topics for the groups in `homes`.
    pub fn connect(
        &self,
        host: Host,
        homes: mpsc::Receiver<Home>,
    ) -> (BufferSender, impl Future<Output = ()> + use<>) {
        let (host, bridges) =
            (Arc::clone(self.host.get_or_init(|| Arc::new(host))), self.bridges.subscribe());
        #[cfg(not(feature = "kafka"))]
        let reading = async move { drop(homes) };
        #[cfg(feature = "kafka")]
        let reading = inbound::run(Arc::clone(&host), bridges.clone(), homes);
        (
            Box::new(move |partition| Box::pin(sender::run(Arc::clone(&host), bridges.clone(), partition))),
            reading,
        )
    }

    fn apply(&self, bridges: &mut BridgeMap, definition: &contract::Bridge, config: &Config) {
        let bridge = bridges.entry(definition.name.clone()).or_insert_with_key(|name| {
            let context = BridgeContext::new(self.metrics.monitor(name), self.dead_letters.clone());
            let buffer =
                BufferSink::new(name, &self.streams, context.publisher, context.monitor.dropped.clone());
            Arc::new(Bridge { buffer, context, plan: watch::Sender::default() })
        });
        let previous = bridge.plan();
        if previous.as_ref().is_some_and(|plan| plan.definition == *definition) {
            return;
        }
        let same_registry =
            previous.as_ref().filter(|plan| plan.definition.schema_registry == definition.schema_registry);
        let schemas = same_registry.map(|plan| Arc::clone(&plan.schemas)).unwrap_or_default();
        let (mapping, existing) = (
            Mapping::with_schemas(definition, &schemas, to_calendar_ms).expect("the config is checked"),
            bridge.outlets(),
        );
        let outlet = |topic: &String| {
            existing
                .iter()
                .find(|outlet| outlet.topic() == topic)
                .cloned()
                .unwrap_or_else(|| Outlet::new(topic))
        };
        let filters = mapping.filters().zip(&definition.out);
        bridge.buffer.set_routes(
            filters
                .map(|((filter, is_paused), route)| (filter.clone(), is_paused && route.when.is_none()))
                .collect(),
        );
        *bridge.context.tenant.lock() = definition.tenant.as_deref().map(Tenant::new);
        let kept_bytes = definition.kept_bytes.unwrap_or(contract::Bridge::KEPT_BYTES);
        bridge.context.kept_bytes_max.store(kept_bytes as usize, Ordering::Relaxed);
        let plan = Arc::new(Plan {
            definition: definition.clone(),
            connection: definition.connection(config.kafka.as_ref()),
            is_buffered: definition.buffer_stream().is_some(),
            applied_ms: unix_ms(),
            outlets: mapping.topics().iter().map(outlet).collect(),
            successes: RouteSuccesses::new(definition),
            mapping,
            schemas,
        });
        let conditions = || Box::new(RouteConditions(Arc::clone(&plan), Arc::clone(&bridge.context))) as _;
        let has_conditions = definition.out.iter().any(|route| route.when.is_some())
            || plan.mapping.metadata_use(None) != MetadataUse::default();
        bridge.buffer.set_condition(has_conditions.then(conditions));
        self.replace_plan(bridge, Some(plan));
        if previous.is_none() {
            tokio::spawn(registry::run(Arc::clone(&bridge.context), bridge.plan.subscribe()));
            #[cfg(feature = "kafka")]
            tokio::spawn(supervisor::run(
                Arc::clone(&bridge.context),
                bridge.plan.subscribe(),
                config.member.clone(),
            ));
            tracing::info!(bridge = definition.name, "bridge added");
        }
    }

    fn replace_plan(&self, bridge: &Arc<Bridge>, next: Option<Arc<Plan>>) {
        let mut removed = bridge.outlets();
        let previous = bridge.plan.send_replace(next.clone());
        previous.iter().for_each(|plan| plan.successes.mark_replaced());
        bridge.context.monitor.reset_streaks();
        let when_kept_full = next.as_ref().and_then(|plan| plan.definition.when_kept_full);
        bridge.context.overflow.configure(when_kept_full.unwrap_or_default());
        // The new sink comes first, so that a bridge that gets a buffer misses no message.
        let has_buffer = next.as_ref().is_some_and(|plan| plan.is_buffered);
        for is_buffer in [has_buffer, !has_buffer] {
            let filters = |plan: &Option<Arc<Plan>>| -> Vec<_> {
                let all = plan
                    .iter()
                    .filter(|plan| plan.is_buffered == is_buffer)
                    .flat_map(|plan| plan.mapping.filters());
                all.map(|(filter, _)| filter.clone()).collect::<BTreeSet<_>>().into_iter().collect()
            };
            let sink: Arc<dyn Sink> =
                if is_buffer { Arc::clone(&bridge.buffer) as _ } else { Arc::clone(bridge) as _ };
            self.router.set_sink_filters(sink, &filters(&previous), &filters(&next));
        }
        let kept = bridge.outlets();
        removed.retain(|outlet| !kept.iter().any(|kept| Arc::ptr_eq(kept, outlet)));
        tokio::spawn(close_all(removed));
    }

    /// The status of each bridge on this broker, sorted by name.
    #[must_use]
    pub fn statuses(&self) -> Vec<BridgeStatus> {
        self.bridges.borrow().values().map(|bridge| bridge.status()).collect()
    }

    /// Publishes dead letters, and updates the metrics and the health issue. Runs until it is dropped.
    pub async fn run(self: Arc<Self>) {
        let mut changes = self.bridges.subscribe();
        let reporting = async {
            loop {
                if self.report() == 0 {
                    drop(changes.changed().await);
                } else {
                    tokio::time::sleep(REPORT_INTERVAL).await;
                }
            }
        };
        let mut queue = self.dead_letter_queue.lock().await;
        tokio::join!(dead_letter::publish_all(&self.router, &self.host, &mut queue), reporting);
    }

    /// Also stores the first successes of routes. Returns the number of bridges.
    fn report(&self) -> usize {
        let (bridges, mut issues) = (self.bridges.borrow(), Vec::new());
        if let Some(host) = self.host.get() {
            bridges.values().filter_map(|bridge| bridge.plan()).for_each(|plan| plan.successes.store(host));
        }
        for status in bridges.values().map(|bridge| bridge.status()) {
            self.metrics.update(&status);
            if status.state > BridgeState::Running {
                let error = status.last_error.as_ref().filter(|_| status.state == BridgeState::Failing);
                issues.push(format!(
                    "bridge {}: {}",
                    status.name,
                    error.map_or("the target has not responded yet", |error| &error.reason)
                ));
            }
        }
        if issues.is_empty() {
            self.troubles.end(Affected::Bridges);
        } else {
            self.troubles.report(HealthIssue::new(Affected::Bridges, issues.join("; ")));
        }
        bridges.len()
    }

    /// Writes the remaining messages, for at most 2 s. Later messages are not acknowledged.
    pub async fn close(&self) {
        let outlets = self.bridges.borrow().values().flat_map(|bridge| bridge.outlets()).collect();
        close_all(outlets).await;
    }
}

pub(crate) async fn close_all(outlets: Vec<Arc<Outlet>>) {
    join_all(outlets.iter().map(|outlet| outlet.switch(Mode::Closed))).await;
}

impl fmt::Debug for Bridges {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Bridges").finish_non_exhaustive()
    }
}
