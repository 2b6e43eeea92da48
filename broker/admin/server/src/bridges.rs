//! `/v1/bridges`: the status of the bridges on this broker.

pub(crate) mod blocking;
mod kept;

use super::AdminState;
use super::refusal::Refusal;
use super::route::{Parameter, Route};
use crate::extract::Path;
use axum::Json;
use axum::extract::State;
use axum::http::Method;
use std::sync::Arc;
use tidemill_contract::admin::bridges::{BridgeList, BridgeStatus};

pub(super) fn routes() -> Vec<Route> {
    [
        Route::new(Method::GET, "/v1/bridges", list, "listBridges", "List the bridges of this broker")
            .json::<BridgeList>(200, "The status of each bridge on this broker."),
        Route::new(Method::GET, "/v1/bridges/{bridge}", show, "getBridge", "Get the status of a bridge")
            .parameter(Parameter::path::<String>("bridge", "The name of the bridge."))
            .json::<BridgeStatus>(200, "The status of the bridge on this broker.")
            .problem(400, "The name is not valid UTF-8.")
            .problem(404, "The bridge does not exist."),
        blocking::route(),
    ]
    .into_iter()
    .chain(kept::routes())
    .collect()
}

async fn list(state: State<Arc<AdminState>>) -> Json<BridgeList> {
    Json(BridgeList { bridges: state.parts.bridges.statuses() })
}

async fn show(
    state: State<Arc<AdminState>>,
    Path(name): Path<String>,
) -> Result<Json<BridgeStatus>, Refusal> {
    let status = state.parts.bridges.statuses().into_iter().find(|status| status.name == name);
    status.map(Json).ok_or(Refusal::NoBridge { name })
}
