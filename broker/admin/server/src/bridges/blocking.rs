//! `/v1/bridges/{bridge}/blocking`: sets a blocking message aside, on whichever broker has it.

use super::kept::require_bridge;
use crate::AdminState;
use crate::audit::Audit;
use crate::extract::Path;
use crate::query::{Answers, Local, Query};
use crate::refusal::Refusal;
use crate::route::{Parameter, Route};
use axum::extract::State;
use axum::http::Method;
use axum::{Extension, Json};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tidemill_contract::admin::bridges::BlockingMessage;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct SetAside {
    bridge: String,
    id: String,
}

impl Query for SetAside {
    const NAME: &'static str = "bridges.setAside";
    const TIMEOUT: Duration = Duration::from_secs(20);
    /// `None` if the message does not block the bridge on this broker.
    type Answer = Result<Option<BlockingMessage>, String>;

    async fn answer(self, local: &Local) -> Self::Answer {
        let Some(state) = local.admin() else { return Ok(None) };
        // A canceled request would leave the message in its queue, in addition to its dead letter.
        let task = tokio::spawn(async move { state.parts.bridges.set_aside(&self.bridge, &self.id).await });
        task.await.map_err(|error| error.to_string())?
    }
}

pub(super) fn route() -> Route {
    let path = "/v1/bridges/{bridge}/blocking/{id}/set-aside";
    Route::new(Method::POST, path, set_aside, "setAsideMessage", "Set aside a message that blocks a bridge")
        .parameter(Parameter::path::<String>("bridge", "The name of the bridge."))
        .parameter(Parameter::path::<String>("id", "The ID from `blocking` in the status of the bridge."))
        .json::<BlockingMessage>(200, "The message is a kept dead letter, and the bridge continues.")
        .problem(400, "A parameter is not valid UTF-8.")
        .problem(404, "The bridge does not exist, or the message does not block it. Nothing has changed.")
        .problem(503, "The dead letter cannot be kept, or a broker did not respond. It can still be stored.")
}

async fn set_aside(
    state: State<Arc<AdminState>>,
    Extension(audit): Extension<Audit>,
    Path((bridge, id)): Path<(String, String)>,
) -> Result<Json<BlockingMessage>, Refusal> {
    let query = SetAside { bridge, id };
    let Answers { answers, missing } = state.brokers().ask_all(&query).await;
    let mut reason = missing.first().map(|one| format!("broker {} {}", one.broker, one.reason));
    for (_, answer) in answers {
        match answer {
            Ok(Some(message)) => {
                audit
                    .target(format_args!("message of client {:?} on {:?}", message.client_id, message.topic));
                return Ok(Json(message));
            }
            Ok(None) => {}
            Err(error) => reason = Some(error),
        }
    }
    if let Some(reason) = reason {
        return Err(Refusal::BridgeUnavailable { reason });
    }
    require_bridge(&state, &query.bridge)?;
    Err(Refusal::NotBlocking { id: query.id })
}
