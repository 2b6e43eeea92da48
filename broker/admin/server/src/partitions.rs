//! `/v1/partitions`: partitions that are refused, and the way back.

use super::AdminState;
use super::audit::Audit;
use super::refusal::Refusal;
use super::route::{Parameter, Route};
use super::streams::streams;
use crate::extract::{Params, Path};
use axum::extract::State;
use axum::http::{Method, StatusCode};
use axum::{Extension, Json};
use futures::future::{BoxFuture, join_all};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tidemill_cluster_api::ClusterView;
use tidemill_contract::admin::partitions::{RefusedPartition, RefusedPartitions};
use tidemill_core::partition::{Partition, Partitioning};
use tidemill_streams::service::Streams;

const LOG_TARGET: &str = "tidemill_broker::admin::partitions";

/// Why a loss is not accepted.
///
/// Brokers send it to each other as JSON, so its names are part of the peer protocol.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "camelCase")]
pub enum AcceptLossError {
    /// The partition cannot be served without what is lost. Answered with 409.
    #[error("partition {partition} cannot be served: {reason}")]
    Impossible { partition: u16, reason: String },
    /// Its group is not open at this broker. Answered with 503; a retry can succeed.
    #[error("partition {partition} is not open on this broker; retry later")]
    Unavailable { partition: u16 },
    /// Some owners did not respond. Answered with 503; a retry can succeed.
    #[error("the loss was not accepted for {gaps}; retry later")]
    Incomplete { gaps: String },
}

/// What became of an accepted loss. Its names are part of the peer protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum LossAccepted {
    /// The partition will be served soon.
    Begun,
    /// It is not refused.
    NothingLost,
}

impl LossAccepted {
    /// The result for several partitions: the first error, or whether any had a loss.
    pub(super) fn of_all(results: Vec<Result<Self, AcceptLossError>>) -> Result<Self, AcceptLossError> {
        let results: Vec<Self> = results.into_iter().collect::<Result<_, _>>()?;
        Ok(if results.contains(&Self::Begun) { Self::Begun } else { Self::NothingLost })
    }

    fn status(self) -> StatusCode {
        match self {
            Self::Begun => StatusCode::ACCEPTED,
            Self::NothingLost => StatusCode::NO_CONTENT,
        }
    }
}

#[derive(Deserialize, JsonSchema)]
struct AcceptQuery {
    /// Accepts the loss on every broker of the cluster.
    #[schemars(extend("default" = false))]
    cluster: Option<bool>,
}

/// The partitions that this broker owns.
pub trait PartitionDirectory: Send + Sync + 'static {
    fn refused(&self) -> BoxFuture<'static, RefusedPartitions>;

    /// Serves a refused partition again, without what it lost.
    fn accept_loss(&self, partition: Partition) -> BoxFuture<'static, Result<LossAccepted, AcceptLossError>>;
}

/// The partitions of all brokers.
pub trait ClusterPartitions: Send + Sync + 'static {
    /// Has the owner of every partition accept its loss.
    fn accept_losses(&self) -> BoxFuture<'static, Result<LossAccepted, AcceptLossError>>;
}

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new(
            Method::GET,
            "/v1/partitions/refused",
            refused,
            "listRefusedPartitions",
            "List the rejected partitions of this broker",
        )
        .json::<RefusedPartitions>(200, "The rejected partitions."),
        Route::new(
            Method::POST,
            "/v1/partitions/accept-loss",
            accept_all_losses,
            "acceptAllLosses",
            "Accept the data loss in all rejected partitions of this broker, or of the cluster",
        )
        .query::<AcceptQuery>()
        .problem(400, "The query is invalid.")
        .empty(202, "The loss is accepted. The broker serves the partitions as soon as they are ready.")
        .empty(204, "No partition is rejected.")
        .problem(409, "The state of a partition is corrupt. The loss is accepted for the other partitions.")
        .problem(503, "A partition group is not open. The loss is accepted for the other partitions."),
        Route::new(
            Method::POST,
            "/v1/partitions/{partition}/accept-loss",
            accept_loss,
            "acceptLoss",
            "Accept the data loss in a rejected partition",
        )
        .parameter(Parameter::path::<u16>("partition", "The partition number."))
        .empty(202, "The loss is accepted. The broker serves the partition as soon as it is ready.")
        .empty(204, "The partition is not rejected.")
        .problem(400, "The partition is not a number.")
        .problem(404, "The partition does not exist.")
        .problem(409, "The state of the partition is corrupt. Accepting the loss cannot repair it.")
        .problem(421, "Another broker owns the partition. Send the request to the broker in `detail`.")
        .problem(503, "The partition group is not open at the moment. Retry the request."),
    ]
}

async fn refused(State(state): State<Arc<AdminState>>) -> Json<RefusedPartitions> {
    let mut refused = state.parts.cluster.partitions.refused().await;
    let of_stream =
        |(home, reason): (Partition, _)| RefusedPartition { partition: home.0, reason, accepted: false };
    refused.partitions.extend(streams(&state).log_losses().into_iter().map(of_stream));
    Json(refused)
}

async fn accept_loss(
    State(state): State<Arc<AdminState>>,
    Path(number): Path<u16>,
) -> Result<StatusCode, Refusal> {
    let parts = &state.parts;
    let partition = parts.partitioning.partitions().find(|partition| partition.0 == number);
    let partition = partition.ok_or(Refusal::NoPartition(number))?;
    if let Some(owner) = owner_elsewhere(parts.partitioning, &parts.cluster.view.borrow(), partition) {
        return Err(Refusal::Elsewhere { partition: number, owner });
    }
    let accepted = accept(&*parts.cluster.partitions, streams(&state), partition).await;
    accepted.map(LossAccepted::status).map_err(Refusal::Loss)
}

async fn accept_all_losses(
    State(state): State<Arc<AdminState>>,
    Extension(audit): Extension<Audit>,
    Params(query): Params<AcceptQuery>,
) -> Result<StatusCode, Refusal> {
    if query.cluster == Some(true) {
        audit.target("all brokers");
        let accepted = state.parts.cluster.all_partitions.accept_losses().await;
        return accepted.map(LossAccepted::status).map_err(Refusal::Loss);
    }
    let (partitioning, view) = (state.parts.partitioning, &state.parts.cluster.view);
    let is_own = |partition: &Partition| owner_elsewhere(partitioning, &view.borrow(), *partition).is_none();
    let own = partitioning.partitions().filter(is_own);
    let accepting = own.map(|partition| accept(&*state.parts.cluster.partitions, streams(&state), partition));
    LossAccepted::of_all(join_all(accepting).await).map(LossAccepted::status).map_err(Refusal::Loss)
}

/// Accepts the loss of the sessions and streams of a partition that this broker owns.
pub(super) async fn accept(
    partitions: &dyn PartitionDirectory,
    streams: &Streams,
    partition: Partition,
) -> Result<LossAccepted, AcceptLossError> {
    let of_sessions = partitions.accept_loss(partition).await?;
    let impossible = |reason| AcceptLossError::Impossible { partition: partition.0, reason };
    let of_streams = streams.accept_log_losses(partition).await.map_err(impossible)?;
    let accepted = if of_streams { LossAccepted::Begun } else { of_sessions };
    if accepted == LossAccepted::Begun {
        tracing::warn!(target: LOG_TARGET, partition = partition.0, "an administrator accepted the data loss in the partition");
    }
    Ok(accepted)
}

/// The owner of a partition, if it is another broker than this one.
fn owner_elsewhere(partitioning: Partitioning, view: &ClusterView, partition: Partition) -> Option<String> {
    let group = partitioning.group_of(partition);
    let (_, owner) = partitioning.groups().zip(&view.owners).find(|(other, _)| *other == group)?;
    let owner = &owner.as_ref()?.member;
    (*owner != view.own).then(|| owner.id.to_string())
}
