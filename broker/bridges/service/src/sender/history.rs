//! Remembers the previous routes of a buffer partition while it has messages that they accepted.
//!
//! The key `BRIDGE/routes/PARTITION` has the JSON array `[1, IS_MQTT, ROUTES, [[UNTIL_MS, ROUTES, IS_UNDONE], ...], [ROUTES, ...],
//! [[UNTIL_MS, ROUTES, false], ...]]`. Earlier brokers omit `IS_UNDONE`, and the last element or the last two.

use super::Session;
use crate::bridge::Plan;
use crate::host::Host;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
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

/// The time until which routes applied, these routes, and whether their edit was undone.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Generation(pub(super) u64, pub(super) Vec<OutRoute>, #[serde(default)] pub(super) bool);

/// The version, and the fields of [`History`].
#[derive(Deserialize)]
struct Stored(
    u8,
    bool,
    Vec<OutRoute>,
    Vec<Generation>,
    #[serde(default)] Vec<Vec<OutRoute>>,
    #[serde(default)] Vec<Generation>,
);

#[derive(Default)]
pub(super) struct History {
    key: String,
    is_mqtt: bool,
    current: Vec<OutRoute>,
    pub(super) previous: Vec<Generation>,
    /// The routes before each edit of a filter or an expression that was not undone, oldest first.
    before_edits: Vec<Vec<OutRoute>>,
    /// The routes with the templates that they had before each edit of a template, oldest first.
    pub(super) templates: Vec<Generation>,
}

impl History {
    pub(super) fn load(host: &Host, partition: &BufferPartition) -> Self {
        let key = format!("{}/routes/{}", partition.bridge, partition.number().0);
        let stored = host.router.kept().get(&key).and_then(|value| serde_json::from_slice(&value).ok());
        match stored {
            Some(Stored(VERSION, is_mqtt, current, previous, before_edits, templates)) => {
                Self { key, is_mqtt, current, previous, before_edits, templates }
            }
            Some(_) | None => Self { key, ..Self::default() },
        }
    }

    pub(super) fn apply(&mut self, plan: &Plan) {
        let replaced = std::mem::replace(&mut self.current, plan.definition.out.clone());
        let originals = with_own_templates(&replaced, &self.current);
        if originals.iter().zip(&replaced).any(|(own, old)| *own != updated(old, &replaced, &self.current)) {
            self.templates.truncate(GENERATIONS_MAX - 1);
            let earliest = self.templates.last().map_or(0, |Generation(until_ms, ..)| *until_ms);
            self.templates.push(Generation(plan.applied_ms.max(earliest), originals, false));
        }
        let was_http = replaced.iter().any(|old| old.topic.is_empty());
        if std::mem::replace(&mut self.is_mqtt, plan.definition.mqtt.is_some()) != self.is_mqtt
            || was_http && plan.definition.http.is_none()
        {
            self.previous.clear();
            self.templates.clear();
        } else if !have_same_values(&replaced, &self.current) && !replaced.is_empty() {
            // The oldest routes have usually accepted most of the backlog.
            self.previous.truncate(GENERATIONS_MAX - 1);
            let earliest = self.previous.last().map_or(0, |Generation(until_ms, ..)| *until_ms);
            self.previous.push(Generation(plan.applied_ms.max(earliest), replaced.clone(), false));
            self.note_edit(replaced);
        }
        for Generation(_, routes, _) in &mut self.previous {
            *routes = routes.iter().map(|old| updated(old, routes, &self.current)).collect();
        }
        for Generation(_, routes, _) in &mut self.templates {
            *routes = with_own_templates(routes, &self.current);
        }
    }

    /// An edit that restores earlier routes is an undo of all edits since then.
    fn note_edit(&mut self, replaced: Vec<OutRoute>) {
        self.before_edits.push(replaced);
        if let Some(index) = self.before_edits.iter().position(|old| have_same_values(old, &self.current)) {
            let undone = self.before_edits.split_off(index);
            for Generation(_, routes, is_undone) in &mut self.previous {
                *is_undone |= undone[1..].iter().any(|old| have_same_values(old, routes));
            }
        } else if self.before_edits.len() > GENERATIONS_MAX {
            self.before_edits.remove(0);
        }
    }

    /// Stores the history, and serves the previous routes until their messages are sent.
    pub(super) async fn maintain(&mut self, session: &Session<'_>) -> Infallible {
        let generations = self.previous.iter().chain(&self.templates);
        if let Some(until_ms) = generations.map(|Generation(until_ms, ..)| *until_ms).max() {
            tokio::select! {
                () = wait_until_drained(session, until_ms + ROUTE_DELAY_MS) => {}
                never = self.store(session.host) => return never,
                never = async { supervise(session).await; std::future::pending().await } => return never,
            }
            session.routes.is_drained.store(true, Ordering::Relaxed);
            session.close_previous_outlets();
            self.previous.clear();
            self.templates.clear();
        }
        self.store(session.host).await
    }

    async fn store(&self, host: &Host) -> Infallible {
        let document =
            (VERSION, self.is_mqtt, &self.current, &self.previous, &self.before_edits, &self.templates);
        let value = Bytes::from(serde_json::to_vec(&document).unwrap_or_default());
        while host.router.kept().get(&self.key).as_ref() != Some(&value) {
            if host.validity.is_valid() {
                drop(host.router.store_kept(vec![(self.key.clone(), value.clone())]).await);
            }
            sleep(INTERVAL).await;
        }
        std::future::pending().await
    }
}

fn have_same_values(first: &[OutRoute], second: &[OutRoute]) -> bool {
    first.len() == second.len() && first.iter().zip(second).all(|(first, second)| first.has_values_of(second))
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

/// As [`updated`], but each route keeps the templates that can fail. A changed `allowed` or `encode` still applies.
fn with_own_templates(previous: &[OutRoute], current: &[OutRoute]) -> Vec<OutRoute> {
    let restore = |old: &OutRoute| {
        let route = updated(old, previous, current);
        let topic = if route.topic.contains("${") { old.topic.clone() } else { route.topic.clone() };
        OutRoute { topic, key: old.key.clone(), headers: old.headers.clone(), ..route }
    };
    previous.iter().map(restore).collect()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_history_without_the_undo_elements_is_read() {
        let text =
            r#"[1, false, [{"filter": "new", "topic": "t"}], [[7, [{"filter": "old", "topic": "t"}]]]]"#;

        let Stored(_, _, current, previous, before_edits, templates) = serde_json::from_str(text).unwrap();

        let [Generation(7, old, false)] = &previous[..] else { panic!("wrong generations") };
        assert_eq!((current.len(), old.len(), before_edits.len(), templates.len()), (1, 1, 0, 0));
    }
}
