//! `/v1/events`: the recent events of one client ID on all brokers.

use super::AdminState;
use super::query::{Answers, Brokers, Local, Query};
use super::route::Route;
use crate::extract::Params;
use axum::Json;
use axum::extract::State;
use axum::http::Method;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use tidemill_diagnostics::documents::events::{ClientEvent, ClientEvents, EventKind};
use tidemill_diagnostics::documents::{MissingBroker, time};

/// A connection is accepted within this time of the takeover that it causes. The owner waits for at most 5 s.
const TAKEOVER_MS_MAX: u64 = 10_000;

#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ReadEvents {
    /// The client ID. An empty value selects rejected connections without a client ID, such as TLS failures.
    #[serde(default)]
    client: String,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct TimedEvent {
    pub(crate) first_ms: u64,
    pub(crate) last_ms: u64,
    pub(crate) event: ClientEvent,
}

/// The content of [`ClientEvents`] with Unix times.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct History {
    pub(crate) events: Vec<TimedEvent>,
    pub(crate) complete_since_ms: u64,
    pub(crate) connections_complete_since_ms: u64,
    pub(crate) missing: Vec<MissingBroker>,
}

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/v1/events", list, "listEvents", "List the recent events of a client")
            .query::<ReadEvents>()
            .json::<ClientEvents>(200, "The events on all brokers. The client can be offline.")
            .problem(400, "A parameter is unknown."),
    ]
}

async fn list(
    State(state): State<Arc<AdminState>>,
    Params(ReadEvents { client: client_id }): Params<ReadEvents>,
) -> Json<ClientEvents> {
    let history = history(state.brokers(), &client_id).await;
    Json(ClientEvents {
        client_id,
        events: history.events.into_iter().map(|timed| timed.event).collect(),
        complete_since: time(history.complete_since_ms),
        connections_complete_since: time(history.connections_complete_since_ms),
        missing: history.missing,
    })
}

/// Merges the events of all brokers. The oldest is first.
pub(super) async fn history(brokers: &Brokers, client_id: &str) -> History {
    let Answers { answers, missing } = brokers.ask_all(&ReadEvents { client: client_id.to_owned() }).await;
    let (mut all, mut events) = (History { missing, ..History::default() }, Vec::new());
    for (_, part) in answers {
        all.complete_since_ms = all.complete_since_ms.max(part.complete_since_ms);
        all.connections_complete_since_ms =
            all.connections_complete_since_ms.max(part.connections_complete_since_ms);
        // Within one millisecond, the events of an older connection are first.
        let mut connection = None;
        for timed in part.events {
            connection = timed.event.connection.or(connection);
            events.push((connection.filter(|_| timed.event.kind != EventKind::Rejected), timed));
        }
    }
    events.sort_by_key(|(connection, timed)| (timed.first_ms, *connection));
    all.events = events.into_iter().map(|(_, timed)| timed).collect();
    add_successors(&mut all.events);
    all
}

/// Adds the address of the next connection to each takeover. Only the broker of that connection knows it.
fn add_successors(events: &mut [TimedEvent]) {
    let connected = events.iter().filter(|timed| timed.event.kind == EventKind::Connected);
    let connected: BTreeMap<_, _> = connected.map(|timed| (timed.event.connection, timed.clone())).collect();
    for TimedEvent { first_ms, event, .. } in
        events.iter_mut().filter(|timed| timed.event.kind == EventKind::TakenOver)
    {
        if let Some((_, next)) = connected.iter().find(|(connection, _)| **connection > event.connection)
            && next.first_ms.abs_diff(*first_ms) <= TAKEOVER_MS_MAX
            && let ClientEvent { address: Some(address), broker, .. } = &next.event
        {
            event.reason = format!("a connection from {address} to {broker} took over the session");
            (event.by_address, event.by_broker) = (Some(address.clone()), Some(broker.clone()));
        }
    }
}

impl Query for ReadEvents {
    const NAME: &'static str = "events";
    type Answer = History;

    async fn answer(self, local: &Local) -> History {
        let (registry, broker) = (&local.parts.registry, local.parts.own.id.to_string());
        let client = registry.find(&self.client);
        let recorded = local.parts.metrics.diagnostics().events.read(&self.client);
        let entries = recorded.entries.iter();
        let mut events: Vec<_> = entries
            .map(|entry| TimedEvent {
                first_ms: entry.first_ms,
                last_ms: entry.last_ms,
                event: entry.document(&broker),
            })
            .collect();
        // The registry still describes an open connection after the pool has evicted its event.
        if let Some(client) =
            client.filter(|client| events.iter().all(|timed| timed.event.connection != Some(client.number())))
        {
            let time_ms = client.accepted_ms();
            let event = client.connected_event().document(&broker, time_ms);
            events.insert(0, TimedEvent { first_ms: time_ms, last_ms: time_ms, event });
        }
        History {
            events,
            complete_since_ms: recorded.complete_since_ms.max(registry.started_ms()),
            connections_complete_since_ms: recorded.connections_complete_since_ms.max(registry.started_ms()),
            missing: Vec::new(),
        }
    }
}
