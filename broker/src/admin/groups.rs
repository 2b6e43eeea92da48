//! `/v1/groups`: groups of shared subscriptions, listed and shown.

use super::AdminState;
use super::paging::{ListQuery, Span};
use super::refusal::Refusal;
use axum::Json;
use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{Path, Query, State};
use axum::routing::get;
use futures::future::BoxFuture;
use std::sync::Arc;
use tidemill_contract::admin::groups::{Group, GroupPage};
use tidemill_core::topic::SharedFilter;

/// The groups of the cluster.
pub trait GroupDirectory: Send + Sync + 'static {
    /// The groups of `span`, by name.
    fn list(&self, span: Span) -> BoxFuture<'static, Result<Vec<Group>, Refusal>>;

    fn show(&self, target: SharedFilter) -> BoxFuture<'static, Result<Group, Refusal>>;
}

/// The routes below `/v1`.
pub(super) fn routes() -> axum::Router<Arc<AdminState>> {
    axum::Router::new().route("/v1/groups", get(list)).route("/v1/groups/{*name}", get(show))
}

async fn list(
    State(state): State<Arc<AdminState>>,
    query: Result<Query<ListQuery>, QueryRejection>,
) -> Result<Json<GroupPage>, Refusal> {
    let span = Span::parse(query)?;
    let mut groups = state.parts.cluster.groups.list(span.clone()).await?;
    let next = span.end_page(&mut groups, |group| &group.name);
    Ok(Json(GroupPage { groups, next }))
}

async fn show(
    State(state): State<Arc<AdminState>>,
    name: Result<Path<String>, PathRejection>,
) -> Result<Json<Group>, Refusal> {
    let Path(name) = name.map_err(|error| Refusal::BadRequest(error.body_text()))?;
    let Some(target) = SharedFilter::parse(&name.as_str().into()) else {
        return Err(Refusal::BadRequest(format!("{name:?} is not of the form $share/<ShareName>/<filter>")));
    };
    state.parts.cluster.groups.show(target).await.map(Json)
}
