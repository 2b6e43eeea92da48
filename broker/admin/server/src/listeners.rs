//! `/v1/listeners`: the open listeners of all brokers.

use crate::AdminState;
use crate::clients::queries::run_scan;
use crate::query::{Answers, Local, Query};
use crate::route::Route;
use axum::Json;
use axum::extract::State;
use axum::http::Method;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::sync::Arc;
use tidemill_diagnostics::documents::listeners::{ListenerList, ListenerStatus};

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/v1/listeners", list, "listListeners", "List the listeners")
            .json::<ListenerList>(200, "The open listeners of each broker."),
    ]
}

async fn list(State(state): State<Arc<AdminState>>) -> Json<ListenerList> {
    let Answers { answers, missing } = state.brokers().ask_all(&ListListeners {}).await;
    let mut listeners: Vec<_> = answers.into_iter().flat_map(|(_, listeners)| listeners).collect();
    listeners.sort_by(|a, b| a.name.cmp(&b.name));
    Json(ListenerList { listeners, missing })
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ListListeners {}

impl Query for ListListeners {
    const NAME: &'static str = "listeners";
    type Answer = Vec<ListenerStatus>;

    async fn answer(self, local: &Local) -> Self::Answer {
        let Some(state) = local.admin() else { return Vec::new() };
        let counts = run_scan(local, |parts| {
            let mut counts = HashMap::new();
            parts
                .registry
                .scan()
                .for_each(|client| *counts.entry(client.origin.entrance.name.clone()).or_insert(0) += 1);
            counts
        })
        .await;
        let config = state.parts.config.borrow().clone();
        let build = |(name, url): &(String, String)| {
            let listener = config.listeners.0.iter().find(|listener| listener.name == *name)?;
            Some(ListenerStatus {
                name: name.clone(),
                broker: local.parts.own.id.to_string(),
                url: url.clone(),
                anonymous: config.auth.admits_anonymous(listener),
                client_certificates: listener.takes_certificates(),
                proxy_protocol: listener.proxy_protocol,
                clients: (!listener.protocol.is_http())
                    .then(|| counts.get(name.as_str()).copied().unwrap_or(0)),
            })
        };
        state.parts.streams.services.listener_urls.get().into_iter().flatten().filter_map(build).collect()
    }
}
