//! `/v1/sessions`: persistent sessions, listed, shown and ended.

use super::AdminState;
use super::paging::{ListQuery, Span};
use super::refusal::{OWNER_UNAVAILABLE, Refusal};
use super::route::{Parameter, Route};
use axum::Json;
use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{Path, Query, State};
use axum::http::{Method, StatusCode};
use futures::future::BoxFuture;
use std::sync::Arc;
use tidemill_contract::admin::sessions::{Session, SessionPage, SessionSummary};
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
            .query::<ListQuery>()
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
    query: Result<Query<ListQuery>, QueryRejection>,
) -> Result<Json<SessionPage>, Refusal> {
    let span = Span::parse(query)?;
    let mut sessions = state.parts.cluster.sessions.list(span.clone()).await?;
    let next = span.end_page(&mut sessions, |session| &session.client_id);
    Ok(Json(SessionPage { sessions, next }))
}

async fn show(
    State(state): State<Arc<AdminState>>,
    client_id: Result<Path<String>, PathRejection>,
) -> Result<Json<Session>, Refusal> {
    let Path(client_id) = client_id.map_err(|error| Refusal::BadRequest(error.body_text()))?;
    state.parts.cluster.sessions.show(client_id).await.map(Json)
}

async fn end(
    State(state): State<Arc<AdminState>>,
    client_id: Result<Path<String>, PathRejection>,
) -> Result<StatusCode, Refusal> {
    let Path(client_id) = client_id.map_err(|error| Refusal::BadRequest(error.body_text()))?;
    state.parts.cluster.sessions.end(client_id.clone()).await?;
    state.parts.metrics.diagnostics().record_event(&client_id, unix_ms(), Event::SessionDeleted);
    tracing::info!(target: LOG_TARGET, client_id = &client_id[..], "session deleted by an administrator");
    Ok(StatusCode::NO_CONTENT)
}
