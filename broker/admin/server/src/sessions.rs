//! `/v1/sessions`: persistent sessions, listed, shown and ended.

use super::AdminState;
use super::paging::Span;
use super::query::Local;
use super::refusal::{OWNER_UNAVAILABLE, Refusal};
use super::route::{Parameter, Route};
use super::search::{Found, gather, search};
use super::survey::documents::build_summary;
use crate::extract::{Params, Path};
use axum::Json;
use axum::extract::State;
use axum::http::{Method, StatusCode};
use futures::future::BoxFuture;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tidemill_contract::admin::sessions::{Session, SessionPage, SessionSummary};
use tidemill_core::owner::search::Search;
use tidemill_diagnostics::events::Event;
use tidemill_runtime::clock::unix_ms;

const LOG_TARGET: &str = "tidemill_broker::admin::sessions";

/// The persistent sessions of the cluster.
pub trait SessionDirectory: Send + Sync + 'static {
    /// The sessions of `span`, by client id.
    fn list(&self, span: Span) -> BoxFuture<'static, Result<Vec<SessionSummary>, Refusal>>;

    fn show(&self, client_id: String) -> BoxFuture<'static, Result<Session, Refusal>>;

    /// Ends a session, durably; its connection is closed with 0x98.
    fn end(&self, client_id: String) -> BoxFuture<'static, Result<(), Refusal>>;
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Parameters {
    /// Selects the client IDs that start with this value.
    #[schemars(extend("default" = ""))]
    prefix: Option<String>,
    /// `name` (the default), or `backlog` for one page with the largest backlogs.
    sort: Option<String>,
    /// The maximum number of sessions on a page.
    #[schemars(range(min = 1, max = 1_000), extend("default" = 100))]
    limit: Option<usize>,
    /// The `next` cursor from the previous page.
    after: Option<String>,
}

pub(super) fn routes() -> Vec<Route> {
    // The rest of the path, because a client ID can contain `/`.
    let path = "/v1/sessions/{*clientId}";
    let for_one_session = |route: Route| {
        route
            .parameter(Parameter::path::<String>(
                "clientId",
                "The percent-encoded client ID. A `/` does not need encoding.",
            ))
            .problem(400, "The client ID is not valid UTF-8.")
            .problem(404, "The session does not exist.")
            .problem(503, OWNER_UNAVAILABLE)
    };
    vec![
        Route::new(Method::GET, "/v1/sessions", list, "listSessions", "List persistent sessions")
            .query::<Parameters>()
            .json::<SessionPage>(200, "A page of the sessions of the whole cluster.")
            .problem(400, "The limit or the cursor is invalid.")
            .problem(503, OWNER_UNAVAILABLE),
        for_one_session(Route::new(Method::GET, path, show, "showSession", "Get a persistent session"))
            .json::<Session>(200, "The session with its subscriptions."),
        for_one_session(Route::new(Method::DELETE, path, end, "endSession", "Delete a persistent session"))
            .empty(
                204,
                "The deletion is stored. The client is disconnected with Administrative action (0x98).",
            ),
    ]
}

async fn list(
    State(state): State<Arc<AdminState>>,
    Params(Parameters { prefix, sort, limit, after }): Params<Parameters>,
) -> Result<Json<SessionPage>, Refusal> {
    let span = Span::new(prefix, limit, after.as_deref())?;
    match (sort.as_deref(), after) {
        (None | Some("name"), _) => {}
        (Some("backlog"), None) => {
            return LargestBacklogs { prefix: span.prefix, limit: span.limit - 1 }
                .list(&state)
                .await
                .map(Json);
        }
        _ => return Err(Refusal::BadRequest("sort: expected name, or backlog without after".to_owned())),
    }
    let mut sessions = state.parts.cluster.sessions.list(span.clone()).await?;
    let next = span.end_page(&mut sessions, |session| &session.client_id);
    Ok(Json(SessionPage { sessions, next }))
}

async fn show(
    State(state): State<Arc<AdminState>>,
    Path(client_id): Path<String>,
) -> Result<Json<Session>, Refusal> {
    state.parts.cluster.sessions.show(client_id).await.map(Json)
}

async fn end(
    State(state): State<Arc<AdminState>>,
    Path(client_id): Path<String>,
) -> Result<StatusCode, Refusal> {
    state.parts.cluster.sessions.end(client_id.clone()).await?;
    state.parts.metrics.diagnostics().record_event(&client_id, unix_ms(), Event::SessionDeleted);
    tracing::info!(target: LOG_TARGET, client_id = &client_id[..], "session deleted by an administrator");
    Ok(StatusCode::NO_CONTENT)
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct LargestBacklogs {
    prefix: String,
    limit: usize,
}

impl LargestBacklogs {
    async fn list(self, state: &AdminState) -> Result<SessionPage, Refusal> {
        let (sessions, missing) = gather(state, &self).await;
        match missing.first() {
            Some(one) => {
                Err(Refusal::SessionsUnavailable { reason: format!("{} {}", one.broker, one.reason) })
            }
            None => Ok(SessionPage { sessions: self.largest(sessions), next: None }),
        }
    }

    fn largest(&self, mut sessions: Vec<SessionSummary>) -> Vec<SessionSummary> {
        sessions
            .sort_by(|a, b| b.lag.messages.cmp(&a.lag.messages).then_with(|| a.client_id.cmp(&b.client_id)));
        sessions.truncate(self.limit);
        sessions
    }
}

impl super::query::Query for LargestBacklogs {
    const NAME: &'static str = "largestBacklogs";
    type Answer = Found<SessionSummary>;

    async fn answer(self, local: &Local) -> Self::Answer {
        let Found { items, groups } = search(local, Search::Backlog(self.prefix.clone()), self.limit).await;
        Found {
            items: self.largest(items.iter().map(|(session, _)| build_summary(session)).collect()),
            groups,
        }
    }
}
