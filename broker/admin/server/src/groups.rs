//! `/v1/groups`: groups of shared subscriptions, listed and shown.

use super::AdminState;
use super::paging::{ListQuery, Span};
use super::refusal::{OWNER_UNAVAILABLE, Refusal};
use super::route::{Parameter, Route};
use crate::extract::Path;
use axum::Json;
use axum::extract::State;
use axum::http::Method;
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

pub(super) fn routes() -> Vec<Route> {
    let name = "The percent-encoded name `$share/<ShareName>/<filter>`. A `/` does not need encoding.";
    vec![
        Route::new(Method::GET, "/v1/groups", list, "listGroups", "List shared subscription groups")
            .query::<ListQuery>()
            .json::<GroupPage>(200, "A page of the groups of the whole cluster.")
            .problem(400, "The limit or the cursor is invalid.")
            .problem(503, OWNER_UNAVAILABLE),
        Route::new(Method::GET, "/v1/groups/{*name}", show, "showGroup", "Get a shared subscription group")
            .parameter(Parameter::path::<String>("name", name))
            .json::<Group>(200, "The group.")
            .problem(400, "The name is not a valid shared subscription.")
            .problem(404, "The group does not exist.")
            .problem(503, OWNER_UNAVAILABLE),
    ]
}

async fn list(State(state): State<Arc<AdminState>>, span: Span) -> Result<Json<GroupPage>, Refusal> {
    let mut groups = state.parts.cluster.groups.list(span.clone()).await?;
    let next = span.end_page(&mut groups, |group| &group.name);
    Ok(Json(GroupPage { groups, next }))
}

async fn show(
    State(state): State<Arc<AdminState>>,
    Path(name): Path<String>,
) -> Result<Json<Group>, Refusal> {
    let Some(target) = SharedFilter::parse(&name.as_str().into()) else {
        return Err(Refusal::BadRequest(format!("{name:?} is not of the form $share/<ShareName>/<filter>")));
    };
    state.parts.cluster.groups.show(target).await.map(Json)
}
