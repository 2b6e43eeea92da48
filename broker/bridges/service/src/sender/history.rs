//! Remembers the previous routes of a buffer partition while it has messages that they accepted.
//!
//! The key `BRIDGE/routes/PARTITION` has the JSON array `[1, IS_MQTT, ROUTES, [[UNTIL_MS, ROUTES], ...]]`.

use super::Session;
use crate::bridge::Plan;
use crate::host::Host;
use bytes::Bytes;
use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tidemill_contract::bridges::OutRoute;
use tidemill_runtime::clock::unix_ms;
use tidemill_streams::owner::buffer::BufferPartition;
use tokio::time::sleep;

const VERSION: u8 = 1;
const GENERATIONS_MAX: usize = 8;
const INTERVAL: Duration = Duration::from_secs(1);
/// Another broker can use a route this much longer, because each kubelet updates the config file on its own.
const ROUTE_DELAY_MS: u64 = 180_000;

/// The time until which routes applied, and these routes.
pub(super) type Generation = (u64, Vec<OutRoute>);

pub(super) struct History {
    key: String,
    is_mqtt: bool,
    current: Vec<OutRoute>,
    pub(super) previous: Vec<Generation>,
}

impl History {
    pub(super) fn load(host: &Host, partition: &BufferPartition) -> Self {
        let key = format!("{}/routes/{}", partition.bridge, partition.number().0);
        let stored = host.router.kept().get(&key).and_then(|value| serde_json::from_slice(&value).ok());
        match stored {
            Some((VERSION, is_mqtt, current, previous)) => Self { key, is_mqtt, current, previous },
            Some(_) | None => Self { key, is_mqtt: false, current: Vec::new(), previous: Vec::new() },
        }
    }

    pub(super) fn apply(&mut self, plan: &Plan) {
        let replaced = std::mem::replace(&mut self.current, plan.definition.out.clone());
        let has_same_values = replaced.len() == self.current.len()
            && replaced.iter().zip(&self.current).all(|(old, new)| old.has_values_of(new));
        let was_http = replaced.iter().any(|old| old.topic.is_empty());
        if std::mem::replace(&mut self.is_mqtt, plan.definition.mqtt.is_some()) != self.is_mqtt
            || was_http && plan.definition.http.is_none()
        {
            self.previous.clear();
        } else if !has_same_values && !replaced.is_empty() {
            // The oldest routes have usually accepted most of the backlog.
            self.previous.truncate(GENERATIONS_MAX - 1);
            let earliest = self.previous.last().map_or(0, |(until_ms, _)| *until_ms);
            self.previous.push((plan.applied_ms.max(earliest), replaced));
        }
        for (_, routes) in &mut self.previous {
            *routes = routes.iter().map(|old| updated(old, routes, &self.current)).collect();
        }
    }

    /// Stores the history, and serves the previous routes until their messages are sent.
    pub(super) async fn maintain(&mut self, session: &Session<'_>) -> Infallible {
        if let Some(&(until_ms, _)) = self.previous.last() {
            tokio::select! {
                () = wait_until_drained(session, until_ms + ROUTE_DELAY_MS) => {}
                never = self.store(session.host) => return never,
                never = async { supervise(session).await; std::future::pending().await } => return never,
            }
            session.routes.is_drained.store(true, Ordering::Relaxed);
            session.close_previous_outlets();
            self.previous.clear();
        }
        self.store(session.host).await
    }

    async fn store(&self, host: &Host) -> Infallible {
        let document = (VERSION, self.is_mqtt, &self.current, &self.previous);
        let value = Bytes::from(serde_json::to_vec(&document).unwrap_or_default());
        while host.router.kept().get(&self.key).as_ref() != Some(&value) {
            if (host.may_keep)() && host.validity.is_valid() {
                drop(host.router.store_kept(vec![(self.key.clone(), value.clone())]).await);
            }
            sleep(INTERVAL).await;
        }
        std::future::pending().await
    }
}

/// A previous route gets the destination of its successor. It keeps its expressions, because a wrong one can discard messages.
fn updated(old: &OutRoute, previous: &[OutRoute], current: &[OutRoute]) -> OutRoute {
    let is_unique =
        |routes: &[OutRoute]| routes.iter().filter(|route| route.filter == old.filter).count() == 1;
    let is_successor = |new: &&OutRoute| {
        new.filter == old.filter && (new.when == old.when || is_unique(previous) && is_unique(current))
    };
    let Some(mut route) = current.iter().find(is_successor).cloned() else { return old.clone() };
    route.when.clone_from(&old.when);
    if route.has_values_of(old) {
        return route;
    }
    // The other templates and the schema can depend on the expressions.
    let OutRoute { topic, allowed, .. } =
        if route.topic.contains("${") { old.clone() } else { route.clone() };
    OutRoute { topic, allowed, held: route.held, ..old.clone() }
}

async fn wait_until_drained(session: &Session<'_>, last_ms: u64) {
    session.partition.catch_up().await;
    loop {
        sleep(INTERVAL).await;
        let oldest_ms = session.partition.unsent().oldest_ms.unwrap_or_else(unix_ms);
        if oldest_ms > last_ms && session.waiting() == 0 {
            return;
        }
    }
}

/// Gives producers to the outlets that only previous routes use.
#[cfg(feature = "kafka")]
async fn supervise(session: &Session<'_>) {
    let plan = Plan {
        definition: session.plan.definition.clone(),
        connection: session.plan.connection.clone(),
        mapping: tidemill_mapping::Mapping::default(),
        outlets: session.previous_outlets(),
        schemas: std::sync::Arc::default(),
        successes: crate::success::RouteSuccesses::default(),
        ..**session.plan
    };
    let plans = tokio::sync::watch::Sender::new(Some(plan.into()));
    let context = std::sync::Arc::clone(session.context);
    Box::pin(crate::supervisor::run(context, plans.subscribe(), session.host.member.clone())).await;
}

#[cfg(not(feature = "kafka"))]
async fn supervise(_: &Session<'_>) {}
