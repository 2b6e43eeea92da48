//! `/v1/traces`: traces of one client or topic filter. Each broker records its own entries, and a read merges them.

mod page;
pub(super) mod peers;

use super::audit::Audit;
use super::refusal::Refusal;
use super::route::{Parameter, Route};
use super::{AdminState, problem, upload};
use crate::extract::{Params, Path};
use crate::paging::{LIMIT_DEFAULT, LIMIT_MAX, page_limit};
use axum::body::Body;
use axum::extract::State;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use peers::{ListTraces, MergeTraces, ReadTrace, random, recordings};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;
use std::sync::Arc;
use tidemill_core::topic::{SubscriptionTarget, TopicFilter};
use tidemill_diagnostics::documents::MissingBroker;
use tidemill_diagnostics::documents::traces::{StartedTrace, TraceList, TracePage, TraceRequest};
use tidemill_diagnostics::traces::{Definition, Replica};
use tidemill_runtime::clock::unix_ms;

/// Further traces are rejected.
const RUNNING_MAX: usize = 8;
const DURATION_SECS_DEFAULT: u32 = 300;
const DURATION_SECS_MAX: u32 = 86_400;
pub(super) const PAYLOAD_BYTES: usize = 4_096;
/// The limit for the client ID and for the filter, which brokers exchange.
const SELECTOR_BYTES_MAX: usize = 4_096;
const BODY_BYTES_MAX: u64 = 2 << 20;

type Admin = State<Arc<AdminState>>;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct EntriesQuery {
    /// The maximum number of entries on a page.
    #[schemars(range(min = 1, max = LIMIT_MAX), extend("default" = LIMIT_DEFAULT))]
    limit: Option<usize>,
    /// The `next` cursor from the previous page.
    after: Option<String>,
}

pub(super) fn routes() -> Vec<Route> {
    let id = || Parameter::path::<String>("id", "The ID of the trace.");
    vec![
        Route::new(Method::GET, "/v1/traces", list, "listTraces", "List traces")
            .json::<TraceList>(200, "The running and finished traces of the cluster."),
        Route::new(Method::POST, "/v1/traces", start, "startTrace", "Start a trace on all brokers")
            .body::<TraceRequest>(json!({"client": "sensor-7", "durationSecs": 60}))
            .json::<StartedTrace>(201, "The trace is recording.")
            .problem(400, "The request is invalid.")
            .problem(409, "Too many traces are running.")
            .problem(413, "The request is larger than 2 MiB."),
        Route::new(Method::GET, "/v1/traces/{id}", read, "readTrace", "Read the entries of a trace")
            .parameter(id())
            .query::<EntriesQuery>()
            .json::<TracePage>(200, "A page of the entries of all brokers.")
            .problem(400, "The limit or the cursor is invalid.")
            .problem(404, "The trace does not exist.")
            .problem(503, "No reachable broker has the trace."),
        Route::new(Method::DELETE, "/v1/traces/{id}", delete, "deleteTrace", "Stop and delete a trace")
            .parameter(id())
            .empty(204, "The trace is deleted. Unreachable brokers delete it later.")
            .problem(404, "The trace does not exist.")
            .problem(503, "No reachable broker has the trace."),
    ]
}

async fn list(State(state): Admin) -> Json<TraceList> {
    Json(collect(&state).await)
}

/// Merges the traces of all brokers into those of this broker, and lists them.
async fn collect(state: &AdminState) -> TraceList {
    let all = state.brokers().ask_all(&ListTraces).await;
    let (own, now_ms, mut tails) = (recordings(state.brokers().local()), unix_ms(), 0);
    for (_, listing) in all.answers {
        own.merge(listing.replica, random(), now_ms);
        tails = tails.max(listing.tails);
    }
    let mut definitions = own.replica().traces;
    definitions.sort_by_key(|definition| definition.started_ms);
    let traces = definitions.into_iter().map(|definition| definition.into_document(now_ms)).collect();
    TraceList { traces, tails, missing: all.missing }
}

async fn start(
    State(state): Admin,
    Extension(audit): Extension<Audit>,
    body: Body,
) -> Result<Response, Refusal> {
    let body = upload::read(body, BODY_BYTES_MAX).await?;
    let request: TraceRequest = serde_json::from_slice(&body)
        .map_err(|error| Refusal::BadRequest(format!("the body is not a valid trace request: {error}")))?;
    audit.target(format_args!(
        "payloads={} client={} filter={}",
        request.payloads,
        request.client.as_deref().unwrap_or_default(),
        request.filter.as_deref().unwrap_or_default()
    ));
    let now_ms = unix_ms();
    let definition = define(request, now_ms).map_err(Refusal::BadRequest)?;
    let own = recordings(state.brokers().local());
    if own.replica().traces.iter().filter(|trace| now_ms < trace.ends_ms).count() >= RUNNING_MAX {
        let detail =
            format!("the limit of {RUNNING_MAX} running traces is reached; delete one or wait for its end");
        return Ok(problem(StatusCode::CONFLICT, "too many traces", detail));
    }
    let replica = Replica { traces: vec![definition.clone()], ..Replica::default() };
    let missing = state.brokers().ask_all(&MergeTraces(replica)).await.missing;
    Ok((StatusCode::CREATED, Json(StartedTrace { trace: definition.into_document(now_ms), missing }))
        .into_response())
}

fn define(request: TraceRequest, now_ms: u64) -> Result<Definition, String> {
    let TraceRequest { client, filter, duration_secs, payloads } = request;
    if client.is_none() && filter.is_none() {
        return Err("the trace selects nothing; set client, filter or both".to_owned());
    }
    if client.as_ref().is_some_and(|client| !(1..=SELECTOR_BYTES_MAX).contains(&client.len())) {
        return Err(format!("client must have 1 to {SELECTOR_BYTES_MAX} bytes"));
    }
    filter.as_deref().map(check_filter).transpose()?;
    let secs = duration_secs.unwrap_or(DURATION_SECS_DEFAULT);
    if !(1..=DURATION_SECS_MAX).contains(&secs) {
        return Err(format!("durationSecs {secs} is out of range; expected 1 to {DURATION_SECS_MAX}"));
    }
    let payload_bytes = if payloads { PAYLOAD_BYTES } else { 0 };
    let ends_ms = now_ms + u64::from(secs) * 1_000;
    Ok(Definition { id: new_id(), client, filter, payload_bytes, started_ms: now_ms, ends_ms })
}

pub(super) fn new_id() -> String {
    format!("{:012x}", random() >> 16)
}

pub(super) fn check_filter(filter: &str) -> Result<(), String> {
    if !(1..=SELECTOR_BYTES_MAX).contains(&filter.len()) {
        return Err(format!("filter must have 1 to {SELECTOR_BYTES_MAX} bytes; in a URL, write # as %23"));
    }
    if SubscriptionTarget::is_shared_text(filter) {
        return Err(format!("filter {filter:?} is a shared subscription; use only its topic filter"));
    }
    TopicFilter::parse(filter).map(drop).map_err(|error| format!("filter {filter:?} is not valid: {error}"))
}

async fn read(
    State(state): Admin,
    Path(id): Path<String>,
    Params(query): Params<EntriesQuery>,
) -> Result<Response, Refusal> {
    let limit = page_limit(query.limit)?;
    let cursor = query.after.as_deref().map(page::decode_cursor).transpose()?.unwrap_or_default();
    // The time is read first, so that no entry follows the last page of a finished trace.
    let (now_ms, query) = (unix_ms(), ReadTrace { id, cursor, limit });
    let all = state.brokers().ask_all(&query).await;
    let (mut definitions, chunks): (Vec<_>, Vec<_>) =
        all.answers.into_iter().filter_map(|(_, found)| found).unzip();
    let Some(definition) = definitions.pop() else { return Ok(not_found(&query.id, &all.missing)) };
    Ok(Json(page::merge(definition.into_document(now_ms), query, chunks, all.missing)).into_response())
}

async fn delete(State(state): Admin, Path(id): Path<String>) -> Result<Response, Refusal> {
    if recordings(state.brokers().local()).trace(&id).is_none() {
        let list = collect(&state).await;
        if list.traces.iter().all(|trace| trace.id != id) {
            return Ok(not_found(&id, &list.missing));
        }
    }
    let replica = Replica { tombstones: [(unix_ms(), id)].into(), ..Replica::default() };
    state.brokers().ask_all(&MergeTraces(replica)).await;
    Ok(StatusCode::NO_CONTENT.into_response())
}

fn not_found(id: &str, missing: &[MissingBroker]) -> Response {
    if let Some(MissingBroker { broker, reason }) = missing.first() {
        let detail = format!("no reachable broker has the trace {id:?}, and {broker} {reason}; retry later");
        return problem(StatusCode::SERVICE_UNAVAILABLE, "trace unavailable", detail);
    }
    let detail = format!("trace {id:?} does not exist; it may have been deleted or have expired");
    problem(StatusCode::NOT_FOUND, "no trace", detail)
}
