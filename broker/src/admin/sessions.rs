//! `/v1/sessions`: persistent sessions, listed, shown and ended.

use super::AdminState;
use super::paging::{ListQuery, Span};
use super::refusal::Refusal;
use axum::Json;
use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::routing::get;
use futures::future::BoxFuture;
use std::sync::Arc;
use tidemill_contract::admin::sessions::{Session, SessionPage, SessionSummary};

/// The persistent sessions of the cluster.
pub trait SessionDirectory: Send + Sync + 'static {
    /// The sessions of `span`, by client id.
    fn list(&self, span: Span) -> BoxFuture<'static, Result<Vec<SessionSummary>, Refusal>>;

    fn show(&self, client_id: String) -> BoxFuture<'static, Result<Session, Refusal>>;

    /// Ends a session, durably; its connection is closed with 0x98.
    fn end(&self, client_id: String) -> BoxFuture<'static, Result<(), Refusal>>;
}

/// The routes below `/v1`.
pub(super) fn routes() -> axum::Router<Arc<AdminState>> {
    axum::Router::new()
        .route("/v1/sessions", get(list))
        // The rest of the path: a client id may have a `/` in it.
        .route("/v1/sessions/{*client_id}", get(show).delete(end))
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
    tracing::info!(%client_id, "session deleted by an administrator");
    Ok(StatusCode::NO_CONTENT)
}
