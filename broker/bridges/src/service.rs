//! Applies the `bridges` of the config, and reports their health.

use crate::bridge::{Bridge, Plan};
use crate::dead_letter::{self, DeadLetter};
use crate::monitor::BridgeMetrics;
use crate::outlet::{Mode, Outlet};
use crate::pending::BridgeContext;
use crate::supervisor;
use futures::future::join_all;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tidemill_contract::admin::bridges::{BridgeState, BridgeStatus};
use tidemill_contract::config::Config;
use tidemill_mapping::Mapping;
use tidemill_runtime::health::{Affected, Trouble, Troubles};
use tidemill_server::router::Router;
use tokio::sync::{Notify, mpsc, watch};

const REPORT_INTERVAL: Duration = Duration::from_millis(500);

/// The bridges of one broker.
pub struct Bridges {
    router: Arc<Router>,
    troubles: Arc<Troubles>,
    metrics: BridgeMetrics,
    bridges: Mutex<BTreeMap<String, Arc<Bridge>>>,
    configured: Notify,
    dead_letters: mpsc::Sender<DeadLetter>,
    dead_letter_queue: tokio::sync::Mutex<mpsc::Receiver<DeadLetter>>,
}

impl Bridges {
    /// # Errors
    ///
    /// If a metric is registered twice.
    pub fn new(router: Arc<Router>, troubles: Arc<Troubles>) -> prometheus::Result<Arc<Self>> {
        let metrics = BridgeMetrics::register(router.metrics().registry())?;
        let (dead_letters, queue) = mpsc::channel(dead_letter::QUEUE_MAX);
        let (bridges, configured) = Default::default();
        Ok(Arc::new(Self {
            router,
            troubles,
            metrics,
            bridges,
            configured,
            dead_letters,
            dead_letter_queue: queue.into(),
        }))
    }

    /// Adds, changes and removes bridges. The new routes apply when it returns. It does not wait for a target.
    ///
    /// # Panics
    ///
    /// If `config` was not checked, or outside a Tokio runtime.
    pub fn configure(&self, config: &Config) {
        let mut bridges = self.bridges.lock();
        for definition in &config.bridges {
            let is_new = !bridges.contains_key(&definition.name);
            let bridge = bridges.entry(definition.name.clone()).or_insert_with_key(|name| {
                let context = BridgeContext::new(self.metrics.monitor(name), self.dead_letters.clone());
                Arc::new(Bridge { context, plan: watch::Sender::default() })
            });
            let (mapping, existing) =
                (Mapping::compile(definition).expect("the config is checked"), bridge.outlets());
            let outlet = |topic: &String| {
                existing
                    .iter()
                    .find(|outlet| outlet.topic() == topic)
                    .cloned()
                    .unwrap_or_else(|| Outlet::new(topic))
            };
            let plan = Plan {
                connection: definition.connection(config.kafka.as_ref()).expect("the config is checked"),
                create_topics: definition.create_topics,
                outlets: mapping.topics().iter().map(outlet).collect(),
                mapping,
            };
            self.replace_plan(bridge, Some(Arc::new(plan)));
            if is_new {
                tokio::spawn(supervisor::run(
                    Arc::clone(&bridge.context),
                    bridge.plan.subscribe(),
                    config.member.clone(),
                ));
                tracing::info!(bridge = definition.name, "bridge added");
            }
        }
        // Last, so that a renamed bridge misses no message.
        for (name, bridge) in
            bridges.extract_if(.., |name, _| config.bridges.iter().all(|kept| kept.name != *name))
        {
            self.replace_plan(&bridge, None);
            self.metrics.remove(&name);
            tracing::info!(bridge = name, "bridge removed");
        }
        self.configured.notify_one();
    }

    fn replace_plan(&self, bridge: &Arc<Bridge>, next: Option<Arc<Plan>>) {
        let filters = || bridge.plan().map(|plan| plan.mapping.filters()).unwrap_or_default();
        let (previous_filters, mut removed) = (filters(), bridge.outlets());
        bridge.plan.send_replace(next);
        self.router.set_sink_filters(Arc::clone(bridge) as _, &previous_filters, &filters());
        let kept = bridge.outlets();
        removed.retain(|outlet| !kept.iter().any(|kept| Arc::ptr_eq(kept, outlet)));
        tokio::spawn(close_all(removed));
    }

    /// The status of each bridge on this broker, sorted by name.
    #[must_use]
    pub fn statuses(&self) -> Vec<BridgeStatus> {
        self.bridges.lock().values().map(|bridge| bridge.status()).collect()
    }

    /// Publishes dead letters, and updates the metrics and the health issue. Runs until it is dropped.
    pub async fn run(self: Arc<Self>) {
        let reporting = async {
            loop {
                if self.report() == 0 {
                    self.configured.notified().await;
                } else {
                    tokio::time::sleep(REPORT_INTERVAL).await;
                }
            }
        };
        let mut queue = self.dead_letter_queue.lock().await;
        tokio::join!(dead_letter::publish_all(&self.router, &mut queue), reporting);
    }

    /// Returns the number of bridges.
    fn report(&self) -> usize {
        let (bridges, mut issues) = (self.bridges.lock(), Vec::new());
        for status in bridges.values().map(|bridge| bridge.status()) {
            self.metrics.update(&status);
            if status.state != BridgeState::Running {
                let error = status.topics.iter().find_map(|topic| topic.error.as_deref());
                issues.push(format!(
                    "bridge {}: {}",
                    status.name,
                    error.unwrap_or("Kafka has not responded yet")
                ));
            }
        }
        if issues.is_empty() {
            self.troubles.end(Affected::Bridges);
        } else {
            self.troubles.report(Trouble::new(Affected::Bridges, issues.join("; ")));
        }
        bridges.len()
    }

    /// Writes the remaining messages, for at most 2 s. Later messages are not acknowledged.
    pub async fn close(&self) {
        let outlets = self.bridges.lock().values().flat_map(|bridge| bridge.outlets()).collect();
        close_all(outlets).await;
    }
}

async fn close_all(outlets: Vec<Arc<Outlet>>) {
    join_all(outlets.iter().map(|outlet| outlet.switch(Mode::Closed))).await;
}

impl fmt::Debug for Bridges {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Bridges").finish_non_exhaustive()
    }
}
