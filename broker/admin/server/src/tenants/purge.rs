//! Deletes the data of a removed tenant, one batch for each request.

use crate::AdminState;
use crate::extract::{Params, Path};
use crate::paging::Span;
use crate::query::{Local, Query};
use crate::refusal::Refusal;
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use futures::future::try_join_all;
use futures::{StreamExt, stream};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;
use tidemill_contract::config::Selectors;
use tidemill_core::owner::tenants::delete_groups;
use tidemill_core::tenant::Tenant;
use tidemill_core::topic::TopicFilter;
use tidemill_diagnostics::documents::tenants::TenantPurge;
use tidemill_streams::http::Failure;
use tokio::time::timeout;

const BATCH: usize = 500;
const CONCURRENCY: usize = 8;
const REQUEST_WAIT: Duration = Duration::from_secs(20);
const OWNER_WAIT: Duration = Duration::from_secs(3);

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Options {
    /// Purges the tenant although it has users. They can then connect without a tenant.
    #[serde(default)]
    keep_users: bool,
}

pub(super) async fn purge(
    State(state): State<Arc<AdminState>>,
    Path(name): Path<String>,
    Params(Options { keep_users }): Params<Options>,
) -> Result<Json<TenantPurge>, Failure> {
    let tenants = state.gate().tenants();
    if tenants.account(&name).is_some() {
        return Err(conflict(format!("tenant {name} is still configured; remove it from tenants first")));
    }
    let missing = || Failure::new(StatusCode::NOT_FOUND, format!("the tenant {name:?} does not exist"));
    let record = tenants.records().remove(&name).ok_or_else(missing)?;
    if let Some(stream) =
        state.parts.streams.streams.definitions().iter().find(|stream| stream.tenant.as_ref() == Some(&name))
    {
        return Err(conflict(format!(
            "the stream {} belongs to tenant {name}; delete it first",
            stream.name
        )));
    }
    if let Some(user) = find_user(&state, &name, record)?.filter(|_| !keep_users) {
        return Err(conflict(format!(
            "the user {user:?} could then connect without a tenant; delete the users first, or use keepUsers (--keep-users)"
        )));
    }
    let deleted = timeout(REQUEST_WAIT, delete_batch(&state, Tenant::new(&name))).await;
    deleted.map_err(|_| Failure::unavailable("the store does not respond; repeat the request"))?.map(Json)
}

/// A stored user or a user of a file that belongs to the removed tenant.
fn find_user(state: &AdminState, name: &str, record: Selectors) -> Result<Option<String>, Failure> {
    let (gate, mut users) = (state.gate(), Vec::new());
    for pattern in record.users.into_iter().chain([format!("{name}/")]) {
        let start = Bound::Included(pattern.trim_end_matches('*'));
        users.extend(
            gate.user_table()
                .list(start, BATCH)
                .map_err(Failure::unavailable)?
                .into_iter()
                .map(|(user, _)| user),
        );
        users.extend(gate.file_users(start, BATCH, &|_| true).into_iter().map(|(user, _)| user));
    }
    Ok(users.into_iter().find(|user| gate.tenants().is_of_removed(name, user)))
}

async fn delete_batch(state: &AdminState, tenant: Tenant) -> Result<TenantPurge, Failure> {
    let (name, router, directory) =
        (tenant.name().to_owned(), &state.parts.router, &state.parts.cluster.sessions);
    ask_all(state, DeleteGroups { tenant: name.clone(), only_check: true }).await?;
    let sessions = directory
        .list(Span { prefix: tenant.client_id(""), after: None, limit: BATCH })
        .await
        .map_err(Failure::unavailable)?;
    let mut result = TenantPurge { sessions: sessions.len() as u64, ..TenantPurge::default() };
    let mut ending =
        stream::iter(sessions).map(|session| directory.end(session.client_id)).buffer_unordered(CONCURRENCY);
    while let Some(ended) = ending.next().await {
        if !matches!(ended, Err(Refusal::NoSession { .. })) {
            ended.map_err(Failure::unavailable)?;
        }
    }
    let groups = ask_all(state, DeleteGroups { tenant: name.clone(), only_check: false }).await?;
    router.catch_up_retained().await;
    for root in ["$t", "$ts"] {
        let filter = TopicFilter::parse(format!("{root}/{name}/#")).map_err(Failure::invalid)?;
        let messages = router.list_retained(&filter, None, BATCH).unwrap_or_default().messages;
        let clearing: Vec<_> = messages.iter().map(|message| router.clear_retained(&message.topic)).collect();
        result.retained_messages += try_join_all(clearing).await.map_err(Failure::unavailable)?.len() as u64;
    }
    result.complete = result.sessions + result.retained_messages + groups == 0;
    if result.complete {
        router.store_tenants(vec![(name, None)]).await.map_err(Failure::unavailable)?;
    }
    Ok(result)
}

async fn ask_all(state: &AdminState, query: DeleteGroups) -> Result<u64, Failure> {
    let all = state.brokers().ask_all(&query).await;
    let missing = all.missing.into_iter().map(|missing| (missing.broker, Err(missing.reason)));
    let answers = all.answers.into_iter().map(|(member, answer)| (member.to_string(), answer)).chain(missing);
    answers
        .map(|(broker, answer)| {
            answer.map_err(|reason| Failure::unavailable(format!("broker {broker} {reason}; retry later")))
        })
        .sum()
}

fn conflict(detail: String) -> Failure {
    Failure::new(StatusCode::CONFLICT, detail)
}

/// Deletes the shared subscriptions of a tenant. The answer is the number that the broker had.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct DeleteGroups {
    tenant: String,
    only_check: bool,
}

impl Query for DeleteGroups {
    const NAME: &'static str = "tenants.deleteGroups";
    type Answer = Result<u64, String>;

    async fn answer(self, local: &Local) -> Self::Answer {
        if local.parts.gate.tenants().account(&self.tenant).is_some() {
            return Err("still has the tenant in its config".to_owned());
        }
        let Some(owner) = local.owner.as_ref().filter(|_| !self.only_check) else { return Ok(0) };
        let counts = owner.visit(OWNER_WAIT, move |owner, now| delete_groups(owner, &self.tenant, now)).await;
        counts.into_iter().sum::<Result<_, _>>().map_err(|_| "is loading a partition group".to_owned())
    }
}
