//! `/v1/backups`, and the peer requests of an online backup.

use super::AdminState;
use super::query::{Local, Query};
use super::route::{Parameter, Route};
use crate::extract::{Params, Path};
use axum::Json;
use axum::extract::State;
use axum::http::{Method, StatusCode};
use futures::future::BoxFuture;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::num::NonZeroU16;
use std::sync::Arc;
use tidemill_backup::online::{Backups, Job, JobState, Owners};
use tidemill_contract::admin::backups::{Backup, BackupList};
use tidemill_core::partition::PartitionGroup;
use tidemill_streams::http::Failure;

const COORDINATING_GROUP: PartitionGroup = PartitionGroup(0);
const NOT_CONFIGURED: &str = "backups are not configured; set backup.url in the config or in the MqttCluster";

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Selection {
    /// The maximum number of stored backups. The default is 100.
    limit: Option<NonZeroU16>,
    /// Whether to list only the online backups of this store.
    #[serde(default)]
    own: bool,
}

pub(super) fn routes() -> Vec<Route> {
    let unavailable = "The backup location or the owner of partition group 0 is unavailable.";
    vec![
        Route::new(Method::GET, "/v1/backups", list, "listBackups", "List the backups")
            .query::<Selection>()
            .json::<BackupList>(200, "The newest backups.")
            .problem(400, "A parameter is invalid.")
            .problem(503, unavailable),
        Route::new(Method::POST, "/v1/backups", create, "createBackup", "Start an online backup")
            .json::<Backup>(202, "The backup has started.")
            .problem(409, "A backup is running, or backups are not configured.")
            .problem(503, unavailable),
        Route::new(Method::GET, "/v1/backups/{id}", show, "getBackup", "Get a backup")
            .parameter(Parameter::path::<String>("id", "The ID of the backup."))
            .json::<Backup>(200, "The backup.")
            .problem(404, "The backup does not exist, or was interrupted.")
            .problem(409, "Backups are not configured.")
            .problem(503, unavailable),
    ]
}

pub(super) async fn coordinate(state: &AdminState) {
    if let Some(backups) = &state.parts.cluster.backups {
        backups.coordinator.run(state).await;
    }
}

async fn list(
    State(state): State<Arc<AdminState>>,
    Params(Selection { limit, own }): Params<Selection>,
) -> Result<Json<BackupList>, Failure> {
    let Ok(Backups { repository, coordinator, .. }) = configured(&state) else { return Ok(Json::default()) };
    // The stored backups are also needed while the cluster has no coordinator.
    let attempt = ask_owner(&state, COORDINATING_GROUP, AskCoordinator::Attempt).await.ok().flatten();
    let (limit, source) = (limit.map_or(100, NonZeroU16::get), if own { coordinator.source() } else { "" });
    let stored = repository.list(limit.into(), source).await.map_err(Failure::unavailable)?;
    let attempt = attempt.filter(|attempt| stored.iter().all(|backup| backup.id != attempt.id));
    Ok(Json(BackupList { url: Some(repository.url()), backups: attempt.into_iter().chain(stored).collect() }))
}

async fn create(State(state): State<Arc<AdminState>>) -> Result<(StatusCode, Json<Backup>), Failure> {
    configured(&state)?;
    let started =
        ask_owner(&state, COORDINATING_GROUP, AskCoordinator::Start).await.map_err(Failure::unavailable)?;
    let running = || Failure::new(StatusCode::CONFLICT, "a backup is running; retry when it has finished");
    Ok((StatusCode::ACCEPTED, Json(started.ok_or_else(running)?)))
}

async fn show(State(state): State<Arc<AdminState>>, Path(id): Path<String>) -> Result<Json<Backup>, Failure> {
    let repository = &configured(&state)?.repository;
    let missing = match ask_owner(&state, COORDINATING_GROUP, AskCoordinator::Attempt).await {
        Ok(Some(attempt)) if attempt.id == id => return Ok(Json(attempt)),
        Ok(_) => Failure::new(
            StatusCode::NOT_FOUND,
            format!("the backup {id:?} does not exist, or was interrupted"),
        ),
        Err(reason) => Failure::unavailable(reason),
    };
    repository.find(&id).await.map_err(Failure::unavailable)?.map(Json).ok_or(missing)
}

fn configured(state: &AdminState) -> Result<&Backups, Failure> {
    state.parts.cluster.backups.as_deref().ok_or_else(|| Failure::new(StatusCode::CONFLICT, NOT_CONFIGURED))
}

async fn ask_owner<T>(
    state: &AdminState,
    group: PartitionGroup,
    query: impl Query<Answer = Result<T, String>>,
) -> Result<T, String> {
    let owner = state.parts.cluster.view.borrow().owners.get(usize::from(group.0)).cloned().flatten();
    let owner = owner.ok_or_else(|| format!("partition group {} has no owner", group.0))?.member.id;
    let answer = state
        .brokers()
        .try_ask(&owner, &query)
        .await
        .map_err(|failure| format!("broker {owner} {failure}"))?;
    answer.map_err(|reason| format!("broker {owner}: {reason}"))
}

impl Owners for AdminState {
    fn is_coordinator(&self) -> bool {
        let view = self.parts.cluster.view.borrow();
        self.parts.validity.is_valid()
            && view.owners.first().and_then(Option::as_ref).is_some_and(|owner| owner.member == view.own)
    }

    fn poll(&self, group: PartitionGroup, job: Job) -> BoxFuture<'_, Result<JobState, String>> {
        Box::pin(ask_owner(self, group, job))
    }
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum AskCoordinator {
    Start,
    Attempt,
}

impl Query for AskCoordinator {
    const NAME: &'static str = "backup.coordinator";
    type Answer = Result<Option<Backup>, String>;

    async fn answer(self, local: &Local) -> Self::Answer {
        let admin = local
            .admin()
            .filter(|admin| admin.is_coordinator())
            .ok_or("it no longer owns partition group 0")?;
        let coordinator = &admin.parts.cluster.backups.as_ref().ok_or(NOT_CONFIGURED)?.coordinator;
        Ok(match self {
            Self::Start => coordinator.start(),
            Self::Attempt => coordinator.attempt(),
        })
    }
}

impl Query for Job {
    const NAME: &'static str = "backup.export";
    type Answer = Result<JobState, String>;

    async fn answer(self, local: &Local) -> Self::Answer {
        let admin = local.admin().ok_or("it is starting or stopping")?;
        Ok(admin.parts.cluster.backups.as_ref().ok_or(NOT_CONFIGURED)?.worker.poll(self).await)
    }
}
