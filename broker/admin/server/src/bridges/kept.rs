//! `/v1/bridges/{bridge}/dead-letters`: the kept messages of a bridge, for the whole cluster.

use crate::AdminState;
use crate::extract::{Params, Path};
use crate::paging::{ListQuery, Span};
use crate::refusal::Refusal;
use crate::route::{Parameter, Route};
use axum::Json;
use axum::extract::State;
use axum::http::Method;
use schemars::JsonSchema;
use serde::Deserialize;
use std::sync::Arc;
use std::time::Duration;
use tidemill_contract::admin::bridges::{KeptMessageChange, KeptMessagePage};
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Selection {
    /// Selects the messages whose ID starts with this value.
    #[schemars(extend("default" = "dead/"))]
    prefix: Option<String>,
}

impl Selection {
    /// Waiting messages are selected only by an explicit prefix.
    fn prefix(&self) -> &str {
        self.prefix.as_deref().filter(|prefix| !prefix.is_empty()).unwrap_or("dead/")
    }
}

pub(super) fn routes() -> [Route; 3] {
    let (path, resend_path) =
        ("/v1/bridges/{bridge}/dead-letters", "/v1/bridges/{bridge}/dead-letters/resend");
    let routes = [
        Route::new(Method::GET, path, list, "listDeadLetters", "List the kept messages of a bridge")
            .query::<ListQuery>()
            .json::<KeptMessagePage>(200, "A page of messages."),
        Route::new(Method::DELETE, path, delete, "deleteDeadLetters", "Delete kept messages of a bridge")
            .query::<Selection>()
            .json::<KeptMessageChange>(200, "The selected messages are deleted."),
        Route::new(Method::POST, resend_path, resend, "resendDeadLetters", "Resend dead letters of a bridge")
            .query::<Selection>()
            .json::<KeptMessageChange>(200, "The bridge has accepted the messages that were not skipped."),
    ];
    routes.map(|route| {
        route
            .parameter(Parameter::path::<String>("bridge", "The name of the bridge."))
            .problem(400, "A parameter is invalid.")
            .problem(404, "The bridge does not exist.")
            .problem(503, "The store or the target did not respond in time. A change can still complete.")
    })
}

async fn list(
    state: State<Arc<AdminState>>,
    Path(name): Path<String>,
    span: Span,
) -> Result<Json<KeptMessagePage>, Refusal> {
    let mut messages =
        in_time(async { Ok(state.parts.bridges.kept_messages(&name, &span.prefix).await) }).await?;
    if messages.is_empty() {
        require_bridge(&state, &name)?;
    }
    messages.retain(|message| Some(&message.id) > span.after.as_ref());
    let next = span.end_page(&mut messages, |message| &message.id);
    Ok(Json(KeptMessagePage { messages, next }))
}

async fn delete(
    state: State<Arc<AdminState>>,
    Path(name): Path<String>,
    Params(selection): Params<Selection>,
) -> Result<Json<KeptMessageChange>, Refusal> {
    let change = in_time(state.parts.bridges.delete_kept(&name, selection.prefix())).await?;
    if change.changed == 0 {
        require_bridge(&state, &name)?;
    }
    Ok(Json(change))
}

async fn resend(
    State(state): State<Arc<AdminState>>,
    Path(name): Path<String>,
    Params(selection): Params<Selection>,
) -> Result<Json<KeptMessageChange>, Refusal> {
    require_bridge(&state, &name)?;
    // A canceled request would leave the resent messages in the list.
    let task = tokio::spawn(async move { state.parts.bridges.resend(&name, selection.prefix()).await });
    in_time(async { task.await.map_err(|error| error.to_string())? }).await.map(Json)
}

pub(super) fn require_bridge(state: &AdminState, name: &str) -> Result<(), Refusal> {
    let exists = state.parts.bridges.statuses().iter().any(|status| status.name == name);
    exists.then_some(()).ok_or_else(|| Refusal::NoBridge { name: name.to_owned() })
}

async fn in_time<T>(work: impl Future<Output = Result<T, String>>) -> Result<T, Refusal> {
    let late = |_| Err("the store or the target did not respond within 20 s".to_owned());
    timeout(TIMEOUT, work).await.unwrap_or_else(late).map_err(|reason| Refusal::BridgeUnavailable { reason })
}
